//! The command line of `hearth bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::value_parser;
use control_api::discovery::DataDir;

use super::control;
use crate::within;

/// Measure a mesh, each figure beside a control of the same run
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth bench latency --report r.html\n  hearth bench throughput --world one-region\n\n\
    It measures the local mesh if one runs, and else starts one of its own. docs/bench.md says what each figure means."
)]
pub struct Options {
    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(clap::Subcommand, Debug)]
pub(super) enum Command {
    #[command(flatten)]
    Bench(Box<Bench>),
    /// What this machine takes without a mesh: echoes over TCP, TLS and QUIC, a sync, a quorum
    #[command(after_help = "Example:\n  hearth bench controls --report r.html")]
    Controls(Controls),
    /// The bare server that the benchmarks start as their control
    #[command(hide = true, after_help = "Example:\n  hearth bench bare-server --dir .")]
    BareServer(control::server::Options),
}

#[derive(clap::Subcommand, Debug)]
pub(super) enum Bench {
    /// Send to ack and send to deliver, for every sender's region, home and receiver's region
    #[command(after_help = "Example:\n  hearth bench latency --report r.html\n\n\
        Defaults: 30 seconds, 200 messages a second, one receiver in each region.")]
    Latency(Latency),
    /// Raise the rate until p99 passes a bound; CPU and bytes of a message
    #[command(after_help = "Example:\n  hearth bench throughput --world one-region\n\n\
        Defaults: 3 seconds a step, from 200 messages a second, 64 senders.")]
    Throughput(Throughput),
    /// One sender and many receivers in all regions, against a raw send loop
    #[command(after_help = "Example:\n  hearth bench fanout --receivers 5000 --window 8\n\n\
        Defaults: 9 seconds, 1,000 receivers, the next message when all have the last.")]
    Fanout(Fanout),
    /// Memory of an idle session, in the process and in the kernel, plain and over TLS
    #[command(
        after_help = "Example:\n  hearth bench idle --receivers 10000\n\nDefault: 5,000 sessions."
    )]
    Idle(Crowd),
    /// Cut all sessions and bring them back at once, against a bare accept loop
    #[command(
        after_help = "Example:\n  hearth bench storm --receivers 2000\n\nDefault: 5,000 sessions."
    )]
    Storm(Crowd),
    /// From a change of presence to its watchers, for every pair of regions
    #[command(after_help = "Example:\n  hearth bench presence --rate 100\n\n\
        Defaults: 15 seconds, 50 changes a second, one watcher in each region.")]
    Presence(Common),
    /// Kill a region under load: the pause of its writers, and the parts of that pause
    #[command(after_help = "Example:\n  hearth bench failover --wan --report r.html\n\n\
        Defaults: 16 seconds, 100 messages a second. A region of the local mesh is restored afterwards.")]
    Failover(Failover),
    /// A send and a page in a long conversation, against the same in a short one
    #[command(
        after_help = "Example:\n  hearth bench history --world one-region --messages 1000000\n\n\
        Defaults: 2 seconds of sends at each length, 100 a second; pages for twice as long."
    )]
    History(History),
}

#[derive(clap::Args, Debug)]
pub(super) struct Output {
    /// Print the result as one JSON line
    #[arg(long)]
    pub(super) json: bool,
    /// Write the result as one page that needs no network
    #[arg(long, value_name = "FILE.html")]
    pub(super) report: Option<PathBuf>,
}

#[derive(clap::Args, Debug)]
pub(super) struct Controls {
    /// How long to measure each
    #[arg(long, value_name = "S", default_value_t = 1.5, value_parser = within(0.1, 600.0))]
    pub(super) seconds: f64,
    #[command(flatten)]
    pub(super) output: Output,
}

#[derive(clap::Args, Debug)]
pub(super) struct Common {
    /// How long to measure, without the warm-up
    #[arg(long, value_name = "S", value_parser = within(0.1, 86_400.0))]
    seconds: Option<f64>,
    /// Messages a second, of all senders together
    #[arg(long, value_name = "N", value_parser = within(0.1, 1e6))]
    pub(super) rate: Option<f64>,
    /// Sessions that send, spread over the regions [default: enough for the tenant's rate limit]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=9_000))]
    senders: Option<u16>,
    /// Sessions that listen, spread over the regions
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=200_000))]
    receivers: Option<u32>,
    #[command(flatten)]
    pub(super) output: Output,
    /// Whether owners read the fence or trust a lease: of a deployment, or of a mesh of its own
    /// [default: read; both for latency]
    #[arg(long, value_parser = ["read", "lease"])]
    pub(super) fence: Option<String>,
    #[command(flatten, next_help_heading = "The local mesh")]
    pub(super) data: DataDir,
    /// Whose users they are [default: the first tenant]
    #[arg(long, short, value_name = "TENANT", conflicts_with_all = ["edge", "Own"])]
    pub(super) tenant: Option<String>,
    #[command(flatten, next_help_heading = "A deployment")]
    pub(super) deployment: Deployment,
    #[command(flatten, next_help_heading = "A mesh of its own")]
    pub(super) own: Own,
}

