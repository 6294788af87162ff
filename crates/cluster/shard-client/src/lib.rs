//! Client side of the shard protocol: finds a shard's owner, keeps requests in order until they
//! receive a response, and resends them to the next owner.
//!
//! | module | contents |
//! |---|---|
//! | [`owner_view`] | the owner of each shard, according to this node's membership view |
//! | [`connect`] | opens a stream to an owner and detects the owner's failure |
//! | [`pending`] | ordered queue of outstanding requests, matched by id and resent on the next stream; no I/O |
//! | `client` | the client used by cores, which resends commands until they receive a response |
//! | [`parts`] | lookups and scans in a table or a directory that may have split |
//! | [`table_copy`] | a copy of a table that is refreshed with its changes |
//! | [`calls`] | finds a node that runs a service and calls it |
//!
//! An edge has its own driver on top of the first three modules, because its streams also carry the
//! feed of the conversations that its sessions watch.
//!
//! A request may be delivered twice. The owner recognizes a retry by the request's content, not by
//! its request id.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod calls;
mod client;
pub mod connect;
pub mod owner_view;
pub mod parts;
pub mod pending;
pub mod table_copy;

pub use client::{Request, Response, ShardClient, system_actor};
pub use owner_view::OwnerView;
pub use pending::Pending;
