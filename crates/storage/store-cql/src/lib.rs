//! The store for multiple machines: a ScyllaDB or Cassandra cluster with a datacenter in each
//! region.
//!
//! | module | contents |
//! |---|---|
//! | [`access`] | mutual authentication of this process and the servers |
//! | `refused` | detects permanent connection errors among the driver's errors |
//! | [`schema`] | the versioned keyspaces and tables of each zone, and the required server settings |
//! | [`scratch`] | temporary keyspaces for running the conformance suite on any cluster |
//! | [`datacenters`] | the cluster's datacenters and the remaining redundancy |
//! | [`clocks`] | differences between the servers' clocks, which can block conditional writes |
//! | `statements` | all statements, prepared when a handle is opened |
//! | `routing` | consistency level and coordinators of an operation, by durability |
//! | `outages` | tracks replicas that have stopped confirming writes |
//! | `admission` | bounds the requests in each lane, so that commits never wait for projections |
//! | `speculation` | when a request is also sent to a second coordinator |
//! | `call` | one request: retries and classification of driver errors |
//! | `batch` | several writes in one request |
//! | `stamp` | encodes a [`Position`](wire::Position) as the write timestamp of a cell |
//! | `lease` | the conditional writes |
//! | `rows` | statements for projection rows |
//! | `senders` | bounds the size of the partitions that hold deduplication rows |
//! | `scan` | reads whole tables by token range |
//! | `slices` | reads a partition that has more tombstones than one query may cross |
//! | `bulk` | exports and imports, for backups |
//! | `handle` | the implementation of the contract |
//!
//! ## Consistency
//! | data | multi-region | single-region |
//! |---|---|---|
//! | log, fence, progress marks, projections (reads and writes) | `QUORUM` over the zone's datacenters | `LOCAL_QUORUM`, coordinated in the home region |
//! | lease | `SERIAL`, committed at `QUORUM` | the same |
//!
//! `LOCAL_QUORUM` refers to the coordinator's datacenter, so these requests are never coordinated
//! in another datacenter. `QUORUM` requests may be coordinated anywhere. Otherwise, losing the
//! local datacenter would block operations that the others can still complete.
//!
//! The driver's retry policy is disabled. An unconditional write is idempotent, because a retry
//! writes the same cell with the same timestamp: `call` retries it a few times, and the driver
//! sends one speculative request if a coordinator is slow. A conditional write is only retried
//! after a serial read has determined its outcome.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod access;
pub mod clocks;
pub mod datacenters;
pub mod schema;
pub mod scratch;

mod admission;
mod batch;
mod bulk;
mod call;
mod cores;
mod failed_over;
mod handle;
mod issue;
mod key_record;
mod lease;
mod lost_sends;
mod outages;
mod purge;
mod refused;
mod routing;
mod rows;
mod scan;
mod senders;
mod slices;
mod speculation;
mod stamp;
mod statements;
mod window;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scylla::client::PoolSize;
use scylla::client::session::Session;
use scylla::client::session_builder::SessionBuilder;
use scylla::errors::{NewSessionError, PrepareError};
use smol_str::SmolStr;
use store::contract::Store;
use tokio::time::Instant;
use wire::{Durability, RegionId, ZoneId};

use access::{Access, AccessError, Credentials};
use admission::Admission;
use datacenters::Datacenters;
use handle::Handle;
use outages::Outages;
use refused::ConnectFailure;
use routing::Profiles;
use schema::Schema;
use statements::Statements;

pub use refused::Refused;

/// Interval of the driver's connection keepalives. The driver logs a warning for 1 s or less.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1_001);
/// A connection is considered dead after this time without a response. This bounds how long a
/// paused server can stall requests.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_millis(1_500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of reconnects to a server that closes the connection after the TLS handshake, in order to
/// obtain its reason.
const HANG_UP_RETRIES: u32 = 8;