#[derive(clap::Args, Debug)]
pub(super) struct Deployment {
    /// One edge of each region
    #[arg(long, value_name = "URL", num_args = 1.., value_parser = base_url, requires = "token_file", conflicts_with = "Own")]
    pub(super) edge: Vec<String>,
    /// Identity tokens of one tenant, one a line. More users may send more
    #[arg(long, value_name = "FILE", requires = "edge")]
    pub(super) token_file: Option<PathBuf>,
    /// Admin listeners, at least one a region: they know round trips and bytes
    #[arg(long, value_name = "URL", num_args = 1.., value_parser = base_url, requires = "edge")]
    pub(super) admin: Vec<String>,
    /// The authority that vouches for the edges [default: those of this machine]
    #[arg(long, value_name = "FILE", requires = "edge")]
    pub(super) ca: Option<PathBuf>,
}

#[derive(clap::Args, Debug, Default, PartialEq)]
pub(super) struct Own {
    /// A world file, or three-regions, six-regions, one-region. It runs without rate limits
    #[arg(long, value_name = "FILE")]
    pub(super) world: Option<PathBuf>,
    /// Whether its regions are as far apart as the world says [default: for latency and presence]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(super) wan: Option<bool>,
    /// Whether its edges speak TLS [default: no; both for idle and storm]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub(super) tls: Option<bool>,
    /// Run push, search, media, hooks and moderation too
    #[arg(long)]
    pub(super) services: bool,
    /// Keep the mesh and the control on these CPUs, as taskset names them
    #[arg(long, value_name = "LIST")]
    pub(super) server_cpus: Option<String>,
}

#[derive(clap::Args, Debug)]
pub(super) struct Latency {
    /// Measure groups that their owner has loaded from the store, as after a takeover, not new ones
    #[arg(long, conflicts_with = "edge")]
    pub(super) reloaded: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct Throughput {
    /// The rise ends when p99 passes this [default: 100 more than p50 of the first step]
    #[arg(long, value_name = "MS", value_parser = within(0.001, 60_000.0))]
    pub(super) p99_ms: Option<f64>,
    /// Rise no further than this many messages a second
    #[arg(long, value_name = "N", default_value_t = 1e6, value_parser = within(0.1, 1e6))]
    pub(super) rate_max: f64,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct Fanout {
    /// Messages in flight at once; --rate sends by the clock instead
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..=64))]
    pub(super) window: u16,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct Crowd {
    /// Conversations of each user [default: 20 for idle, 1 for storm]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(0..=1_000))]
    pub(super) conversations: Option<u16>,
    /// Sessions of each user
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u16).range(1..=10))]
    pub(super) devices: u16,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct Failover {
    /// The home that is lost [default: the first region]
    #[arg(long, value_name = "NAME")]
    pub(super) region: Option<String>,
    /// What happens to it
    #[arg(long, value_enum, default_value = "kill")]
    pub(super) how: How,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::Args, Debug)]
pub(super) struct History {
    /// The greatest length; a tenth and a hundredth of it are measured first
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(100..=100_000_000))]
    pub(super) messages: u64,
    #[command(flatten)]
    common: Common,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum How {
    /// Its nodes and its disk die mid-write
    Kill,
    /// It hands its shards over
    Drain,
    /// Its conversations move to the next region
    Move,
}

/// What a benchmark wants of a mesh of its own, where the options are silent.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    pub(super) world: &'static str,
    pub(super) wan: bool,
    pub(super) fences: &'static [&'static str],
    /// Whether the edges speak TLS, for each mesh that is started.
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
        }
    }

    pub(super) fn common(&self) -> &Common {
        match self {
            Self::Latency(Latency { common, .. })
            | Self::Presence(common)
            | Self::Throughput(Throughput { common, .. })
            | Self::Fanout(Fanout { common, .. })
            | Self::Idle(Crowd { common, .. })
            | Self::Storm(Crowd { common, .. })
            | Self::Failover(Failover { common, .. })
            | Self::History(History { common, .. }) => common,
        }
    }

    pub(super) fn needs(&self) -> Needs {
        let usual =
            Needs { world: "three-regions", wan: false, fences: &["read"], transports: &[false] };
        match self {
            Self::Latency(_) => Needs { wan: true, fences: &["read", "lease"], ..usual },
            Self::Presence(_) => Needs { wan: true, ..usual },
            Self::Idle(_) | Self::Storm(_) => {
                Needs { world: "one-region", transports: &[false, true], ..usual }
            }
            Self::History(_) => Needs { world: "one-region", ..usual },
            Self::Throughput(_) | Self::Fanout(_) | Self::Failover(_) => usual,
        }
    }
}

impl Common {
    pub(super) fn duration_or(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(seconds))
    }

    pub(super) fn senders_or(&self, usual: usize) -> usize {
        self.senders.map_or(usual, usize::from)
    }

    pub(super) fn receivers_or(&self, usual: usize) -> usize {
        self.receivers.map_or(usual, |given| given as usize)
    }
}

/// Without a user or a password: nothing would send them, and the report shows the command.
fn base_url(text: &str) -> Result<String, &'static str> {
    let host = text.strip_prefix("http://").or(text.strip_prefix("https://"));
    match host.is_some_and(|host| !host.is_empty() && !host.contains('@')) {
        true => Ok(text.trim_end_matches('/').to_owned()),
        false => Err("http://HOST:PORT or https://HOST:PORT is wanted"),
    }
}
