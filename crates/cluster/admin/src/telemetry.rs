//! Logging and metrics, initialized once per process by the first caller.

mod help;
mod labels;
mod node_names;
mod process;
mod registries;
mod series;

use std::io::IsTerminal as _;
use std::sync::{LazyLock, Once};

use ::telemetry::Scope;
use metrics_exporter_prometheus::PrometheusHandle;
use serde::Deserialize;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

pub use self::node_names::name_regions;
use self::registries::ScopedRecorder;
pub use self::series::declare;
use crate::console::meters::MirrorRecorder;

/// The environment variable that holds the log filter, such as `info,hearth_mesh=debug`.
pub const FILTER_VARIABLE: &str = "HEARTH_LOG";

/// Upper bucket bounds for every metric whose name ends in `_seconds`. They range from a local disk
/// write to a takeover, and include the objectives of 300 ms and 60 s.
const SECONDS_BUCKETS: [f64; 18] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.15, 0.25, 0.3, 0.5, 1.0, 2.5, 5.0,
    10.0, 30.0, 60.0,
];

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Keeps handshake data from unauthenticated clients out of the log, unless the filter enables it
/// explicitly.
const QUIET_DIRECTIVE: &str = "rustls=off";

/// Admin commands are logged regardless of the log level.
const AUDIT_DIRECTIVE: &str = "audit=info";

/// Initializes logging to stderr. `default_filter` applies if [`FILTER_VARIABLE`] is not set.
/// Invalid filter directives are reported and ignored.
///
/// Only the first call in a process has an effect. Returns whether this call was the first.
pub fn init(format: LogFormat, default_filter: &str) -> bool {
    let directives = std::env::var(FILTER_VARIABLE).unwrap_or_else(|_| default_filter.to_owned());
    let filter = EnvFilter::builder()
        .parse_lossy(format!("{QUIET_DIRECTIVE},{AUDIT_DIRECTIVE},{directives}"));
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(node_names::stderr);
    let installed = match format {
        LogFormat::Text => lines
            .with_target(false)
            .with_ansi(std::io::stderr().is_terminal())
            .finish()
            .with(filter_fn(is_safe))
            .try_init(),
        LogFormat::Json => {
            lines.json().flatten_event(true).finish().with(filter_fn(is_safe)).try_init()
        }
    };
    installed.is_ok()
}

/// Returns whether an event may be logged. At their verbose levels, libraries print frames, headers,
/// keys and rows, so no filter can enable those.
fn is_safe(metadata: &Metadata<'_>) -> bool {
    let most_verbose = match metadata.target().split([':', '_']).next() {
        Some("hearth") => Level::TRACE,
        Some("quinn" | "rustls") => Level::DEBUG,
        _ => Level::INFO,
    };
    *metadata.level() <= most_verbose
}

/// Serializes scrapes and upkeep, because concurrent calls would each sample only some queues.
static SCRAPING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Calls `refresh` and renders the metrics of `scope`, on a thread that may block. Returns `None`
/// after a panic.
pub(crate) async fn scrape(
    scope: Scope,
    refresh: impl FnOnce() + Send + 'static,
) -> Option<String> {
    let guard = SCRAPING.lock().await;
    let render = move || {
        let _guard = guard;
        refresh();
        series::sample_queues();
        metrics().render() + process::render().as_str()
    };
    tokio::task::spawn_blocking(move || scope.run(render)).await.ok()
}

/// Frees the histogram samples and queue probes that would accumulate without scrapes.
pub(crate) async fn upkeep(scope: Scope) {
    let guard = SCRAPING.lock().await;
    // Every message leaves several samples, so on a busy node this would stall a runtime thread.
    let drain = move || {
        let _guard = guard;
        telemetry::queue::sample();
        metrics().run_upkeep();
    };
    _ = tokio::task::spawn_blocking(move || scope.run(drain)).await;
}

/// Returns the handle to the metrics of this thread's scope. The first call installs the recorder;
/// metrics emitted before it are dropped.
pub fn metrics() -> PrometheusHandle {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        if metrics::set_global_recorder(MirrorRecorder(ScopedRecorder)).is_err() {
            tracing::warn!("another metrics recorder is already installed, /metrics will be empty");
        }
        series::describe();
        telemetry::queue::enable();
        LazyLock::force(&process::STARTED);
    });
    registries::current().handle()
}
