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

pub use devices::Devices;
pub use hub::Hub;
pub use subscription::Subscription;
pub use wire::presence::{Presence, Privacy, TenantUser};
