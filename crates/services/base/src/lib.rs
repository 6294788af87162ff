//! What every service stands on. A service takes messages out of the log into the world: push, search,
//! media, hooks, moderation. It runs in a core or in a worker, and never delays a commit.
//!
//! | module | what |
//! |---|---|
//! | [`site`] | the node around a service: the world, the store, the owners of conversations |
//! | [`table`] | its durable state, in the shard log of the tenant's zone |
//! | [`cache`] | what it remembers of that for a moment |
//! | [`journal`] | a list that outgrows one table |
//! | [`audit`] | the journal of who did what |
//! | [`suspensions`] | the users whom no edge admits |
//! | [`call`] | the requests that edges pass on to it |
//! | [`server`] | accepts these, within the zone rule and fair bounds |
//! | [`egress`] | its only way out over HTTP |
//! | `worker` | runs its consumers outside the cores, shard by shard under a lease |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod audit;
pub mod cache;
pub mod call;
pub mod egress;
pub mod journal;
mod owners;
pub mod server;
pub mod site;
pub mod suspensions;
pub mod table;
mod worker;

use std::sync::Arc;

pub use cache::Cache;
pub use call::{Call, Handler, Reply};
pub use consumer::{Consumer, ConsumerContext, ConsumerError, Consumers, Done, Followed, follow};
pub use egress::{Chosen, Egress, EgressError, retry_after};
pub use shard_client::calls::{Body, CHUNK_BYTES, body};
pub use site::{Site, SiteOptions};
pub use table::Table;
pub use worker::Worker;

/// A started service, for its node to run.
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

    /// See [`Consumers::with`].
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

/// What is wrong with a service's configuration, and the cure.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);

/// The configuration needs a cargo feature, named here, that this binary was built without.
#[derive(Debug, thiserror::Error)]
#[error(
    "this binary was built without the `{0}` feature; rebuild it with: cargo build --release --features {0}"
)]
pub struct MissingFeature(pub &'static str);
