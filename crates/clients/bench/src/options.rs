//! Command-line options of `hearth bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::value_parser;
use control_api::discovery::DataDir;

use crate::range_parser;

/// Benchmark a mesh and compare each result with a baseline measured in the same run
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth bench latency --report r.html\n  hearth bench throughput --world one-region\n\n\
    Benchmarks use the local mesh if one is running, and otherwise start a temporary mesh. \
        Use --edge to measure a deployment."
)]
pub struct Options {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(clap::Subcommand, Debug)]
pub(super) enum Command {
    #[command(flatten)]
    Bench(Box<Bench>),
    /// Measure this machine's baselines without a mesh: TCP, TLS and QUIC echoes, disk sync and a
    /// quorum write
    #[command(after_help = "Example:\n  hearth bench controls --report r.html")]
    Controls(Controls),
    /// Run the minimal server that benchmarks use as their baseline
    #[command(hide = true, after_help = "Example:\n  hearth bench bare-server --dir .")]
    BareServer(BareServerOptions),
}

#[derive(clap::Subcommand, Debug)]
pub(super) enum Bench {
    /// Measure acknowledgement and delivery latency for each combination of sender, home and
    /// receiver region
    #[command(after_help = "Example:\n  hearth bench latency --report r.html\n\n\
        Defaults: 30 seconds, 200 messages per second, one receiver per region.")]
    Latency(Latency),
    /// Increase the message rate until p99 latency exceeds a limit, and report CPU time and bytes
    /// per message
    #[command(after_help = "Example:\n  hearth bench throughput --world one-region\n\n\
        Defaults: 3 seconds per step, starting at 200 messages per second, 64 senders.")]
    Throughput(Throughput),
    /// Measure delivery from one sender to many receivers in all regions, compared with a raw send
    /// loop
    #[command(after_help = "Example:\n  hearth bench fanout --receivers 5000 --window 8\n\n\
        Defaults: 9 seconds, 1,000 receivers, one message in flight.")]
    Fanout(Fanout),
    /// Measure process and kernel memory per idle session, with and without TLS
    #[command(
        after_help = "Example:\n  hearth bench idle --receivers 10000\n\nDefault: 5,000 sessions."
    )]
    Idle(PopulationOptions),
    /// Measure a reconnect storm, in which all sessions reconnect at once, compared with a bare
    /// accept loop
    #[command(
        after_help = "Example:\n  hearth bench storm --receivers 2000\n\nDefault: 5,000 sessions."
    )]
    Storm(PopulationOptions),
    /// Measure how long presence changes take to reach subscribers, for each pair of regions
    #[command(after_help = "Example:\n  hearth bench presence --rate 100\n\n\
        Defaults: 15 seconds, 50 changes per second, one subscriber per region.")]
    Presence(Common),
    /// Kill a region under load, and measure how long writes stall in each phase of the failover
    #[command(after_help = "Example:\n  hearth bench failover --wan --report r.html\n\n\
        Defaults: 16 seconds, 100 messages per second. On the local mesh, the region is restored afterwards.")]
    Failover(Failover),
    /// Compare send and history latency in a long conversation with those in a short one
    #[command(
        after_help = "Example:\n  hearth bench history --world one-region --messages 1000000\n\n\
        Defaults: at each length, 2 seconds of sends at 100 per second, then 4 seconds of history reads."
    )]
    History(History),
    /// Measure the CPU and memory use of a temporary `hearth up --url`: idle, in use, and beside a
    /// flood of logins
    #[command(after_help = "Example:\n  hearth bench team --receivers 50 --messages 10000\n\n\
        Defaults: 1,000 users (--receivers), 50 messages per second, 30 seconds per phase.")]
    Team(Team),
}

#[derive(clap::Args, Debug)]
pub(super) struct Output {
    /// Print long tables too, and not only the main results
    #[arg(long)]
    pub(super) all_rows: bool,
    /// Print the result as one line of JSON
    #[arg(long)]
    pub(super) json: bool,
    /// Write a self-contained HTML report
    #[arg(long, value_name = "FILE.html")]
    pub(super) report: Option<PathBuf>,
}

#[derive(clap::Args, Debug)]
pub(super) struct BareServerOptions {
    /// Directory in which to create the temporary log file
    #[arg(long)]
    pub(super) dir: PathBuf,
    /// Serve clients over TLS
    #[arg(long)]
    pub(super) tls: bool,
    /// Number of log files
    #[arg(long)]
    pub(super) replicas: Option<u8>,
}

