//! Tests a node with production behavior against impersonating peers and malformed streams.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, ReadError, TokioRuntime, VarInt};
use tokio::time::timeout;
use wire::NodeId;
use wire::codec::Unknown;
use wire::offers::Offers;
use wire::stream::{Hello, Notice, Purpose, StreamHeader, WorldDigests};

use crate::ca::{Identity, MeshCa};
use crate::channel::Channel;
use crate::dial::DialError;
use crate::error::{RecvError, SendError};
use crate::node::Mesh;
use crate::options::{MeshOptions, Timings};
use crate::packet_filter::PacketFilter;
use crate::socket::{self, Mute};
use crate::tls::{SERVER_NAME, Tls};
use crate::{codes, handshake, transport};

pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) fn node(name: &str) -> NodeId {
    name.parse().unwrap()
}

fn open(purpose: Purpose) -> StreamHeader {
    StreamHeader::Open { purpose, reserved: Vec::new() }
}

pub(crate) fn options(ca: &MeshCa, name: &str) -> MeshOptions {
    let identity = ca.issue(&node(name)).unwrap();
    MeshOptions::new(node(name), identity, "127.0.0.1:0".parse().unwrap(), Arc::new(net::OsNet))
}

fn start(ca: &MeshCa, name: &str) -> Mesh {
    Mesh::start(options(ca, name)).unwrap()
}

/// A hand-driven peer that has a valid certificate and can send anything.
pub(crate) struct Rogue {
    name: NodeId,
    pub(crate) endpoint: Endpoint,
    pub(crate) connection: Connection,
}

impl Rogue {
    pub(crate) async fn connect(
        ca: &MeshCa,
        name: &str,
        to: &Mesh,
    ) -> Result<Self, ConnectionError> {
        Self::connect_with(ca.issue(&node(name)).unwrap(), name, to).await
    }

    pub(crate) async fn connect_with(
        identity: Identity,
        name: &str,
        to: &Mesh,
    ) -> Result<Self, ConnectionError> {
        let tls = Tls::new(&node(name), identity).unwrap();
        let udp = net::Net::udp(&net::OsNet, "127.0.0.1:0".parse().unwrap()).unwrap();
        let socket = socket::wrap(udp, Mute::default(), PacketFilter::new(|_| true)).unwrap();
        let config = transport::endpoint(&[1; 32], 1, 1);
        let endpoint =
            Endpoint::new_with_abstract_socket(config, None, socket, Arc::new(TokioRuntime))
                .unwrap();
        let mut config = ClientConfig::new(Arc::new(tls.quic_client(to.node()).unwrap()));
        config.transport_config(transport::transport(&Timings::default()));
        let connection =
            endpoint.connect_with(config, to.local_addr(), SERVER_NAME).unwrap().await?;
        Ok(Self { name: node(name), endpoint, connection })
    }

    /// Sends a hello that claims the given id. The caller must keep the returned control stream
    /// open.
    pub(crate) async fn send_hello_as(&self, claimed: &NodeId) -> Channel {
        self.send_hello(self.hello(claimed)).await
    }

    pub(crate) fn hello(&self, claimed: &NodeId) -> Hello {
        Hello {
            node: claimed.clone(),
            offers: Offers::default(),
            draining: false,
            incarnation: 1,
            addr: self.endpoint.local_addr().unwrap(),
            connection: 1,
            lost: None,
            world: WorldDigests::default(),
        }
    }

    /// Sends the given hello.
    pub(crate) async fn send_hello(&self, hello: Hello) -> Channel {
        let (send, recv) = self.connection.open_bi().await.unwrap();
        let mut control = Channel::direct(node("r9/core/9"), send, recv, None);
        handshake::send_hello(&mut control, Some(&StreamHeader::Control), hello).await.unwrap();
        control
    }

