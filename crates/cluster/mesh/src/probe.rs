//! Tests whether two nodes can connect to each other, without disturbing their link.
//!
//! A link needs only one of the two directions, so it hides a firewall rule or an address that is
//! wrong in the other. A probe dials from a new socket with the node's certificate. The peer sends
//! its clock, probes the node in the same way, and sends the error text, which is empty on success.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::Net;
use quinn::{ClientConfig, Connection, Endpoint, EndpointConfig, TokioRuntime};
use tasks::clock;
use tokio::time::timeout;
use wire::NodeId;
use wire::stream::{Notice, StreamHeader};

use crate::ca::Identity;
use crate::channel::Channel;
use crate::context::NodeContext;
use crate::dial::DialError;
use crate::handshake::recv_frame;
use crate::packet_filter::PacketFilter;
use crate::proof::IdentityError;
use crate::socket::{self, Mute};
use crate::tls::{self, Tls};
use crate::wall_clock::signed_difference;
use crate::{review, wildcard};

/// Timeout for each direction.
const TIMEOUT: Duration = Duration::from_secs(3);
const NO_RESPONSE: &str = "no response";

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Probes peers on behalf of a node, which may be running in another process.
pub struct Prober {
    node: NodeId,
    tls: Arc<Tls>,
    net: Arc<dyn Net>,
    source: IpAddr,
}

/// The response of a peer that admitted the node.
#[derive(Debug)]
pub struct ProbeReport {
    /// The minimum offset of the peer's clock; positive if it is ahead.
    pub clock_ahead_ms: i64,
    /// The result of the peer's connection to the node.
    pub inbound: Result<(), String>,
}

/// A connection on which the peer has sent its clock.
struct Greeting {
    channel: Channel,
    clock_ahead_ms: i64,
}

impl Prober {
    /// # Errors
    /// Fails if the identity is unusable or does not belong to `node`.
    pub fn new(
        node: NodeId,
        identity: Identity,
        net: Arc<dyn Net>,
        source: IpAddr,
    ) -> Result<Self, IdentityError> {
        Ok(Self { tls: Arc::new(Tls::new(&node, identity)?), node, net, source })
    }

    /// Probes a peer within 6 s.
    ///
    /// # Errors
    /// Fails with the reason if the peer is unreachable or either side rejects the other.
    pub async fn probe(&self, peer: &NodeId, addr: SocketAddr) -> Result<ProbeReport, String> {
        let Greeting { mut channel, clock_ahead_ms } = self.greet(peer, addr, true).await?;
        let inbound = match timeout(TIMEOUT, recv_frame(&mut channel)).await {
            Ok(Ok(error)) if error.is_empty() => Ok(()),
            Ok(Ok(error)) => Err(String::from_utf8_lossy(&error).into_owned()),
            Ok(Err(_)) | Err(_) => Err(NO_RESPONSE.to_owned()),
        };
        Ok(ProbeReport { clock_ahead_ms, inbound })
    }

    async fn greet(
        &self,
        peer: &NodeId,
        addr: SocketAddr,
        dial_back: bool,
    ) -> Result<Greeting, String> {
        let exchange = async {
            let connection = self.connect(peer, addr).await.map_err(|error| error.to_string())?;
            if let Ok(greeting) = self.read_clock(&connection, peer, dial_back).await {
                return Ok(greeting);
            }
            Err(connection.closed().await.to_string())
        };
        timeout(TIMEOUT, Box::pin(exchange)).await.map_err(|_| NO_RESPONSE.to_owned())?
    }

    async fn connect(&self, peer: &NodeId, addr: SocketAddr) -> Result<Connection, Error> {
        let udp = self.net.udp(SocketAddr::new(self.source, 0))?;
        let socket = socket::wrap(udp, Mute::default(), PacketFilter::new(|_| true))?;
        let endpoint = Endpoint::new_with_abstract_socket(
            EndpointConfig::default(),
            None,
            socket,
            Arc::new(TokioRuntime),
        )?;
        let config = ClientConfig::new(Arc::new(self.tls.quic_client(peer)?));
        Ok(endpoint.connect_with(config, addr, tls::SERVER_NAME)?.await.map_err(DialError::from)?)
    }

    async fn read_clock(
        &self,
        connection: &Connection,
        peer: &NodeId,
        dial_back: bool,
    ) -> Result<Greeting, Error> {
        let (send, recv) = connection.open_bi().await?;
        let mut channel = Channel::direct(peer.clone(), send, recv, None);
        let chain = review::peer_chain(connection);
        wildcard::introduce((&self.node, &*self.tls), chain.as_deref(), &mut channel).await?;
        let sent_ms = clock::unix_ms();
        channel.send(StreamHeader::Probe { dial_back }.to_bytes()).await?;
        let Notice::Clock(peer_ms) = Notice::from_bytes(&recv_frame(&mut channel).await?)? else {
            return Err("unexpected response".into());
        };
        // The peer read its clock during the round trip, so a slow response is not a skew.
        let nearest_ms = peer_ms.clamp(sent_ms, clock::unix_ms().max(sent_ms));
        Ok(Greeting { channel, clock_ahead_ms: signed_difference(peer_ms, nearest_ms) })
    }
}

/// Responds to the probe of an admitted peer. It dials only the address that a link would use.
pub(crate) async fn respond(
    ctx: &NodeContext,
    peer: &NodeId,
    channel: &mut Channel,
    dial_back: bool,
) -> Result<(), Error> {
    channel.send(Notice::Clock(clock::unix_ms()).to_bytes()).await?;
    if !dial_back {
        return Ok(());
    }
    let source = ctx.endpoint.local_addr()?.ip();
    let prober = Prober { node: ctx.node.clone(), tls: ctx.tls(), net: ctx.net.clone(), source };
    let error = match ctx.peers.address(peer) {
        Some(addr) => prober.greet(peer, addr, false).await.err().map(|it| format!("{addr}: {it}")),
        None => Some("no address known".to_owned()),
    };
    Ok(channel.send(Bytes::from(error.unwrap_or_default())).await?)
}
