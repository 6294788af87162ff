//! The topology of a mesh: its regions, residency zones and tenants, and the placement of shards.
//!
//! A [`World`] is read from a TOML file and validated as a whole, so its users can rely on
//! it. Given the live cores, [`placement`] computes which core serves a shard and which may
//! take it over. Edges and cores reach the same result without coordination. The logic is
//! pure: it uses no clock and no sockets, and depends only on its input.
//!
//! | Module | Contents |
//! |---|---|
//! | [`file`](mod@file) | the format of a world file and its validation |
//! | [`addresses`] | the network address of each node (`nodes.toml`) |
//! | [`world`] | regions, zones, tenants and links, with lookups, delays and residency checks |
//! | [`World::new_group_id`] and related | the ID and shard of a new conversation |
//! | [`founding`] | the settings that cannot change once a mesh stores data |
//! | [`placement`] | the core that serves each shard, given the live cores |
//! | [`following`] | the home that serves the recent senders of a conversation best |
//! | [`region_change`] | the steps that add or remove a region |
//!
//! Placement only *proposes* an owner. Nodes with different views may propose different ones. The
//! conditional claim in the store decides, and the losing node accepts the result.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod addresses;
pub mod file;
pub mod following;
pub mod founding;
pub mod placement;
pub mod region_change;
pub mod world;

pub use addresses::{Address, Addresses, HostPort};
pub use founding::{Founding, FoundingMismatch, MeshId};
pub use placement::LiveNodes;
pub use world::{
    Fence, IdentityProvider, Jwks, Link, Region, RegionState, ServeDecision, Tenant, Transit,
    World, Zone,
};
