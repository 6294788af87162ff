//! The interface between the core and the program that runs it.

use std::pin::Pin;

use serde::{Deserialize, Serialize};

use crate::bytes::Bytes;
use crate::content::Attachment;

/// An operation in progress.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// Releases a lock when it is dropped.
pub type Guard = Box<dyn Send + Sync>;

/// Performs the I/O of one [`Device`](crate::Device).
///
/// The names of keys and locks consist of letters, digits, `-`, `_` and `/`. No key is a directory
/// of another. The values contain private keys and plaintext.
pub trait Host: Send + Sync {
    /// Sends an authenticated request to an edge, and returns the body of a 2xx response. Any other
    /// response is an error with the problem's `code`. Every request is safe to repeat.
    fn request(&self, request: Request) -> Pending<'_, String>;

    /// Encrypts a part of the backup with this 32-byte key, and uploads it like an attachment.
    fn upload(&self, archive: String, key: Bytes) -> Pending<'_, Attachment>;

    /// Downloads and decrypts a part of the backup. Its key alone authenticates it, so `sha256` may
    /// be empty.
    fn download(&self, archive: Attachment) -> Pending<'_, String>;

    /// Reads a value.
    fn read(&self, key: String) -> Pending<'_, Option<String>>;

    /// Lists the complete keys that start with `prefix`, which ends with `/`, in any order.
    fn keys(&self, prefix: String) -> Pending<'_, Vec<String>>;

    /// Replaces values, or deletes those that are `None`, and completes when that is durable. A
    /// crash may leave any prefix of the changes applied, but no partial value. If the future is
    /// dropped, the write must end before the locks that were held at its start are released.
    fn write(&self, changes: Vec<(String, Option<String>)>) -> Pending<'_, ()>;

    /// Acquires a lock that excludes every other task, process or tab with the same storage.
    fn lock(&self, name: String) -> Pending<'_, Guard>;

    /// Completes after a delay.
    fn sleep(&self, delay_ms: u64) -> Pending<'_, ()>;

    /// Returns the Unix time. It may be wrong by any amount.
    fn now_ms(&self) -> u64;

    /// Calls [`Device::run`](crate::Device::run) after a delay. If an equal job is already waiting,
    /// only the earlier one runs. Repeat a job that fails transiently, and run a few at a time.
    fn schedule(&self, job: Job, delay_ms: u64);

    /// Passes a notice to the application.
    fn notify(&self, notice: Notice);
}

/// An HTTP request.
#[derive(Clone, Debug, Serialize)]
pub struct Request {
    /// The method, in upper case.
    pub method: &'static str,
    /// The encoded path and query.
    pub path: String,
    /// The JSON body.
    pub body: Option<String>,
    /// Whether `rate_limited` must be returned at once, because the limit lasts for minutes.
    pub fails_if_limited: bool,
}

/// Background work.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Job {
    /// Checks the user's identity and this device's approval, and refills its key packages.
    Account,
    /// Schedules `Visit` for every encrypted conversation of the user.
    Inbox,
    /// Imports what other devices have added to the backup, and checks that it is intact.
    Import,
    /// Adds to the backup what it lacks.
    Backup,
    /// Runs `Settle`, unless the inbox and the stored state show that nothing has happened.
    Visit(String),
    /// Catches up with a conversation, joins its group, and commits what is pending.
    Settle(String),
    /// Adds the members of a conversation who have set up a device since the last attempt.
    Invite(String),
    /// Reports the messages that this device cannot decrypt.
    Report(String),
    /// Deletes the local copies of messages that the server no longer has.
    Prune(String),
}

/// Something to show to the user. Each reflects stored state, which can also be queried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Notice {
    /// The [`Status`](crate::Status) of this device has changed.
    StatusChanged,
    /// A contact has another identity, so their safety number has changed.
    IdentityChanged {
        /// The contact.
        user: String,
    },
    /// The devices in a group have changed.
    RecipientsChanged {
        /// The conversation.
        conversation: String,
        /// The users who had no device in it before. Empty when this device first joins.
        added: Vec<String>,
    },
    /// A device that is not an approved device of a member is in a group. Nothing is sent until it
    /// has been removed.
    Intruder {
        /// The conversation.
        conversation: String,
        /// The user whom the device names.
        user: String,
    },
    /// A device of a member could not decrypt a range that may include messages of this user.
    Unreadable {
        /// The conversation.
        conversation: String,
        /// The member.
        user: String,
        /// The first message.
        from_seq: u64,
        /// The last message.
        to_seq: u64,
    },
    /// A member has been shown messages that were reported as unreadable.
    Readable {
        /// The conversation.
        conversation: String,
    },
    /// An acknowledged message of this device was lost with a region. It may be reported twice.
    Lost {
        /// The conversation.
        conversation: String,
        /// The message.
        client_msg_id: String,
    },
    /// Messages or contacts have been imported from the backup.
    Imported {
        /// The conversations in which earlier messages have become readable.
        conversations: Vec<String>,
        /// The number of those messages.
        messages: usize,
    },
}

/// A failed operation. The stored state remains consistent.
///
/// It is one pointer, because every `?` moves it, which adds up in the WebAssembly module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{}", .0.message)]
#[serde(transparent)]
pub struct Error(Box<Failure>);

impl std::ops::Deref for Error {
    type Target = Failure;

    fn deref(&self) -> &Failure {
        &self.0
    }
}

/// The fields of an [`Error`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// An error code of the protocol, or one of the host's own.
    pub code: String,
    /// An explanation, which contains no secrets.
    pub message: String,
    /// Whether the same operation may succeed later.
    pub is_transient: bool,
}

impl Error {
    /// Creates an error that is not transient.
    #[must_use]
    pub fn new(code: &str, message: impl Into<String>) -> Self {
        Self(Box::new(Failure {
            code: code.to_owned(),
            message: message.into(),
            is_transient: false,
        }))
    }

    /// Sets whether the same operation may succeed later.
    #[must_use]
    pub fn transient(mut self, is_transient: bool) -> Self {
        self.0.is_transient = is_transient;
        self
    }

    pub(crate) fn invalid(message: &str) -> Self {
        Self::new("bad_request", message)
    }

    pub(crate) fn contended() -> Self {
        let message = "the conversation's keys are changing too quickly; try again";
        Self::new("overloaded", message).transient(true)
    }

    /// Returns whether the user has no access to the conversation.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.code.as_str(), "not_a_member" | "not_found")
    }
}

impl From<mls_member::Error> for Error {
    fn from(cause: mls_member::Error) -> Self {
        Self::new("internal", format!("MLS: {cause}"))
    }
}
