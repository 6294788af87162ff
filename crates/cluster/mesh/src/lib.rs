//! Node-to-node communication: mutual authentication, one QUIC link per pair of nodes, framed
//! channels on each link, gossip-based membership, and relaying through a third region when a link
//! is cut.
//!
//! # Link lifecycle
//! A node learns a peer's id and address (`peer_table`) from its configuration or through gossip.
//! One node dials (`dial`) and the other accepts (`accept`). Both present certificates (`tls`,
//! `proof`) and send a hello that must match the certificate (`handshake`). If both dialed, the
//! peer table keeps one of the two links. `link_driver` then serves the link: it accepts streams
//! (`streams`) and passes datagrams to `gossip`, while `link_health` detects silence. When the link
//! is lost, `dial` starts over. Autoscaled edges need not be listed (`edge_pool`), and can share a
//! certificate (`wildcard`).
//!
//! # Packet loss
//! Random loss does not shrink a link's window below a floor (`congestion`). A long link that has
//! seen loss sends each packet twice (`redundancy`). If the measured `loss` is heavy, channels move
//! to a relay (`reroute`).
//!
//! # Channel lifecycle
//! [`Mesh::open`] uses the direct link or a relay, depending on measured round-trip times and loss
//! (`routes`, `open`, `relay`). Through a relay, the two ends run end-to-end TLS. On the peer,
//! [`Mesh::accept`] yields the opener's id, the purpose, and a [`Channel`] of length-delimited
//! frames (`frames`), bounded by the transport's flow control. A channel from a node to itself has
//! the same framing and bounds but stays in memory (`loopback`).
//!
//! # Out of scope
//! This crate does not interpret frames, decide ownership (gossip only suspects failures), or
//! resend frames from a broken channel.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! # use hearth_mesh as mesh;
//! use std::sync::Arc;
//! let ca = mesh::MeshCa::create()?;
//! let (me, peer) = ("r1/edge/1".parse()?, "r2/core/1".parse()?);
//! let mut options = mesh::MeshOptions::new(me, ca.issue(&"r1/edge/1".parse()?)?,
//!     "0.0.0.0:0".parse()?, Arc::new(net::OsNet));
//! options.peers = vec![("r2/core/1".parse()?, "192.0.2.7:4433".parse()?)];
//! let node = mesh::Mesh::start(options)?;
//! let (mut sender, mut receiver) =
//!     node.open(&peer, wire::stream::Purpose::Control).await?.split();
//! sender.send("a frame".into()).await?;
//! let response = receiver.recv().await?;
//! # Ok(()) }
//! ```

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod accept;
mod admission;
mod ca;
mod channel;
mod clock_watch;
mod codes;
mod congestion;
mod context;
mod dial;
mod edge_pool;
mod error;
mod frames;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gossip;
mod gossip_handle;
mod handshake;
mod handshake_limiter;
#[cfg(test)]
mod hostile_peer_tests;
mod incarnation;
mod issuer;
#[cfg(test)]
mod liar_tests;
mod link;
mod link_driver;
mod link_health;
mod loopback;
mod loss;
mod membership;
mod mutants;
mod node;
mod open;
mod options;
mod packet_filter;
mod path;
mod peer_feedback;
mod peer_table;
mod probe;
mod proof;
mod raw_stream;
mod redundancy;
mod relay;
mod reroute;
mod review;
mod routes;
mod sampler;
mod silence_clock;
mod socket;
mod stream_header;
mod streams;
mod tls;
mod transport;
mod wall_clock;
mod wildcard;

pub use admission::{Admission, InvalidSerial};
pub use ca::{CaError, Identity, IssuedPem, MeshCa, serials_of_pem, subject_of_pem};
pub use channel::{Channel, FEED_BYTES_MAX, Receiver, Sender};
pub use edge_pool::EDGES_MAX;
pub use error::{OpenError, RecvError, SendError, StartError};
pub use issuer::NodeIssuer;
pub use membership::{Membership, NodeState};
pub use node::{LinkStatus, Mesh};
pub use options::{MeshOptions, PoolTimings, Timings};
pub use peer_table::NODES_MAX;
pub use probe::{ProbeReport, Prober};
pub use proof::IdentityError;
pub use transport::{CHANNELS_PER_LINK, LINK_SEND_BYTES, LINK_WINDOW_BYTES, STREAM_WINDOW_BYTES};
pub use wall_clock::WallClock;
