//! `hearth export`: exports a zone's log to Kafka, NATS or a file. It reads the store of a
//! deployment directly. The local mesh embeds its store, so there it uses the control API.

mod local;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::LogFormat;
use anyhow::{Context as _, anyhow, bail};
use clap::{Args, Subcommand, ValueEnum};
use control_api::discovery::{DataDir, LocalMesh};
use control_api::interrupt::{Interrupted, Interrupts};
use export::{Access, CursorFile, ExportError, Mechanism, Sink, Source, ZoneLog};
use objects::Storage;
use service::egress::ZoneHosts;
use tasks::Tasks;
use topology::World;
use topology::addresses::HostPort;
use wire::{RegionId, ZoneId};

use self::local::LocalLog;
use crate::node_process::config::CoreConfig;
use crate::node_process::{context, store};
use crate::services::Services;

/// Continuously export a zone's events to Kafka, NATS or a file, in order and at least once
#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  hearth export file chats.jsonl --zone eu --cursor chats.cursor"
)]
pub struct Options {
    #[command(subcommand)]
    destination: Destination,
}

#[derive(Subcommand, Debug)]
enum Destination {
    /// Export to a Kafka topic, keyed by conversation
    #[command(
        after_help = "Example:\n  hearth export kafka kafka-1:9092 --topic hearth --zone eu --cursor kafka.cursor"
    )]
    Kafka {
        #[command(flatten)]
        brokers: Brokers,
        /// Name of an existing topic
        #[arg(long, default_value = "hearth")]
        topic: String,
        /// SASL mechanism used to authenticate
        #[arg(long, default_value = "scram-sha-512")]
        sasl: Sasl,
        #[command(flatten)]
        log: Log,
    },
    /// Export to NATS JetStream, using the subjects PREFIX.TENANT.CONVERSATION
    #[command(
        after_help = "Example:\n  hearth export nats nats-1:4222 --zone eu --cursor nats.cursor"
    )]
    Nats {
        #[command(flatten)]
        brokers: Brokers,
        /// Subject prefix. A JetStream stream must capture `PREFIX.>`
        #[arg(long, default_value = "hearth")]
        prefix: String,
        #[command(flatten)]
        log: Log,
    },
    /// Export to a file, one JSON object per line
    #[command(
        after_help = "Example:\n  hearth export file chats.jsonl --zone eu --cursor chats.cursor"
    )]
    File {
        /// File to append to
        path: PathBuf,
        #[command(flatten)]
        log: Log,
    },
}

#[derive(Args, Debug)]
struct Log {
    /// Name of the zone to export
    #[arg(long)]
    zone: String,
    /// File that records the export's progress. If it does not exist, the export starts from the
    /// beginning of the log
    #[arg(long, value_name = "FILE")]
    cursor: PathBuf,
    /// Export from a deployment instead of the local mesh, using the configuration file of a core
    /// or worker in the zone
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    data: DataDir,
}

