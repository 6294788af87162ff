//! The response to `GET /v1/backups`.

use serde::{Deserialize, Serialize};

/// Response to `GET /v1/backups`: the state of the scheduled backups of the tenant's zone, and
/// of the renewal of the server's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupsResponse {
    /// Whether the server schedules backups itself.
    pub configured: bool,
    /// True in a deployment, where backups are left to a separate job whose state is not reported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub external: bool,
    /// The seconds between backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u64>,
    /// The time of the last complete backup, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_ms: Option<u64>,
    /// When the last attempt started, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_attempt_ms: Option<u64>,
    /// When the next attempt starts, in Unix milliseconds. Absent during an attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_attempt_ms: Option<u64>,
    /// Why the last finished attempt failed. Absent if it succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Why the last backup could not delete the expired ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_error: Option<String>,
    /// True if the destination is on the same file system as the data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_data_disk: bool,
    /// Why the last renewal or reload of the certificate failed. Absent if it succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_error: Option<String>,
}