#[derive(clap::Args, Debug, Default)]
pub(super) struct ControlOptions {
    /// Make the control as durable as a mesh: it writes every message to N files, and waits until a
    /// majority has synced it
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=9))]
    pub(super) control_replicas: Option<u8>,
}

#[derive(clap::Args, Debug)]
pub(super) struct Controls {
    /// Duration of each measurement in seconds
    #[arg(long, value_name = "S", default_value_t = 1.5, value_parser = range_parser(0.1, 600.0))]
    pub(super) seconds: f64,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(clap::Args, Debug)]
pub(super) struct Common {
    /// Duration in seconds, excluding warm-up
    #[arg(long, value_name = "S", value_parser = range_parser(0.1, 86_400.0))]
    seconds: Option<f64>,
    /// Total messages per second across all senders
    #[arg(long, value_name = "N", value_parser = range_parser(0.1, 1e6))]
    pub(super) rate: Option<f64>,
    /// Number of sending sessions, spread across regions [default: enough to stay within the
    /// tenant's rate limit]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=9_000))]
    senders: Option<u16>,
    /// Number of receiving sessions, spread across regions
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=200_000))]
    receivers: Option<u32>,
    #[command(flatten)]
    pub(super) output: Output,
    /// The `fence` setting of the deployment's zone, or of the temporary mesh [default: votes; for
    /// latency also read]
    #[arg(long, value_parser = ["votes", "read"])]
    pub(super) fence: Option<String>,
    #[command(flatten, next_help_heading = "Local mesh")]
    pub(super) data: DataDir,
    /// Tenant to send as [default: the first tenant]
    #[arg(long, short, value_name = "TENANT", conflicts_with_all = ["edge", "TemporaryMeshOptions"])]
    pub(super) tenant: Option<String>,
    #[command(flatten, next_help_heading = "Deployment")]
    pub(super) deployment: Deployment,
    #[command(flatten, next_help_heading = "Temporary mesh")]
    pub(super) own: TemporaryMeshOptions,
}

#[derive(clap::Args, Debug)]
pub(super) struct Deployment {
    /// URL of one edge in each region
    #[arg(long, value_name = "URL", num_args = 1.., value_parser = base_url, requires = "token_file", conflicts_with = "TemporaryMeshOptions")]
    pub(super) edge: Vec<String>,
    /// File of identity tokens for one tenant, one per line. Rate limits apply per user, so more
    /// tokens allow a higher rate
    #[arg(long, value_name = "FILE", requires = "edge")]
    pub(super) token_file: Option<PathBuf>,
    /// Admin endpoints, at least one per region, used to read byte counts
    #[arg(long, value_name = "URL", num_args = 1.., value_parser = base_url, requires = "edge")]
    pub(super) admin: Vec<String>,
    /// CA certificate for verifying the edges [default: the system trust store]
    #[arg(long, value_name = "FILE", requires = "edge")]
    pub(super) ca: Option<PathBuf>,
}

#[derive(clap::Args, Debug, Default, PartialEq)]
pub(super) struct TemporaryMeshOptions {
    /// World file, or a built-in world: three-regions, six-regions, one-region or worldwide. Rate
    /// limits are disabled
    #[arg(long, value_name = "FILE")]
    pub(super) world: Option<PathBuf>,
    /// Simulate inter-region latency [default: true for latency and presence]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(super) wan: Option<bool>,
    /// Serve clients over TLS [default: false; both for idle and storm]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(super) tls: Option<bool>,
    /// Also run push, search, media, hooks, moderation and compliance
    #[arg(long)]
    pub(super) services: bool,
    /// Enable tracing, but sample no requests
    #[arg(long)]
    pub(super) tracing: bool,
    /// Pin the mesh and the baseline server to these CPUs, in taskset's list format
    #[arg(long, value_name = "LIST")]
    pub(super) server_cpus: Option<String>,
}

