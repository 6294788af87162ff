//! End-to-end encrypted conversations, with MLS ([RFC 9420](https://www.rfc-editor.org/rfc/rfc9420)).
//!
//! Set [`Options::keys`](crate::Options::keys), and the client encrypts and decrypts by itself:
//! sends, edits, events, history and reports work as in any other conversation. [`Device`] has the
//! operations that exist only for encrypted conversations.
//!
//! The MLS state, the trust rules and the content format are in the crate `hearth-e2ee`, called the
//! core here. This module performs its I/O and connects it to the rest of the client.
//!
//! | module | purpose |
//! |---|---|
//! | `keys`, `storage` | the key directory: its owner, locks and atomic writes |
//! | `host`, `jobs` | the environment of the core |
//! | `background` | the task that runs jobs and starts the decryption of events |
//! | `send`, `receive`, `receipts` | the paths of a message |
//! | `requests` | the device's part in the methods of [`Http`] |
//! | `account`, `conversations`, `files` | the public operations |

mod account;
mod background;
mod conversations;
mod files;
mod host;
mod jobs;
mod keys;
mod receipts;
mod receive;
mod requests;
mod send;
mod storage;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
pub use e2ee::{
    ARCHIVE_NAME, Account, Approval, OwnDevice, Participant, Status, Trust, Undecryptable,
    Unreadable, Wait,
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use wire::client::event::ReceiptKind;
use wire::command::Draft;
use wire::{ConversationId, ErrorCode};

pub use self::files::FILE_BYTES_MAX;
use self::host::Host;
pub use self::keys::Keys;
use crate::events::Queue;
use crate::http::{Http, HttpError, TransferError};
use crate::{Ack, SendError};

/// Delay before an operation is repeated after every edge has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A failed operation on an encrypted conversation. The stored state remains consistent.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// The server or the device's own rules rejected the operation, or it timed out. The code is
    /// `forbidden` if it needs an approved device and this one is not.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// An upload or download failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The key directory cannot be read or written.
    #[error("cannot use the key directory: {0}")]
    Storage(#[from] std::io::Error),
    /// The operation does not apply to its arguments.
    #[error("{0}")]
    Invalid(&'static str),
    /// A restore has read all that remains of a backup, but parts of it are missing.
    #[error("{0}")]
    IncompleteBackup(String),
}

impl DeviceError {
    /// Returns whether the same operation may succeed later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self.http(), Some(HttpError::TimedOut { .. }))
            || matches!(self, Self::Transfer(TransferError::Broken(_)))
    }

    /// Returns the closest error code of the protocol.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        if let Some(HttpError::Refused { code, .. }) = self.http() {
            *code
        } else if self.is_transient() {
            ErrorCode::HomeUnavailable
        } else if matches!(self, Self::Invalid(_)) {
            ErrorCode::BadRequest
        } else {
            ErrorCode::Internal
        }
    }

    fn http(&self) -> Option<&HttpError> {
        match self {
            Self::Http(error) | Self::Transfer(TransferError::Http(error)) => Some(error),
            Self::Transfer(_) | Self::Storage(_) | Self::Invalid(_) | Self::IncompleteBackup(_) => {
                None
            }
        }
    }

    /// Returns the explanation without the code or the timeout.
    fn detail(&self) -> String {
        match self.http() {
            Some(HttpError::Refused { detail, .. }) => detail.clone(),
            Some(HttpError::TimedOut { last, .. }) => last.clone(),
            Some(HttpError::Garbled { .. }) | None => self.to_string(),
        }
    }
}

impl From<DeviceError> for HttpError {
    fn from(error: DeviceError) -> Self {
        let refused = || Self::Refused { code: error.code(), detail: error.to_string() };
        error.http().cloned().unwrap_or_else(refused)
    }
}

/// The WebSocket, as the device uses it.
#[async_trait]
pub(crate) trait Connection: Send + Sync {
    /// Sends messages back to back, and returns the outcome of each. A single message is retried as
    /// usual. Several get one attempt, so their errors may be retryable.
    async fn send(&self, id: ConversationId, drafts: Vec<Draft>) -> Vec<Result<Ack, SendError>>;