/// Options for [`Scylla::connect`].
#[derive(Clone, Debug)]
pub struct ScyllaOptions {
    /// `host` or `host:port` of servers in any datacenter. The driver discovers the others. List
    /// some from each region.
    pub contact_points: Vec<String>,
    /// The handle's region. Its datacenter is the preferred coordinator.
    pub region: RegionId,
    /// All regions with the names of their datacenters in the cluster.
    pub datacenters: Vec<(RegionId, String)>,
    /// The zones and the regions in which their data may be stored.
    pub zones: Vec<(ZoneId, Vec<RegionId>)>,
    /// The region that is joining or leaving its zones. Its datacenter may lack replicas.
    pub standby: Option<RegionId>,
    /// The regions that have been removed. They store nothing, but rows still refer to them.
    pub retired: Vec<RegionId>,
    /// Retention of each zone's shard logs. Defaults to 14 days for zones that are not listed.
    pub log_retention: Vec<(ZoneId, Duration)>,
    /// Replication factor in each datacenter. Use three, so that a region survives the loss of a
    /// server. Tests use one.
    pub replication_factor: usize,
    /// Prefix of all keyspace names, so that several meshes can share a cluster. At most 24
    /// letters, digits and underscores.
    pub prefix: SmolStr,
    /// Credentials and TLS settings.
    pub access: Access,
    /// Maximum number of requests in flight in each lane. Further requests wait. Commits and
    /// projection rows each have a lane within the region, and one across regions that allows four
    /// times as many. So does the lane for the shard leases of each zone.
    pub in_flight_max: usize,
    /// Maximum number of waiting requests in each lane. Further requests fail with
    /// [`StoreError::Unavailable`](store::StoreError::Unavailable) without being sent, so a slow
    /// cluster causes backpressure instead of unbounded memory use.
    pub queued_max: usize,
}

impl ScyllaOptions {
    /// Creates options with a replication factor of three, 256 requests in flight, 4,096 waiting
    /// requests, and no prefix, password or TLS.
    #[must_use]
    pub fn new(
        contact_points: Vec<String>,
        region: RegionId,
        datacenters: Vec<(RegionId, String)>,
        zones: Vec<(ZoneId, Vec<RegionId>)>,
    ) -> Self {
        Self {
            contact_points,
            region,
            datacenters,
            zones,
            standby: None,
            retired: Vec::new(),
            log_retention: Vec::new(),
            replication_factor: 3,
            prefix: SmolStr::default(),
            access: Access::default(),
            in_flight_max: 256,
            queued_max: 4_096,
        }
    }

    pub(crate) fn datacenter(&self, region: RegionId) -> Option<&str> {
        self.datacenters.iter().find(|(id, _)| *id == region).map(|(_, name)| name.as_str())
    }

    pub(crate) fn zone(&self, zone: ZoneId) -> Option<&[RegionId]> {
        self.zones.iter().find(|(id, _)| *id == zone).map(|(_, regions)| &regions[..])
    }

    fn check(&self) -> Result<(), ConnectError> {
        let zone_regions = self.zones.iter().flat_map(|(_, regions)| regions);
        if let Some(region) =
            zone_regions.chain([&self.region]).find(|&&region| self.datacenter(region).is_none())
        {
            return Err(ConnectError::NoDatacenter { region: *region });
        }
        // Datacenter names are interpolated into statements as quoted strings.
        let is_safe =
            |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
        if let Some((_, name)) =
            self.datacenters.iter().find(|(_, name)| name.is_empty() || !is_safe(name))
        {
            return Err(ConnectError::BadName { name: name.clone() });
        }
        let prefix = self.prefix.as_str();
        let has_valid_start =
            prefix.is_empty() || prefix.starts_with(|c: char| c.is_ascii_alphabetic());
        if !has_valid_start
            || prefix.len() > 24
            || !prefix.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        {
            return Err(ConnectError::BadName { name: prefix.to_owned() });
        }
        Ok(())
    }
}

