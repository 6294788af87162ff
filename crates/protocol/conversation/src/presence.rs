//! Presence tracking and fan-out (docs/internals/design-rules.md). Presence flows from a user's
//! sessions through the regions' presence hubs to the watchers.
//!
//! | module | responsibility |
//! |---|---|
//! | [`devices`] | the presence that an edge reports for a user, based on their sessions at that edge |
//! | [`hub`] | a user's presence in a region, and which edges are notified of a change |
//! | [`subscription`] | a node's subscriptions at a hub, which are resent after each reconnect |
//!
//! A user's presence is the maximum over their devices, in the order defined by [`Presence`]. This
//! applies at an edge, within a region and across regions. Time is passed in as milliseconds.

#![allow(missing_docs, reason = "used only by `edge` and the tests")]

pub mod devices;
pub mod ended;
pub mod hub;
pub mod subscription;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub use devices::Devices;
pub use hub::Hub;
pub use subscription::Subscription;
pub use wire::presence::{Presence, Privacy, TenantUser};

/// Users are hashed to this many slots, and a region's edges divide the slots among them.
pub const SLOTS: usize = 4_096;

/// Returns a user's slot. All nodes must agree on it, so it must never change.
#[must_use]
pub fn slot_of((tenant, user): &TenantUser) -> usize {
    let seed = xxh3_64(tenant.as_str().as_bytes());
    (xxh3_64_with_seed(user.as_str().as_bytes(), seed) % SLOTS as u64) as usize
}
