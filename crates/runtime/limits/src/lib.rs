//! Building blocks for bounding load and sharing it fairly. They never read a clock:
//! callers pass in the time and decide how to reject.
//!
//! | item | purpose |
//! |---|---|
//! | [`Pool`] | shares slots or bytes between tenants and their users |
//! | [`FairSemaphore`] | limits concurrent short work, and serves waiting tenants and users in turn |
//! | [`KeyedSemaphore`] | limits concurrent use per key |
//! | [`Pacer`] | spreads the bytes or requests of each key over time |
//! | [`TokenBucket`] | limits a rate when the cost is charged after the work |
//! | [`ExpiringMap`] | bounded per-key state that is swept periodically |
//! | [`TenantMap`] | the same, with a share per tenant |
//! | [`WeightedLru`] | a cache that is bounded by the total size of its entries |
//! | [`fair_queue`] | deficit round robin over tenants and their users |
//! | [`overload`] | selects the kinds of work to shed from the measured queueing delay |
//!
//! For other request rates, use the token buckets of the `governor` crate. For a cache that is
//! bounded only by its number of entries, use `lru::LruCache::sparse`, which does not preallocate.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod expiring_map;
pub mod fair_queue;
mod fair_semaphore;
pub mod overload;
mod pacer;
mod pool;
mod semaphore;
mod tenant_map;
mod token_bucket;
mod weighted_lru;

pub use expiring_map::ExpiringMap;
pub use fair_semaphore::{FairPermit, FairSemaphore};
pub use pacer::Pacer;
pub use pool::{Capacity, Exhausted, Pool, PoolPermit, Usage, leaves_room};
pub use semaphore::{KeyedSemaphore, Permit};
pub use tenant_map::TenantMap;
pub use token_bucket::TokenBucket;
pub use weighted_lru::WeightedLru;
