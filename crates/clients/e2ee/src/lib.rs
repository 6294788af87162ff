//! The client side of end-to-end encryption: the MLS state
//! ([RFC 9420](https://www.rfc-editor.org/rfc/rfc9420)), the trust rules and the content format.
//!
//! The crate performs no I/O and needs no runtime. Each operation of a [`Device`] is a future that
//! suspends only on its [`Host`], which provides requests, storage and time. The Rust SDK, the
//! TypeScript SDK (through WebAssembly) and the simulation are the three hosts.
//!
//! The server is not trusted. A device reads each conversation's changes once, in `ver` order,
//! verifies them, and stores what it decrypts, because MLS deletes a message's key on first use.
//! Events and history pages get their text from that store. Every operation locks the stored state
//! and loads it, so several processes or tabs can share one device.
//!
//! | module | purpose |
//! |---|---|
//! | `host`, `context`, `api` | the environment, and the server's responses |
//! | `keys`, `account` | this device's keys, the user's identity, approval and key packages |
//! | `contacts` | the pinned identities of other users, and safety numbers |
//! | `content`, `messages` | the plaintext format, and the decrypted messages |
//! | `replica` | one conversation: its log, its commits, and the paths of a message |
//! | `device` | the public operations, and the backup |

#![warn(missing_docs)]

mod account;
mod api;
mod bytes;
mod contacts;
mod content;
mod context;
mod device;
mod host;
mod keys;
mod messages;
mod ranges;
mod replica;

pub use account::{Account, OwnDevice};
pub use api::{ARCHIVE_NAME, Change, Message};
pub use bytes::Bytes;
pub use contacts::Trust;
pub use content::{Attachment, Franking, Outgoing, Undecryptable};
pub use context::Options;
pub use device::{Approval, Device, Hit};
pub use host::{Error, Failure, Guard, Host, Job, Notice, Pending, Request};
pub use keys::Status;
pub use messages::Opened;
pub use replica::{Batch, Participant, Payload, Sealed, Unreadable, WINDOW, Wait};