#[derive(clap::Args, Debug)]
pub(super) struct Latency {
    /// Use groups that were reloaded from the store, as after a takeover, instead of new groups
    #[arg(long, conflicts_with = "edge")]
    pub(super) reloaded: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct Throughput {
    /// Stop when p99 latency exceeds this many milliseconds [default: the first step's p50 plus
    /// 100]
    #[arg(long, value_name = "MS", value_parser = range_parser(0.001, 60_000.0))]
    pub(super) p99_ms: Option<f64>,
    /// Maximum messages per second
    #[arg(long, value_name = "N", default_value_t = 1e6, value_parser = range_parser(0.1, 1e6))]
    pub(super) rate_max: f64,
    #[command(flatten)]
    pub(super) control: ControlOptions,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct Fanout {
    /// Number of messages in flight. Use --rate to send at a fixed rate instead
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..=64))]
    pub(super) window: u16,
    #[command(flatten)]
    pub(super) control: ControlOptions,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct PopulationOptions {
    /// Conversations per user [default: 20 for idle, 1 for storm]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(0..=1_000))]
    pub(super) conversations: Option<u16>,
    /// Sessions per user
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u16).range(1..=10))]
    pub(super) devices: u16,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct Failover {
    /// Home region to take out of service [default: the first region]
    #[arg(long, value_name = "NAME")]
    pub(super) region: Option<String>,
    /// How to take the region out of service
    #[arg(long, value_enum, default_value = "kill")]
    pub(super) how: FailureMode,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct History {
    /// Messages in the longest conversation. One hundredth and one tenth of this length are
    /// measured first
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(100..=100_000_000))]
    pub(super) messages: u64,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct Team {
    /// Messages to store before the load starts
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    pub(super) messages: u64,
    /// Logins per second during the flood
    #[arg(long, value_name = "N", default_value_t = 200.0, value_parser = range_parser(0.1, 1e4))]
    pub(super) logins: f64,
    /// Seconds to wait before each phase without sends
    #[arg(long, value_name = "S", default_value_t = 60.0, value_parser = range_parser(0.0, 900.0))]
    pub(super) settle: f64,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureMode {
    /// Crash its nodes and store replica
    Kill,
    /// Hand its shards over gracefully
    Drain,
    /// Move its conversations to the next region
    Move,
}

/// A benchmark's default settings for a temporary mesh. Command-line options override them.
#[derive(Clone, Copy)]
pub(super) struct MeshDefaults {
    pub(super) world: &'static str,
    pub(super) wan: bool,
    pub(super) fences: &'static [&'static str],
    /// One entry per mesh to start: whether its edges use TLS.
    pub(super) transports: &'static [bool],
}

impl Bench {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Latency(_) => "latency",
            Self::Throughput(_) => "throughput",
            Self::Fanout(_) => "fanout",
            Self::Idle(_) => "idle",
            Self::Storm(_) => "storm",
            Self::Presence(_) => "presence",
            Self::Failover(_) => "failover",
            Self::History(_) => "history",
            Self::Team(_) => "team",
        }
    }

    pub(super) fn common(&self) -> &Common {
        match self {
            Self::Latency(Latency { common, .. })
            | Self::Presence(common)
            | Self::Throughput(Throughput { common, .. })
            | Self::Fanout(Fanout { common, .. })
            | Self::Idle(PopulationOptions { common, .. })
            | Self::Storm(PopulationOptions { common, .. })
            | Self::Failover(Failover { common, .. })
            | Self::Team(Team { common, .. })
            | Self::History(History { common, .. }) => common,
        }
    }

    pub(super) fn mesh_defaults(&self) -> MeshDefaults {
        let defaults = MeshDefaults {
            world: "three-regions",
            wan: false,
            fences: &["votes"],
            transports: &[false],
        };
        match self {
            Self::Latency(_) => MeshDefaults { wan: true, fences: &["votes", "read"], ..defaults },
            Self::Presence(_) => MeshDefaults { wan: true, ..defaults },
            Self::Idle(_) | Self::Storm(_) => {
                MeshDefaults { world: "one-region", transports: &[false, true], ..defaults }
            }
            Self::History(_) | Self::Team(_) => MeshDefaults { world: "one-region", ..defaults },
            Self::Throughput(_) | Self::Fanout(_) | Self::Failover(_) => defaults,
        }
    }
}

impl Common {
    pub(super) fn duration_or(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(seconds))
    }

    pub(super) fn senders_or(&self, default: usize) -> usize {
        self.senders.map_or(default, usize::from)
    }

    pub(super) fn receivers_or(&self, default: usize) -> usize {
        self.receivers.map_or(default, |count| count as usize)
    }
}

/// Parses a base URL. Credentials are rejected, because they would never be sent and the report
/// includes the command line.
fn base_url(text: &str) -> Result<String, &'static str> {
    let host = text.strip_prefix("http://").or(text.strip_prefix("https://"));
    match host.is_some_and(|host| !host.is_empty() && !host.contains('@')) {
        true => Ok(text.trim_end_matches('/').to_owned()),
        false => Err("expected http://HOST:PORT or https://HOST:PORT"),
    }
}
