//! The response to `GET /v1/backups`.

use serde::{Deserialize, Serialize};

/// Response to `GET /v1/backups`: the state of the backup of the tenant's zone, and of the renewal
/// of the server's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BackupsResponse {
    /// Whether the zone has a backup destination.
    pub configured: bool,
    /// Every change that was acknowledged before this time is at the destination. In Unix
    /// milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_ms: Option<u64>,
    /// Why the backup has fallen behind. Absent while it works.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// When the server last tested a restore of the backup, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drill_ms: Option<u64>,
    /// Present if that drill failed, or if the next one is overdue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill_error: Option<String>,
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