#[derive(Args, Debug)]
struct Brokers {
    /// Broker addresses
    #[arg(value_name = "HOST:PORT", required = true)]
    addresses: Vec<HostPort>,
    /// Connect over TLS, trusting the CA certificates in this PEM file
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// User name for authentication
    #[arg(long, requires = "password_file")]
    user: Option<String>,
    /// File containing the password. Other users must not be able to read it
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Sasl {
    Plain,
    #[value(name = "scram-sha-256")]
    ScramSha256,
    #[value(name = "scram-sha-512")]
    ScramSha512,
}

/// Exports until it receives SIGINT or SIGTERM.
///
/// # Errors
/// Fails if the export cannot start, the zone's egress rules forbid the destination, the cursor
/// file cannot be written, or the broker refuses a record for good.
pub fn run(options: Options) -> anyhow::Result<()> {
    control_api::runtime::block_on(execute(options))
}

async fn execute(Options { destination }: Options) -> anyhow::Result<()> {
    admin::telemetry::init(LogFormat::Text, "info,scylla=off,rskafka=off,async_nats=off");
    let (Destination::Kafka { log, .. }
    | Destination::Nats { log, .. }
    | Destination::File { log, .. }) = &destination;
    // First, so that a missing cargo feature is reported before any connection is attempted.
    let mut sink = destination.sink()?;
    let source: Box<dyn Source> = match &log.config {
        Some(config) => {
            let (source, allowed) =
                Box::pin(open_deployment(config, &log.zone, &destination.hosts())).await?;
            sink.allow_hosts(allowed);
            Box::new(source)
        }
        None => {
            let dir = log.data.path()?;
            LocalMesh::find(&dir)?;
            let local = LocalLog { dir, zone: log.zone.clone(), hosts: destination.hosts() };
            sink.allow_hosts(local.check().await?);
            Box::new(local)
        }
    };
    let cursor = || format!("--cursor {}", log.cursor.display());
    let cursors = CursorFile::open(&log.cursor).with_context(cursor)?;
    let mut signals = Interrupts::listen(&[Interrupted::Interrupt, Interrupted::Terminate])?;
    tokio::select! {
        Err(error) = export::run(&*source, &mut *sink, cursors) => match error {
            ExportError::Cursors(_) => Err(error).with_context(cursor),
            ExportError::Refused(_) => Err(error.into()),
        },
        _ = signals.next() => Ok(()),
    }
}

async fn open_deployment(
    file: &Path,
    zone: &str,
    hosts: &[String],
) -> anyhow::Result<(ZoneLog, ZoneHosts)> {
    let config = CoreConfig::read(file)?;
    let world = Arc::new(context::read_world(&config.common.who.world)?);
    let region = world.parse_node_name(&config.common.who.node)?.region;
    let services = Services::read(config.services.file.as_deref())?;
    let (zone, allowed) = services.exportable_zone(&world, zone, hosts)?;
    if !zone.regions.contains(&region) {
        let (file, region) = (file.display(), world.region_name(region));
        bail!(
            "{file}: region {region} is outside zone {}: use the configuration of a node in \
         that zone",
            zone.name
        );
    }
    let options = store::options(&config, &world, region)?;
    let (cluster, _) = store::connect_checked(&options, &config, &world).await?;
    let kms = store::kms(&config, &world)?;
    let store = kms::unlock(cluster.store().await?, &world, region, &kms).await?;
    let copies = Vec::from_iter(cold_storage(&services, &world, zone.id, region).await?);
    let store = compliance::cold::through_storage(store, zone.id, copies);
    Ok((ZoneLog { zone: zone.id, store, world, tasks: Tasks::new("export") }, allowed))
}

/// Opens the storage with a region's copy of cold history, if this machine has access to it.
async fn cold_storage(
    services: &Services,
    world: &World,
    zone: ZoneId,
    region: RegionId,
) -> anyhow::Result<Option<Storage>> {
    for (service, id, config) in services.buckets(world, region) {
        if service == "compliance" && id == zone {
            let bucket = objects::open_bucket(config, &services.egress_client(world)?, zone);
            return bucket.map(Some).map_err(|error| anyhow!("{config:?}: {error}"));
        }
    }
    let dir = services.data_dir();
    Ok(if dir.exists() { Some(Storage::local(dir, 0).await?) } else { None })
}

impl Destination {
    fn hosts(&self) -> Vec<String> {
        match self {
            Self::Kafka { brokers, .. } | Self::Nats { brokers, .. } => {
                brokers.addresses.iter().map(|address| address.host.clone()).collect()
            }
            Self::File { .. } => Vec::new(),
        }
    }

    fn sink(&self) -> anyhow::Result<Box<dyn Sink>> {
        Ok(match self {
            Self::Kafka { brokers, topic, sasl, .. } => {
                let mechanism = match sasl {
                    Sasl::Plain => Mechanism::Plain,
                    Sasl::ScramSha256 => Mechanism::ScramSha256,
                    Sasl::ScramSha512 => Mechanism::ScramSha512,
                };
                export::kafka(brokers.names(), topic.clone(), brokers.access()?, mechanism)?
            }
            Self::Nats { brokers, prefix, .. } => {
                export::nats(brokers.names(), prefix.clone(), brokers.access()?)?
            }
            Self::File { path, .. } => Box::new(export::File(path.clone())),
        })
    }
}

impl Brokers {
    fn names(&self) -> Vec<String> {
        self.addresses.iter().map(ToString::to_string).collect()
    }

    fn access(&self) -> anyhow::Result<Access> {
        let password = self.password_file.as_deref().map(password).transpose()?;
        Access::new(self.tls_ca.as_deref(), self.user.clone().zip(password)).context("--tls-ca")
    }
}

fn password(file: &Path) -> anyhow::Result<String> {
    crate::authority::ensure_private(file)?;
    let text = config::text::read(file).with_context(|| file.display().to_string())?;
    Ok(text.trim_end_matches('\n').to_owned())
}