/// An error from connecting to the cluster. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// A region of the topology has no datacenter.
    #[error("region {} has no datacenter: add it to the store configuration", region.0)]
    NoDatacenter {
        /// The region without a datacenter.
        region: RegionId,
    },
    /// A name cannot be used in a CQL statement.
    #[error(
        "{name:?} is not a valid datacenter name or keyspace prefix: use letters, digits, - \
         and _"
    )]
    BadName {
        /// The invalid name.
        name: String,
    },
    /// The password or the certificates are unusable.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// Authentication between this process and the servers failed. Retrying does not help.
    #[error(transparent)]
    Refused(Refused),
    /// No contact point responded as a CQL server.
    #[error("no server of the cluster could be reached")]
    Unreachable(#[source] Box<NewSessionError>),
}

/// An error from opening a store handle. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A keyspace, table or column is missing.
    #[error("zone {} does not have the schema that this version needs: apply the schema first", zone.0)]
    NoSchema { zone: ZoneId, source: Box<PrepareError> },
    /// A zone has another format, or its version cannot be read.
    #[error(transparent)]
    Version(#[from] schema::SchemaError),
}

/// A connection to the cluster from one region. Cheap to clone. Dropping the last clone closes the
/// connection.
#[derive(Clone)]
pub struct Scylla {
    session: Arc<Session>,
    options: Arc<ScyllaOptions>,
    credentials: Arc<Credentials>,
    profiles: Arc<Profiles>,
    admission: Arc<Admission>,
    open_batches: Arc<batch::OpenBatches>,
    revocations: Arc<cores::Revocations>,
    outages: Arc<Outages>,
    rejections: Arc<call::Rejections>,
    sender_budgets: Arc<senders::Budgets>,
    /// See [`Scylla::has_blocked_leases`].
    blocked_at: Arc<Mutex<Option<Instant>>>,
}

impl Scylla {
    /// Connects to the cluster. The keyspaces and tables need not exist yet, so that
    /// [`Scylla::schema`] can create them.
    ///
    /// Cancel safe: a dropped future leaves no connection.
    ///
    /// # Errors
    /// Fails if the options are inconsistent, if a password or certificate is rejected, or if no
    /// contact point responds. Only the last case is worth retrying, since the cluster may be
    /// starting.
    pub async fn connect(options: ScyllaOptions) -> Result<Self, ConnectError> {
        options.check()?;
        let credentials = Credentials::new(&options.access)?;
        let profiles = Profiles::new(&options);
        let session = open(&options, &profiles, &credentials).await?;
        let zones = options.zones.iter().map(|(zone, _)| *zone);
        let admission = Admission::new(zones, options.in_flight_max, options.queued_max);
        Ok(Self {
            session: Arc::new(session),
            options: Arc::new(options),
            credentials,
            profiles: Arc::new(profiles),
            admission: Arc::new(admission),
            open_batches: Arc::default(),
            revocations: Arc::default(),
            outages: Arc::default(),
            rejections: Arc::default(),
            sender_budgets: Arc::default(),
            blocked_at: Arc::default(),
        })
    }

    /// Tests these credentials, then uses them for new connections. Open connections are not
    /// affected.
    ///
    /// # Errors
    /// Fails if the cluster rejects the credentials. The previous credentials then stay in use.
    pub async fn renew(&self, access: &Access) -> Result<(), ConnectError> {
        let credentials = Credentials::new(access)?;
        let options =
            ScyllaOptions { access: access.clone(), ..ScyllaOptions::clone(&self.options) };
        open(&options, &self.profiles, &credentials).await?;
        Ok(self.credentials.renew(access)?)
    }

    /// Returns the cluster's datacenters as seen by this connection.
    #[must_use]
    pub fn datacenters(&self) -> Datacenters {
        datacenters::from_cluster(&self.session.get_cluster_state())
    }

    /// Returns, for each of the region's zones and durabilities that is configured with redundancy,
    /// whether writes would still be acknowledged after one more failure.
    #[must_use]
    pub fn redundancy(&self, datacenters: &Datacenters) -> Vec<(ZoneId, Durability, bool)> {
        datacenters::redundancy(&self.options, datacenters)
    }

