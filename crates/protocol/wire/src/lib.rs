//! The types that Hearth sends or stores: ids, client frames, changes, frames between nodes, and
//! shared limits and error codes.
//!
//! This crate only parses and serializes. It contains no business rules and depends on no other
//! workspace crate.
//!
//! | Module | Contents | Used between |
//! |---|---|---|
//! | [`ids`] | ids of conversations, shards, users and nodes | all components |
//! | [`client`] | JSON envelopes and HTTP bodies | clients and edges |
//! | [`message`] | drafts and committed messages | all components |
//! | [`mls`] | credentials and message headers of end-to-end encryption | all components |
//! | [`mqtt`] | the table keys of MQTT sessions | edges and cores |
//! | [`receipt`] | read and delivery positions | edges, cores and the log |
//! | [`person`] | profiles and user settings | all components |
//! | [`command`] | commands, queries and their responses | edges and cores |
//! | [`change`] | entries of the log and the feed | cores and their consumers |
//! | [`revocation`] | the cutoffs of revoked tokens | edges and services |
//! | [`stream`] | frames, by direction | nodes |
//! | [`timeline`] | the jumps of a zone's clock | cores and services |
//! | [`trace`] | the identity of a span | clients and nodes |
//! | [`offers`] | the services of a node | nodes |
//! | [`version`] | the releases that may share data or a mesh | nodes and storage |
//! | [`codec`] | the binary encoding and its compatibility rules | |
//!
//! The `schema` feature derives JSON Schemas for the client types. `tests/api` generates the API
//! reference from them.

#![warn(missing_docs)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod change;
pub mod client;
pub mod code;
pub mod codec;
pub mod command;
pub mod directory;
pub mod ids;
pub mod limits;
pub mod message;
pub mod mls;
pub mod mqtt;
pub mod offers;
pub mod person;
pub mod presence;
pub mod receipt;
mod restore;
pub mod revocation;
#[cfg(feature = "schema")]
mod schema;
pub mod service;
pub mod signal;
pub mod stream;
pub mod timeline;
pub mod trace;
pub mod users_may;
pub mod version;

#[cfg(test)]
mod tests;

pub use code::ErrorCode;
pub use ids::{
    ClientMsgId, ConversationId, ConversationKind, DeviceId, Durability, Epoch, InviteCode,
    InviteKey, MessageId, NodeId, NodePattern, NodeRole, Part, Position, RegionId, ShardId, Slot,
    Subject, TenantId, UserId, ZoneId,
};
pub use restore::{Era, Restore};
