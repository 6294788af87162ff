//! Stream headers, and the notices on a link's control stream.
//!
//! An unrecognized header or purpose rejects only its stream, not the link. An unrecognized notice
//! is ignored.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::frame;
use crate::codec::{
    CodecError, Head, Numbered, Reader, Unknown, kinds, numbered, pack, pack_record,
};
use crate::ids::{NodeId, RegionId, ShardId, ZoneId};
use crate::offers::Offers;

/// Maximum size of a header or notice.
pub const HEADER_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of links in one report.
pub const REPORTED_LINKS_MAX: usize = 1024;

/// The first frame of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamHeader {
    /// The control stream: the first stream of a link, opened by the dialing node.
    Control,
    /// A channel for a component that uses the mesh.
    Open {
        /// The purpose of a channel.
        purpose: Purpose,
        /// Always empty. A field cannot be removed from the encoding.
        reserved: Vec<u16>,
    },
    /// Requests that the receiver forward the rest of this stream to the given node over its own
    /// link.
    Relay(NodeId),
    /// The rest of this stream is forwarded from the given node, which authenticates itself.
    Relayed(NodeId),
    /// Names both ends of a new TLS session, and is followed by another header. Sent only if either
    /// end has a wildcard certificate.
    Between {
        /// The sender, which must match its certificate.
        origin: NodeId,
        /// The node that the sender means to reach.
        target: NodeId,
    },
    /// Takes the place of `Control` on a diagnostic connection, which never becomes a link.
    Probe {
        /// Whether the receiver should also open such a connection to the sender's node.
        dial_back: bool,
    },
    /// A header from a newer node.
    Unknown(Unknown),
}

/// The purpose of a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Commands, queries and the feed of one shard.
    Shard(ShardId),
    /// Requests between two nodes that are not tied to a conversation.
    Control,
    /// Presence updates between two edges.
    Presence,
    /// From an edge to a core: local reads of conversations that are served in another region.
    Replica,
    /// One owner's feed for a shard. An edge opens it to the feed relay, a core in its region,
    /// which opens it to the owner. It carries only [watches](super::ToOwner::Watch).
    Feed {
        /// The shard.
        shard: ShardId,
        /// The owner that the edge is connected to.
        owner: NodeId,
    },
    /// One JSON request and response about a node's status, for the console.
    Report,
    /// One call to a service.
    Service,
    /// From the owner or claimant of a multi-region shard to its voter in another region.
    Votes {
        /// The shard.
        shard: ShardId,
        /// The regions whose votes count in this term.
        voters: Vec<RegionId>,
    },
    /// From an edge to a shard's voter in its region: [`CommitFrame`](super::CommitFrame)s.
    Commits(ShardId),
    /// A purpose from a newer node. The mesh rejects the channel.
    Unknown(Unknown),
}

/// A frame on the control stream, in either direction. The first is always `Hello`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The sender's identity and capabilities.
    Hello(Hello),
    /// The sender's healthy links: each peer and its measured round-trip time in microseconds,
    /// which includes a penalty if the link has heavy loss.
    Links(Vec<(NodeId, u32)>),
    /// Digests of the sender's current world file.
    World(WorldDigests),
    /// The sender's wall clock, in Unix milliseconds.
    Clock(u64),
    /// The counts from which both ends measure the link's packet loss.
    Datagrams {
        /// The number of datagrams that the sender has sent, counted from an arbitrary start.
        sent: u64,
        /// The share of the receiver's recent datagrams that were lost, in parts per million.
        lost_ppm: u32,
    },
    /// A notice from a newer node.
    Unknown(Unknown),
}

/// Digests of the world file that a node runs with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct WorldDigests {
    /// Digest of the whole world. A mismatch is only reported, because a new world is rolled out
    /// one node at a time.
    pub digest: u64,
    /// Digest of each zone's founding values, which must be the same on all nodes.
    pub founding: Vec<(ZoneId, u64)>,
    /// The mesh ID in the node's store, which must be the same on all nodes. Edges have none.
    pub mesh_id: Option<u64>,
}

crate::record!(WorldDigests);

/// A node's introduction on a new link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Hello {
    /// The node's id, which must match its certificate.
    pub node: NodeId,
    /// The services that the node runs.
    pub offers: Offers,
    /// Whether the node is draining.
    pub draining: bool,
    /// Increases each time the node starts.
    pub incarnation: u64,
    /// The address at which the node accepts connections.
    pub addr: SocketAddr,
    /// The dialing node's id for this connection. The accepting node echoes it.
    pub connection: u64,
    /// The most recent connection to the receiver that the sender knows was lost.
    pub lost: Option<u64>,
    /// Digests of the node's world file.
    pub world: WorldDigests,
}

crate::record!(Hello);
frame!(StreamHeader);
frame!(Notice);
numbered!(Purpose);

kinds! {
    StreamHeader:
    1 => Control,
    2 => Open { purpose, reserved },
    3 => Relay(target),
    4 => Relayed(origin),
    5 => Between { origin, target },
    6 => Probe { dial_back },
}

kinds! {
    Purpose:
    1 => Shard(shard),
    2 => Control,
    140 => Presence,
    150 => Replica,
    180 => Feed { shard, owner },
    190 => Report,
    200 => Service,
    240 => Votes { shard, voters },
    241 => Commits(shard),
}

impl Numbered for Notice {
    fn pack(&self, out: &mut Vec<u8>) -> Head {
        match self {
            Self::Hello(hello) => pack_record(1, hello, out),
            Self::Links(links) => pack(2, links, out),
            Self::World(world) => pack_record(3, world, out),
            Self::Clock(unix_ms) => pack(4, unix_ms, out),
            Self::Datagrams { sent, lost_ppm } => pack(5, &(sent, lost_ppm), out),
            Self::Unknown(unknown) => unknown.pack(out),
        }
    }

    fn unpack(kind: u16, fields: &mut Reader<'_>) -> Result<Option<Self>, CodecError> {
        Ok(Some(match kind {
            1 => Self::Hello(fields.record()?),
            2 => {
                let links: Vec<(NodeId, u32)> = fields.fields()?;
                if links.len() > REPORTED_LINKS_MAX {
                    let reason = format!("too many links in one report: {}", links.len());
                    return Err(CodecError::Fields(reason));
                }
                Self::Links(links)
            }
            3 => Self::World(fields.record()?),
            4 => Self::Clock(fields.fields()?),
            5 => {
                let (sent, lost_ppm) = fields.fields()?;
                Self::Datagrams { sent, lost_ppm }
            }
            _ => return Ok(None),
        }))
    }

    fn unknown(unknown: Unknown) -> Self {
        Self::Unknown(unknown)
    }
}