    fn send_receipt(&self, id: ConversationId, kind: ReceiptKind, seq: u64);
}

/// The parts of a client that its device uses.
pub(crate) struct Parts {
    pub(crate) keys: Keys,
    pub(crate) http: Http,
    pub(crate) events: Arc<Queue>,
    pub(crate) connection: Box<dyn Connection>,
    pub(crate) wait_max: Option<Duration>,
    /// Ends all tasks of the device.
    pub(crate) cancel: CancellationToken,
}

/// This device's part in its user's encrypted conversations. Obtain it from
/// [`Client::device`](crate::Client::device). Cheap to clone. All methods are cancel safe.
#[derive(Clone)]
pub struct Device(Arc<Shared>);

struct Shared {
    core: e2ee::Device,
    host: Arc<Host>,
    connection: Box<dyn Connection>,
    /// Has an entry for each conversation whose sender task is running. Each message holds a permit
    /// of the outbox, which bounds their number.
    unsent: Mutex<HashMap<ConversationId, VecDeque<send::Unsent>>>,
    /// The receipts that the core has yet to allow.
    receipts: Mutex<HashMap<ConversationId, receipts::Wanted>>,
    /// The conversations whose reports of unreadable messages have been fetched in this session.
    caught_up: Mutex<HashSet<ConversationId>>,
    wait_max: Option<Duration>,
    /// Messages may be queued from a thread outside the runtime.
    runtime: Handle,
    cancel: CancellationToken,
}

impl std::fmt::Debug for Device {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Device").field(self.keys()).finish()
    }
}

impl Device {
    /// Starts the background task.
    pub(crate) fn start(Parts { keys, http, events, connection, wait_max, cancel }: Parts) -> Self {
        let options = e2ee::Options {
            user: keys.user().to_string(),
            device: keys.device().to_string(),
            storage_id: keys.storage_id.clone(),
            ..e2ee::Options::default()
        };
        events.hold_encrypted();
        let host = Arc::new(Host { keys, http, events, jobs: jobs::Jobs::default() });
        let device = Self(Arc::new(Shared {
            core: e2ee::Device::new(host.clone(), options),
            host,
            connection,
            unsent: Mutex::default(),
            receipts: Mutex::default(),
            caught_up: Mutex::default(),
            wait_max,
            runtime: Handle::current(),
            cancel,
        }));
        device.spawn(Box::pin(device.clone().run_background()));
        device
    }

    /// Returns the device's keys.
    #[must_use]
    pub fn keys(&self) -> &Keys {
        &self.0.host.keys
    }

    /// Runs a task until it ends or the client stops.
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.runtime.spawn(self.0.cancel.clone().run_until_cancelled_owned(task));
    }

    /// Completes an operation of the core, and converts its error.
    async fn call<T>(&self, operation: e2ee::Pending<'_, T>) -> Result<T, DeviceError> {
        let error = match operation.await {
            Ok(value) => return Ok(value),
            Err(error) if error.code == "backup_incomplete" => {
                return Err(DeviceError::IncompleteBackup(error.to_string()));
            }
            Err(error) => error,
        };
        Err(DeviceError::Http(if error.is_transient {
            HttpError::TimedOut { timeout: self.0.host.http.timeout(), last: error.to_string() }
        } else {
            let code =
                serde_json::from_value(error.code.clone().into()).unwrap_or(ErrorCode::Internal);
            HttpError::Refused { code, detail: error.to_string() }
        }))
    }
}

/// Converts between a type of `wire` and the core's type for the same JSON.
fn convert<T: serde::de::DeserializeOwned>(value: &impl serde::Serialize) -> T {
    let converted = serde_json::to_string(value).and_then(|json| serde_json::from_str(&json));
    converted.expect("both types describe the same part of the protocol")
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system provides random numbers");
    bytes
}
