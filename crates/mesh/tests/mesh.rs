//! Tests mesh nodes over real QUIC on the loopback interface: channels, link failures, membership
//! and relaying.

#![allow(clippy::unwrap_used)]

#[path = "mesh/channels.rs"]
mod channels;
#[path = "mesh/edge_pool.rs"]
mod edge_pool;
#[path = "mesh/links.rs"]
mod links;
#[path = "mesh/loopback.rs"]
mod loopback;
#[path = "mesh/membership.rs"]
mod membership;
#[path = "mesh/probe.rs"]
mod probe;
#[path = "mesh/relay.rs"]
mod relay;
#[path = "mesh/support.rs"]
mod support;
