//! One module for each parser of untrusted input.

use crate::Target;

/// Defines the module's `TARGET` from its seed inputs and the check to run on each input.
macro_rules! fuzz {
    ($seeds:expr, |$input:ident| $check:expr) => {
        pub(super) const TARGET: crate::Target = crate::Target {
            path: module_path!(),
            seeds: || crate::to_bytes($seeds),
            check: |$input: &[u8]| $check,
        };
    };
}

mod certificates;
mod client_frames;
mod configs;
mod gossip;
mod http_bodies;
mod http_heads;
mod ids;
mod irc_logs;
mod journals;
mod key_sets;
mod log_frames;
mod mesh_frames;
mod mesh_openings;
mod mesh_streams;
mod mls_messages;
mod mqtt_packets;
mod proxy_headers;
mod revocations;
mod rows;
pub(crate) mod scenarios;
mod server_frames;
mod tickets;
mod tokens;
mod websockets;
mod worlds;

/// Every fuzz target.
pub const TARGETS: &[Target] = &[
    certificates::TARGET,
    client_frames::TARGET,
    configs::TARGET,
    gossip::TARGET,
    http_bodies::TARGET,
    http_heads::TARGET,
    ids::TARGET,
    irc_logs::TARGET,
    journals::TARGET,
    key_sets::TARGET,
    log_frames::TARGET,
    mesh_frames::TARGET,
    mesh_openings::TARGET,
    mesh_streams::TARGET,
    mls_messages::TARGET,
    mqtt_packets::TARGET,
    proxy_headers::TARGET,
    revocations::TARGET,
    rows::TARGET,
    scenarios::TARGET,
    server_frames::TARGET,
    tickets::TARGET,
    tokens::TARGET,
    websockets::TARGET,
    worlds::TARGET,
];