    /// Returns a handle for planning, applying and checking the schema of the zones.
    #[must_use]
    pub fn schema(&self) -> Schema<'_> {
        Schema { session: &self.session, options: &self.options }
    }

    /// Prepares all statements for the region's zones and returns the region's store handle.
    ///
    /// Cancel safe: a dropped future only leaves prepared statements in the servers' caches.
    ///
    /// # Errors
    /// Fails if a zone has the schema of another release, or a keyspace, table or column is missing.
    pub async fn store(&self) -> Result<Arc<dyn Store>, OpenError> {
        let mut zones = Vec::new();
        for (zone, regions) in &self.options.zones {
            if regions.contains(&self.options.region) {
                Box::pin(self.schema().check_format(*zone)).await?;
                let statements =
                    Box::pin(Statements::prepare(&self.session, &self.options, *zone)).await;
                zones.push((
                    *zone,
                    statements.map_err(|source| OpenError::NoSchema {
                        zone: *zone,
                        source: source.into(),
                    })?,
                ));
            }
        }
        Ok(self.handle(zones))
    }

    /// Not part of [`Scylla::store`], because every crate that awaits it would then compile the
    /// handle's generic methods again, at its own optimisation level.
    fn handle(&self, zones: Vec<(ZoneId, Statements)>) -> Arc<dyn Store> {
        let zones = Arc::new(zones.into_iter().collect());
        Arc::new(Handle {
            scylla: self.clone(),
            target_region: self.options.region,
            is_local: false,
            zones,
        })
    }

    /// Makes all handles of this connection fail with
    /// [`StoreError::Closed`](store::StoreError::Closed). Writes in flight may still take effect.
    pub fn close(&self) {
        self.admission.close();
    }
}

async fn open(
    options: &ScyllaOptions,
    profiles: &Profiles,
    credentials: &Arc<Credentials>,
) -> Result<Session, ConnectError> {
    let mut builder = SessionBuilder::new()
        .known_nodes(&options.contact_points)
        .default_execution_profile_handle(profiles.admin.clone())
        // A ScyllaDB connection is served by one CPU, so each CPU needs its own. A Cassandra server
        // counts as one shard.
        .pool_size(PoolSize::PerShard(std::num::NonZeroUsize::MIN))
        .connection_timeout(CONNECT_TIMEOUT)
        .keepalive_interval(KEEPALIVE_INTERVAL)
        .keepalive_timeout(KEEPALIVE_TIMEOUT)
        .tcp_nodelay(true)
        .tls_context(credentials.tls_config());
    if credentials.has_login() {
        builder = builder.authenticator_provider(credentials.clone());
    }
    // A server that rejects a certificate closes the connection, and the TCP reset may overtake the
    // TLS alert with the reason.
    let mut retries = if options.access.tls.is_some() { HANG_UP_RETRIES } else { 0 };
    let (failure, error) = loop {
        let error = match builder.build().await {
            Ok(session) => return Ok(session),
            Err(error) => error,
        };
        match ConnectFailure::classify(&error, &options.access) {
            ConnectFailure::ProtocolError if retries > 0 => retries -= 1,
            failure => break (failure, error),
        }
    };
    let refused = match failure {
        ConnectFailure::Refused(refused) => Some(refused),
        ConnectFailure::ProtocolError
            if options.access.tls.is_none() && speaks_tls(options).await =>
        {
            Some(Refused::TlsMissing)
        }
        ConnectFailure::ProtocolError | ConnectFailure::Other => None,
    };
    Err(refused.map_or_else(|| ConnectError::Unreachable(error.into()), ConnectError::Refused))
}

/// Detects whether the server uses TLS, by attempting a handshake with an empty trust store.
async fn speaks_tls(options: &ScyllaOptions) -> bool {
    let connected = SessionBuilder::new()
        .known_nodes(&options.contact_points)
        .connection_timeout(CONNECT_TIMEOUT)
        .tls_context(Some(access::tls_config_without_roots()))
        .build()
        .await;
    let Err(error) = connected else { return false };
    matches!(
        ConnectFailure::classify(&error, &options.access),
        ConnectFailure::Refused(Refused::UnknownCa)
    )
}
