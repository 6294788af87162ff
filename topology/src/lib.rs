//! The world: which regions there are, what may rest where, and who serves what.
//!
//! A [`World`] is read from a TOML file and checked as a whole, so everyone who holds one may trust
//! it. From it and the set of live cores, [`placement`] says which core serves a shard and who may
//! take it over; edges and cores compute the same answer without asking each other. All of it is
//! pure: no clock, no sockets, no files but the text that is passed in.
//!
//! | module | what it answers |
//! |---|---|
//! | [`file`](mod@file) | what a world file may say, and what is wrong with this one |
//! | [`addresses`] | the network address of each node (`nodes.toml`) |
//! | [`world`] | regions, zones, tenants, links: lookups, delays, where an edge may serve |
//! | [`World::new_group_id`] and related | the ID and shard of a new conversation |
//! | [`placement`] | which core of which region serves a shard, given who is alive |
//!
//! Placement only *proposes*. Two nodes with different views may propose differently; the
//! conditional claim in the store decides, and the loser follows.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod addresses;
pub mod file;
pub mod placement;
pub mod world;

pub use addresses::{Address, Addresses, HostPort};
pub use placement::LiveNodes;
pub use world::{
    Fence, IdentityProvider, Jwks, Link, Region, ServeDecision, Tenant, Transit, World, Zone,
};
