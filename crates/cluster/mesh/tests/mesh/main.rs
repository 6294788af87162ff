//! Tests mesh nodes over real QUIC on the loopback interface: channels, link failures, membership
//! and relaying.

#![allow(clippy::unwrap_used)]

mod channels;
mod edge_pool;
mod idle;
mod links;
mod loopback;
mod loss;
mod membership;
mod probe;
mod relay;
mod support;