    pub(crate) async fn handshake(ca: &MeshCa, name: &str, to: &Mesh) -> (Self, Channel) {
        let rogue = Self::connect(ca, name, to).await.unwrap();
        let mut control = rogue.send_hello_as(&rogue.name).await;
        let reply = timeout(DEADLINE, handshake::recv_frame(&mut control)).await.unwrap().unwrap();
        let Ok(Notice::Hello(hello)) = Notice::from_bytes(&reply) else { panic!("no hello") };
        assert_eq!(hello.node, *to.node());
        (rogue, control)
    }

    /// Opens a stream, writes `bytes`, and returns the error with which the stream ends.
    async fn send_raw(&self, bytes: &[u8]) -> ReadError {
        let (mut send, mut recv) = self.connection.open_bi().await.unwrap();
        send.write_all(bytes).await.unwrap();
        timeout(DEADLINE, recv.read_chunk(1, true)).await.unwrap().unwrap_err()
    }

    /// Opens a well-formed channel on the same connection.
    async fn open_channel(&self, mesh: &Mesh) -> (Channel, Channel) {
        let (send, recv) = self.connection.open_bi().await.unwrap();
        let mut channel = Channel::direct(mesh.node().clone(), send, recv, None);
        channel.halves().0.send(open(Purpose::Control).to_bytes()).await.unwrap();
        let (from, purpose, accepted) = timeout(DEADLINE, mesh.accept()).await.unwrap().unwrap();
        assert_eq!((from, purpose), (self.name.clone(), Purpose::Control));
        (channel, accepted)
    }
}

#[tokio::test]
async fn a_panicked_mesh_task_is_reported_by_name() {
    let mesh = start(&MeshCa::create().unwrap(), "r1/core/1");
    mesh.ctx().spawn("unlucky", async { panic!("as planned") });
    while mesh.panicked().is_empty() {
        tokio::task::yield_now().await;
    }
    assert_eq!(mesh.panicked(), ["unlucky"]);
}

#[tokio::test]
async fn an_id_that_differs_from_the_certificate_closes_the_connection_with_a_reason() {
    let ca = MeshCa::create().unwrap();
    let mesh = start(&ca, "r1/core/1");
    for claimed in ["r2/core/7", "r1/edge/7", "r1/core/8"] {
        let rogue = Rogue::connect(&ca, "r1/core/7", &mesh).await.unwrap();
        let _control = rogue.send_hello_as(&node(claimed)).await;
        match timeout(DEADLINE, rogue.connection.closed()).await.unwrap() {
            ConnectionError::ApplicationClosed(close) => {
                let reason = String::from_utf8_lossy(&close.reason).into_owned();
                assert_eq!(close.error_code, codes::ID_MISMATCH);
                assert!(reason.contains(claimed) && reason.contains("r1/core/7"), "{reason}");
            }
            other => panic!("{other}"),
        }
    }
    assert!(mesh.links().is_empty() && mesh.membership().borrow().nodes.len() == 1);
}

#[tokio::test]
async fn a_certificate_from_another_authority_is_rejected_on_both_sides() {
    let (trusted, foreign) = (MeshCa::create().unwrap(), MeshCa::create().unwrap());
    let mesh = start(&trusted, "r1/core/1");
    // The dialer rejects the acceptor.
    assert!(matches!(
        Rogue::connect(&foreign, "r2/core/1", &mesh).await,
        Err(ConnectionError::TransportError(_))
    ));
    // The acceptor rejects the dialer, even though the dialer trusts the acceptor.
    let both = MixedIdentity { issued_by: &foreign, trusts: &trusted };
    let closed = both.dial(&mesh).await;
    assert!(matches!(closed, ConnectionError::ConnectionClosed(_)), "{closed}");
    assert!(mesh.links().is_empty());
}

/// An identity that is issued by one authority but trusts another.
struct MixedIdentity<'a> {
    issued_by: &'a MeshCa,
    trusts: &'a MeshCa,
}

