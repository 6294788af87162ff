//! End-to-end encrypted conversations, with MLS ([RFC 9420](https://www.rfc-editor.org/rfc/rfc9420)).
//!
//! Set [`Options::keys`](crate::Options::keys), and the client encrypts and decrypts by itself:
//! sends, edits, events, history and reports work as in any other conversation. [`Device`] has the
//! operations that exist only for encrypted conversations.
//!
//! The device reads each conversation's changes once, in `ver` order, and stores what it decrypts,
//! because MLS deletes a message's key on first use. Events and history pages get their text from
//! that store. Every step locks the conversation's directory and loads the state from it, so any
//! number of processes can share one device.
//!
//! | module | purpose |
//! |---|---|
//! | `keys` | the key directory: identity, locks and atomic writes |
//! | `content` | the plaintext format and franking |
//! | `messages` | the decrypted messages, and local search |
//! | `state` | a locked conversation: MLS state and read position |
//! | `log` | applies the conversation's changes |
//! | `commits` | joins the group, and keeps its leaves in line with the members |
//! | `send`, `receive` | the paths of a message |
//! | `background` | key packages, and commits that no send is waiting for |
//! | `safety` | device lists and safety numbers |
//! | `files`, `archive` | attachments, history transfer and backup |

mod archive;
mod background;
mod commits;
mod content;
mod files;
mod keys;
mod log;
mod messages;
mod receive;
mod safety;
mod send;
mod state;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use wire::{ConversationId, ErrorCode};

pub use self::archive::ARCHIVE_NAME;
use self::background::{Job, Jobs};
use self::commits::Scope;
pub use self::content::Undecryptable;
pub use self::files::FILE_BYTES_MAX;
pub use self::keys::Keys;
pub use self::safety::Participant;
use self::state::Locked;
use crate::events::Queue;
use crate::http::{Http, HttpError, TransferError};

/// Delay before an operation is repeated after every edge has failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval at which a device without a leaf checks whether it has been added.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A failed operation on an encrypted conversation. The stored state remains consistent.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// A request failed.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// An upload or download failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The key directory cannot be read or written.
    #[error("cannot use the key directory: {0}")]
    Storage(#[from] std::io::Error),
    /// An MLS operation failed.
    #[error("MLS: {0}")]
    Mls(#[from] mls_member::Error),
    /// The device has requested to join the group, but no other device has added it in time.
    #[error("this device is waiting for another member's device to come online and add it")]
    NotJoined,
    /// Other commits were accepted first, many times in a row.
    #[error("the conversation's keys are changing too quickly; try again")]
    Contended,
    /// The operation does not apply to its arguments.
    #[error("{0}")]
    Invalid(&'static str),
}

impl DeviceError {
    fn is_transient(&self) -> bool {
        matches!(self, Self::Http(HttpError::TimedOut { .. }) | Self::Contended)
    }

    fn code(&self) -> ErrorCode {
        match self {
            Self::Http(HttpError::Refused { code, .. }) => *code,
            Self::NotJoined => ErrorCode::MlsClientMismatch,
            Self::Contended => ErrorCode::MlsStaleEpoch,
            Self::Invalid(_) => ErrorCode::BadRequest,
            Self::Http(_) | Self::Transfer(_) | Self::Storage(_) | Self::Mls(_) => {
                ErrorCode::Internal
            }
        }
    }
}

impl From<DeviceError> for HttpError {
    fn from(error: DeviceError) -> Self {
        match error {
            DeviceError::Http(error) => error,
            error => Self::Refused { code: error.code(), detail: error.to_string() },
        }
    }
}

/// This device's part in its user's encrypted conversations. Obtain it from
/// [`Client::device`](crate::Client::device). Cheap to clone. All methods are cancel safe.
#[derive(Clone)]
pub struct Device(Arc<Shared>);

struct Shared {
    keys: Keys,
    /// Passes ciphertext through unchanged.
    http: Http,
    events: Arc<Queue>,
    jobs: Jobs,
    /// For each conversation, completes when the last queued send has had its turn.
    last_sends: Mutex<HashMap<ConversationId, oneshot::Receiver<()>>>,
    join_timeout: Duration,
    /// Events may be read from a thread outside the runtime.
    runtime: Handle,
    cancel: CancellationToken,
}

impl std::fmt::Debug for Device {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Device").field(&self.0.keys).finish()
    }
}

impl Device {
    /// Starts the background task, which runs until `cancel` is triggered.
    pub(crate) fn start(
        keys: Keys,
        http: Http,
        events: Arc<Queue>,
        join_timeout: Duration,
        cancel: CancellationToken,
    ) -> Self {
        let (jobs, last_sends) = Default::default();
        let runtime = Handle::current();
        let shared = Shared { keys, http, events, jobs, last_sends, join_timeout, runtime, cancel };
        let device = Self(Arc::new(shared));
        device.0.jobs.schedule(Job::KeyPackages, Duration::ZERO);
        device.0.jobs.schedule(Job::Inbox, Duration::ZERO);
        let cancel = device.0.cancel.clone();
        tokio::spawn(cancel.run_until_cancelled_owned(Box::pin(device.clone().run_jobs())));
        device
    }

    /// Returns the device's keys.
    #[must_use]
    pub fn keys(&self) -> &Keys {
        &self.0.keys
    }

    /// Catches up with a conversation, creates or joins its MLS group, and commits all outstanding
    /// additions and removals. Sending does this too, so call it only to wait for the result.
    /// Returns the members who have no device in the group, and cannot read what is sent now.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn prepare(&self, conversation: ConversationId) -> Result<Vec<String>, DeviceError> {
        Ok(self.joined(conversation, Scope::Members).await?.state.without_devices)
    }

    /// Locks a conversation that must be encrypted.
    async fn lock(&self, conversation: ConversationId) -> Result<Locked<'_>, DeviceError> {
        if !conversation.is_encrypted() {
            return Err(DeviceError::Invalid("the conversation is not encrypted"));
        }
        Locked::open(&self.0, conversation).await
    }

    /// Locks a conversation once this device is in its group and no commit is outstanding.
    async fn joined(&self, id: ConversationId, scope: Scope) -> Result<Locked<'_>, DeviceError> {
        let deadline = Instant::now() + self.0.join_timeout;
        loop {
            let mut locked = self.lock(id).await?;
            Box::pin(locked.settle(scope)).await?;
            if locked.group.is_some() {
                return Ok(locked);
            }
            drop(locked);
            if Instant::now() >= deadline {
                return Err(DeviceError::NotJoined);
            }
            sleep(JOIN_POLL_INTERVAL).await;
        }
    }

    /// Repeats an operation while it fails transiently. Returns `None` if the client stops first.
    async fn persist<T, F: Future<Output = Result<T, DeviceError>>>(
        &self,
        mut operation: impl FnMut() -> F,
    ) -> Option<Result<T, DeviceError>> {
        let attempts = async {
            loop {
                match Box::pin(operation()).await {
                    Err(error) if error.is_transient() => sleep(RETRY_DELAY).await,
                    result => return result,
                }
            }
        };
        self.0.cancel.run_until_cancelled(attempts).await
    }
}

fn now_ms() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system provides random numbers");
    bytes
}

/// Returns 32 random hexadecimal digits.
fn random_id() -> String {
    data_encoding::HEXLOWER.encode(&random::<16>())
}

/// Returns a random duration below `max`.
fn jitter(max: Duration) -> Duration {
    max.mul_f64(f64::from(u16::from_le_bytes(random())) / 65_536.0)
}
