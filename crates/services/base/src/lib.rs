//! Shared infrastructure for the services that consume the message log: push, search, media, hooks
//! and moderation. A service runs in a core or in a worker, and never delays a commit.
//!
//! | module | purpose |
//! |---|---|
//! | [`context`] | access to the node's world, its store and the owners of conversations |
//! | [`table`] | durable key-value state, stored in a shard log of the tenant's zone |
//! | [`cache`] | a short-lived in-memory cache of that state |
//! | [`jobs`] | runs deferred work |
//! | [`journal`] | a list of entries that spans several tables |
//! | [`audit`] | a tenant's audit log |
//! | [`decisions`] | the decisions that a restore must not undo |
//! | [`suspensions`] | the list of suspended and deactivated users, whom edges reject |
//! | [`sanctions`] | imposes and lifts a suspension or a deactivation |
//! | [`naming`] | whether an id in a request belongs to a user |
//! | [`bots`] | the creators of a tenant's bots |
//! | [`hook_aliases`] | lets a block of its creator cover a webhook from release 0.2.0 |
//! | [`staff`] | the tenant roles of built-in accounts, and the protection of the last admin |
//! | [`succession`] | passes on the groups of an owner who can no longer use their account |
//! | [`administration`] | applies and audits a tenant admin's changes to any group |
//! | [`paused_invites`] | lists and resumes the invite links that a revocation has paused |
//! | [`revocations`] | the revoked tokens, which edges reject |
//! | [`erasure_grace`] | the users and conversations whose erasure can still be cancelled |
//! | [`legal_holds`] | delays the removal of files until legal holds have copied them |
//! | [`evidence`] | when the evidence of a report expires, and when a rule may still need a file |
//! | [`losses`] | the conversations whose lost messages an operator has given up |
//! | [`call`] | the requests that edges forward to a service |
//! | [`server`] | accepts these requests, enforcing data residency and concurrency limits |
//! | [`forget`] | makes every service forget an erased user or conversation, and purge its files |
//! | `nodes`, `progress` | which nodes run each service, and how far consumers have read |
//! | [`known_urls`] | separates calls to valid secret URLs from possible guesses |
//! | [`pools`] | shares bounded resources between tenants and users |
//! | [`egress`] | the client for all outbound HTTP requests |
//! | [`groups`] | lists groups in the directory, and creates a tenant's default group |
//! | [`listing`] | lists a tenant's conversations for its application |
//! | `worker` | runs consumers outside the cores, with one lease per shard |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod administration;
pub mod audit;
pub mod bots;
pub mod cache;
pub mod call;
mod client;
pub mod context;
pub mod decisions;
mod edges;
pub mod egress;
pub mod erasure_grace;
pub mod evidence;
pub mod forget;
pub mod groups;
pub mod hook_aliases;
pub mod jobs;
pub mod journal;
pub mod known_urls;
pub mod legal_holds;
pub mod listing;
pub mod losses;
pub mod naming;
mod nodes;
mod owners;
pub mod paused_invites;
pub mod pools;
pub mod profiles;
mod progress;
pub mod revocations;
pub mod sanctions;
pub mod server;
pub mod staff;
mod stored_tenant;
pub mod succession;
pub mod suspensions;
pub mod table;
pub mod table_index;
mod used_tenants;
mod worker;

use std::sync::Arc;

pub use cache::Cache;
pub use call::{Call, Forget, Forgotten, Handler, Reply, Target, bad_request, unexpected_answer};
pub use client::ServiceClient;
pub use consumer::{
    Consumer, ConsumerContext, ConsumerError, Consumers, Done, TailedFrame, follow,
    with_shared_polls,
};
pub use context::{FoundingRecord, ServiceContext, ServiceContextOptions};
pub use conversation::folding;
pub use egress::{Egress, EgressError, UrlSource, retry_after};
pub use forget::Unfinished;
pub use nodes::registers;
pub use progress::log_end;
pub use shard_client::calls::{Body, CHUNK_BYTES, body, read as read_body};
pub use shard_client::parts;
pub use stored_tenant::stored_tenant;
pub use table::Table;
pub use worker::Worker;

/// A write to this table requests a rebuild of the search indexes. The log delivers it to every node,
/// including nodes that are currently down.
pub const SEARCH_REBUILD_TABLE: &str = "search/rebuild";

/// Returns 128 cryptographically secure random bits in hex, for IDs and secrets.
#[must_use]
pub fn random_hex() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// A started service: the consumers and the call handler that its node must run.
#[derive(Default)]
pub struct Service {
    pub consumers: Consumers,
    pub handler: Option<Arc<dyn Handler>>,
}

impl Service {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a consumer. See [`Consumers::with`].
    #[must_use]
    pub fn consumer<C: Consumer + 'static>(
        self,
        make: impl Fn() -> C + Send + Sync + 'static,
    ) -> Self {
        Self { consumers: self.consumers.with(make), ..self }
    }

    #[must_use]
    pub fn handler(self, handler: impl Handler) -> Self {
        Self { handler: Some(Arc::new(handler)), ..self }
    }
}

/// An error in a service's configuration. The message explains how to fix it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);

/// The configuration needs a cargo feature, named here, that this binary was built without.
#[derive(Debug, thiserror::Error)]
#[error(
    "this binary was built without the `{0}` feature; rebuild it with: cargo build --release --features {0}"
)]
pub struct MissingFeature(pub &'static str);
