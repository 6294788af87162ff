//! Who is there, and who is told (DESIGN 3.5). From the sessions of a user, over the presence hubs
//! of the regions, to those who watch them.
//!
//! | module | what it decides |
//! |---|---|
//! | [`devices`] | what an edge tells of a user, by their sessions there |
//! | [`hub`] | what a region knows of a user, and which edges hear of a change |
//! | [`subscription`] | what is asked of a hub, again after each break |
//!
//! A user is as present as the most present of their devices: [`Presence`] has that order, at the
//! edge, in the region and between regions. Time is passed in, in milliseconds.

#![allow(missing_docs, reason = "only `edge` and the tests read this")]

pub mod devices;
pub mod ended;
pub mod hub;
pub mod subscription;

pub use devices::Devices;
pub use hub::Hub;
pub use subscription::Subscription;
pub use wire::presence::{Presence, Privacy, TenantUser};