impl MixedIdentity<'_> {
    async fn dial(&self, to: &Mesh) -> ConnectionError {
        let me = node("r2/core/1");
        let mut identity = self.issued_by.issue(&me).unwrap();
        identity.authorities = self.trusts.issue(&me).unwrap().authorities;
        let tls = Tls::new(&me, identity).unwrap();
        let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        let config = ClientConfig::new(Arc::new(tls.quic_client(to.node()).unwrap()));
        match endpoint.connect_with(config, to.local_addr(), SERVER_NAME).unwrap().await {
            // The client completes its half of the handshake before the server has verified its
            // certificate.
            Ok(connection) => timeout(DEADLINE, connection.closed()).await.unwrap(),
            Err(error) => error,
        }
    }
}

#[tokio::test]
async fn a_different_node_at_the_dialed_address_gets_no_link() {
    let ca = MeshCa::create().unwrap();
    let (mesh, other) = (start(&ca, "r1/core/1"), start(&ca, "r1/core/5"));
    mesh.add_peer(&node("r1/core/6"), other.local_addr());
    let mut links = mesh.membership();
    let error = mesh.open(&node("r1/core/6"), Purpose::Control).await.unwrap_err();
    assert!(error.to_string().contains("r1/core/5"), "{error}");
    assert!(!links.borrow_and_update().is_alive(&node("r1/core/6")));
}

#[tokio::test]
async fn a_node_does_not_start_with_the_certificate_of_another_node() {
    let ca = MeshCa::create().unwrap();
    let identity = ca.issue(&node("r1/core/2")).unwrap();
    let options = MeshOptions::new(
        node("r1/core/1"),
        identity,
        "127.0.0.1:0".parse().unwrap(),
        Arc::new(net::OsNet),
    );
    let error = Mesh::start(options).unwrap_err().to_string();
    assert!(error.contains("r1/core/1") && error.contains("r1/core/2"), "{error}");
}

#[tokio::test]
async fn garbage_on_a_stream_resets_that_stream_and_no_other() {
    let ca = MeshCa::create().unwrap();
    let mesh = start(&ca, "r1/core/1");
    let (rogue, _control) = Rogue::handshake(&ca, "r2/core/7", &mesh).await;
    let (honest, accepted) = rogue.open_channel(&mesh).await;
    let framed = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat();
    for (bytes, code) in [
        (vec![0xff; 64], codes::MALFORMED),
        (framed(&[0, 2, 0, 0xff, 0xff]), codes::MALFORMED),
        (framed(&[]), codes::MALFORMED),
        (framed(&[99, 1, 2, 3]), codes::UNSUPPORTED),
        (framed(&open(Purpose::Unknown(Unknown::new(99, vec![1]))).to_bytes()), codes::PURPOSE),
        (framed(&StreamHeader::Control.to_bytes()), codes::PROTOCOL),
        (framed(&StreamHeader::Relay(node("r3/core/1")).to_bytes()), codes::NO_ROUTE),
        (framed(&StreamHeader::Relay(node("r2/core/7")).to_bytes()), codes::NO_ROUTE),
    ] {
        assert_eq!(rogue.send_raw(&bytes).await, ReadError::Reset(code), "{bytes:?}");
    }
    // A stream marked as relayed is closed if it does not contain TLS.
    let relayed =
        [framed(&StreamHeader::Relayed(node("r3/core/1")).to_bytes()), vec![0x55; 500]].concat();
    let ended = timeout(DEADLINE, async {
        let (mut send, mut recv) = rogue.connection.open_bi().await.unwrap();
        send.write_all(&relayed).await.unwrap();
        while let Ok(Some(_)) = recv.read_chunk(1000, true).await {}
    });
    ended.await.expect("the malformed relayed stream is closed");

    let (mut to, mut from) = (honest.split().0, accepted.split().1);
    to.send(Bytes::from_static(b"unharmed")).await.unwrap();
    assert_eq!(
        timeout(DEADLINE, from.recv()).await.unwrap().unwrap().as_deref(),
        Some(&b"unharmed"[..])
    );
}

