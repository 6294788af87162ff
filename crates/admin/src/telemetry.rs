//! Logs and metrics, set up once per process, whoever asks first.

mod help;

use std::io::IsTerminal as _;
use std::sync::OnceLock;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use serde::Deserialize;
use tracing_subscriber::EnvFilter;

use crate::console::meters::MirrorRecorder;

/// The variable that filters logs, such as `info,hearth_mesh=debug`.
pub const FILTER_VARIABLE: &str = "HEARTH_LOG";

/// Upper bounds of the buckets of every metric called `..._seconds`: from a local disk to a
/// takeover.
const SECONDS: [f64; 16] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.15, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
    30.0,
];

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// What strangers send in handshakes is no line of the log, unless somebody asks for it.
const QUIET: &str = "rustls=off";

/// Orders of operators are logged whatever the level.
const AUDIT: &str = "audit=info";

/// Sends logs to stderr. `default_filter` holds when [`FILTER_VARIABLE`] is not set; a part of
/// either that is not a filter is left out, and said so. The first call of a process counts,
/// further ones do nothing; returns whether this was it.
pub fn init(format: LogFormat, default_filter: &str) -> bool {
    let wanted = std::env::var(FILTER_VARIABLE).unwrap_or_else(|_| default_filter.to_owned());
    let filter = EnvFilter::builder().parse_lossy(format!("{QUIET},{AUDIT},{wanted}"));
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    let installed = match format {
        LogFormat::Text => {
            lines.with_target(false).with_ansi(std::io::stderr().is_terminal()).try_init()
        }
        LogFormat::Json => lines.json().flatten_event(true).try_init(),
    };
    installed.is_ok()
}

/// The metrics of this process. The first call starts the recording; before it, metrics are
/// dropped.
pub fn metrics() -> &'static PrometheusHandle {
    static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();
    HANDLE.get_or_init(|| {
        let recorder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &SECONDS)
            .expect("there are buckets")
            .build_recorder();
        let handle = recorder.handle();
        if metrics::set_global_recorder(MirrorRecorder(recorder)).is_err() {
            tracing::warn!("metrics go to another recorder; this one stays empty");
        }
        help::describe();
        handle
    })
}
