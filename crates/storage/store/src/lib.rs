//! The durable log and its projections: the contract, its conformance suite and two
//! implementations. The third, for ScyllaDB and Cassandra, is the `store-cql` crate.
//!
//! `core-region` appends a frame to the store before it acknowledges anything, and projects the
//! frame afterwards. Edges never depend on this crate.
//!
//! | module | contents |
//! |---|---|
//! | [`contract`] | the [`Store`] trait and the guarantees of every implementation |
//! | [`votes`] | the operations by which a region votes, built on the contract |
//! | [`shipping`] | makes trimming and purges wait for the running backup |
//! | [`layer`] | store middleware, for encryption, tests and the simulator |
//! | [`encrypted()`] | the layer that encrypts frames and row values at rest |
//! | [`metered()`] | counts and times every operation |
//! | [`conformance`] | the test suite that every store passes |
//! | [`embedded`] | single machine: one fjall database per region, with verification and repair |
//! | [`simulated`] | in memory and on virtual time, for the checker and the simulator |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod conformance;
#[warn(missing_docs)]
pub mod contract;
pub mod embedded;
pub mod layer;
pub mod restore;
pub mod shipping;
pub mod simulated;
pub mod votes;

mod cell;
mod encrypted;
mod hashed_keys;
mod metered;
mod mutants;
mod purge;
mod quorum;
mod row_keys;
mod rows;
mod trimmed;

// A dependency only so that the manifest can pin it: `embedded` parses its files.
use lsm_tree as _;

pub use contract::{Bulk, ExportPage, ExportedRow, Purge, PurgeOutcome, SettledLog, ShardGroup};
pub use contract::{
    ConversationRef, CoreKey, Followers, Heads, InboxLine, Leases, Log, Mark, Marks, Projections,
    ReactionKey, ReactorPage, ScanPage, Store, StoreError, WriteKind,
};
pub use encrypted::{decrypt_frames, encrypted};
pub use hashed_keys::recover_key;
pub use layer::{Layer, Layered, Operation};
pub use metered::metered;