#[tokio::test]
async fn an_oversized_frame_stops_only_its_channel_and_both_ends_get_an_error() {
    let ca = MeshCa::create().unwrap();
    let mesh = start(&ca, "r1/core/1");
    let (rogue, _control) = Rogue::handshake(&ca, "r2/core/7", &mesh).await;
    let (channel, accepted) = rogue.open_channel(&mesh).await;
    let mut raw = channel.into_raw().unwrap();
    raw.send.write_all(&[0x7f, 0xff, 0xff, 0xff, 1, 2, 3]).await.unwrap();
    let (_sender, mut receiver) = accepted.split();
    let error = timeout(DEADLINE, receiver.recv()).await.unwrap().unwrap_err();
    assert_eq!(error, RecvError::TooLarge(0x7fff_ffff));
    assert_eq!(
        timeout(DEADLINE, raw.send.stopped()).await.unwrap().unwrap(),
        Some(codes::MALFORMED)
    );
    // A truncated frame is distinguished from a clean end of the stream.
    let (channel, accepted) = rogue.open_channel(&mesh).await;
    let mut raw = channel.into_raw().unwrap();
    raw.send.write_all(&[0, 0, 0, 9, 1, 2, 3]).await.unwrap();
    raw.send.finish().unwrap();
    assert_eq!(
        timeout(DEADLINE, accepted.split().1.recv()).await.unwrap().unwrap_err(),
        RecvError::Truncated
    );
    // Sending on a stopped channel returns an error.
    let (channel, accepted) = rogue.open_channel(&mesh).await;
    channel.refuse(VarInt::from_u32(77));
    let mut sender = accepted.split().0;
    let send_error = async {
        loop {
            if let Err(error) = sender.send(Bytes::from_static(b"x")).await {
                return error;
            }
            tokio::task::yield_now().await;
        }
    };
    let error = timeout(DEADLINE, send_error).await.unwrap();
    assert!(matches!(&error, SendError::Broken(reason) if reason.contains("77")), "{error}");
}

#[tokio::test]
async fn gossip_that_impersonates_another_node_is_dropped() {
    let ca = MeshCa::create().unwrap();
    let mesh = start(&ca, "r1/core/1");
    let (rogue, _control) = Rogue::handshake(&ca, "r2/core/7", &mesh).await;
    let announce = |claimed: &str| {
        let member = |name: &str| {
            (node(name), rogue.endpoint.local_addr().unwrap(), 1u64, 0u32, false, 0u16)
        };
        // foca's header layout: source, source incarnation, destination, and message type
        // (announce).
        let header =
            postcard::to_stdvec(&(member(claimed), 0u16, member("r1/core/1"), 6u32)).unwrap();
        let header: foca::Header<crate::gossip::Member> = postcard::from_bytes(&header).unwrap();
        assert_eq!(header.message, foca::Message::Announce);
        Bytes::from([&b"w"[..], &postcard::to_stdvec(&header).unwrap()].concat())
    };
    rogue.connection.send_datagram(announce("r3/core/1")).unwrap();
    rogue.connection.send_datagram(Bytes::from_static(b"w garbage")).unwrap();
    rogue.connection.send_datagram(Bytes::from_static(b"?")).unwrap();
    rogue.connection.send_datagram(announce("r2/core/7")).unwrap();
    let mut membership = mesh.membership();
    let own = membership.wait_for(|now| now.is_alive(&node("r2/core/7")));
    timeout(DEADLINE, own).await.unwrap().unwrap();
    assert!(!mesh.membership().borrow().is_alive(&node("r3/core/1")));
}

#[tokio::test]
async fn a_node_of_an_older_format_is_refused_with_the_reason() {
    let ca = MeshCa::create().unwrap();
    let mesh = start(&ca, "r1/core/1");
    let rogue = Rogue::connect(&ca, "r1/edge/1", &mesh).await.unwrap();
    let tls = Tls::new(&rogue.name, ca.issue(&rogue.name).unwrap()).unwrap();
    let older = tls.client(mesh.node(), b"hearth-mesh/1").unwrap();
    let config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(older).unwrap()));
    let connecting = rogue.endpoint.connect_with(config, mesh.local_addr(), SERVER_NAME).unwrap();
    let error = DialError::from(timeout(DEADLINE, connecting).await.unwrap().unwrap_err());
    assert!(matches!(error, DialError::OtherRelease) && error.is_refusal(), "{error}");
}
