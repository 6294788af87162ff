//! Request rate, errors and duration. Handles are resolved once per scope, so measuring a request
//! involves no registry lookup.

use std::sync::OnceLock;
use std::time::Instant;

use metrics::{Counter, Histogram};
use wire::ErrorCode;
use wire::command::Refusal;

use crate::{SCOPES_MAX, Scope};

/// HTTP requests of clients, until the response headers are ready.
pub static HTTP: EntryPoint = EntryPoint::new(
    "hearth_http_requests_total",
    "hearth_http_request_seconds",
    &[
        "send",
        "history",
        "conversations",
        "groups",
        "inbox",
        "users",
        "connect",
        "poll",
        "search",
        "media",
        "files",
        "hooks",
        "other",
    ],
);
/// WebSocket frames of clients.
pub static WEBSOCKET: EntryPoint = EntryPoint::new(
    "hearth_websocket_requests_total",
    "hearth_websocket_request_seconds",
    &["send", "amend", "typing", "receipt", "presence", "sync", "token", "ping", "other"],
);
/// MQTT packets of clients.
pub static MQTT: EntryPoint = EntryPoint::new(
    "hearth_mqtt_requests_total",
    "hearth_mqtt_request_seconds",
    &["connect", "send", "subscribe", "token", "other"],
);
/// Requests from other nodes to a core.
pub static CORE: EntryPoint = EntryPoint::new(
    "hearth_core_requests_total",
    "hearth_core_request_seconds",
    &["command", "query", "watch", "replica_read", "handover"],
);
/// Calls to the services of a core or worker.
pub static SERVICE: EntryPoint = EntryPoint::new(
    "hearth_service_requests_total",
    "hearth_service_request_seconds",
    &["push", "search", "media", "hooks", "moderation", "compliance", "checks", "other"],
);
/// Requests to the admin listener, other than probes and scrapes.
pub static ADMIN: EntryPoint = EntryPoint::new(
    "hearth_admin_requests_total",
    "hearth_admin_request_seconds",
    &["read", "command"],
);
/// Operations on the store.
pub static STORE: EntryPoint = EntryPoint::new(
    "hearth_store_requests_total",
    "hearth_store_request_seconds",
    &["append", "fence", "read_log", "project", "lease", "log", "mark", "read"],
);

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    /// The caller made a mistake, exceeded a limit or was redirected.
    Rejected,
    /// The server could not handle a valid request.
    Failed,
    /// The request was abandoned before it had a result.
    Cancelled,
}

impl Outcome {
    /// The label values, in the order of the variants.
    pub const LABELS: [&str; 4] = ["ok", "rejected", "failed", "cancelled"];

    /// Classifies a reply.
    pub fn of<T>(result: &Result<T, Refusal>) -> Self {
        result.as_ref().map_or_else(|refusal| refusal.code.into(), |_| Self::Ok)
    }

    /// Classifies an HTTP status.
    pub fn of_status(status: u16) -> Self {
        match status {
            ..400 => Self::Ok,
            400..500 => Self::Rejected,
            500.. => Self::Failed,
        }
    }
}

impl From<ErrorCode> for Outcome {
    fn from(code: ErrorCode) -> Self {
        // A send check is the tenant's own server, so its failure is not this node's.
        if matches!(code, ErrorCode::Draining | ErrorCode::CheckUnavailable) {
            Self::Rejected
        } else {
            Self::of_status(code.http_status())
        }
    }
}

/// A counter by operation and outcome, and a duration histogram by operation.
pub struct EntryPoint {
    counter: &'static str,
    histogram: &'static str,
    /// The values of the `operation` label.
    pub operations: &'static [&'static str],
    handles: [OnceLock<Vec<Handles>>; SCOPES_MAX],
}

struct Handles {
    outcomes: [Counter; Outcome::LABELS.len()],
    seconds: Histogram,
}

impl EntryPoint {
    const fn new(
        counter: &'static str,
        histogram: &'static str,
        operations: &'static [&'static str],
    ) -> Self {
        Self { counter, histogram, operations, handles: [const { OnceLock::new() }; SCOPES_MAX] }
    }

    /// Starts measuring a request. An unknown operation counts as the last one, so that input from
    /// a peer cannot create a series.
    pub fn start(&'static self, operation: &str) -> Timer {
        let all = self.handles[Scope::current().unwrap_or_default().index()]
            .get_or_init(|| self.operations.iter().map(|name| self.register(name)).collect());
        let index = self.operations.iter().position(|known| *known == operation);
        let handles = &all[index.unwrap_or(all.len() - 1)];
        Timer { handles, started: Instant::now(), outcome: Outcome::Cancelled }
    }

    fn register(&self, operation: &'static str) -> Handles {
        let counter = |outcome: &'static str| metrics::counter!(self.counter, "operation" => operation, "outcome" => outcome);
        let seconds = metrics::histogram!(self.histogram, "operation" => operation);
        Handles { outcomes: Outcome::LABELS.map(counter), seconds }
    }
}

/// A request in progress.
#[must_use = "a dropped timer counts the request as cancelled"]
pub struct Timer {
    handles: &'static Handles,
    started: Instant,
    outcome: Outcome,
}

impl Timer {
    /// Records the request.
    pub fn finish(mut self, outcome: Outcome) {
        self.outcome = outcome;
        drop(self);
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.handles.outcomes[self.outcome as usize].increment(1);
        self.handles.seconds.record(self.started.elapsed());
    }
}
