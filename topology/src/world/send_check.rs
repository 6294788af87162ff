//! The settings of a tenant's send check.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

/// The endpoint of the application that approves each plaintext message before it is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendCheck {
    /// An `http` or `https` URL.
    pub url: String,
    /// The file with the signing secrets, relative to the world file.
    pub secret_file: PathBuf,
    /// The time allowed for the whole exchange.
    pub timeout: Duration,
    /// The result if there is no valid response.
    pub failure: CheckFailure,
}

/// The treatment of a message whose check fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckFailure {
    /// The sender gets `check_unavailable`.
    Refuse,
    /// The message is committed.
    Allow,
}
