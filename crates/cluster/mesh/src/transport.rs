//! QUIC configuration for the mesh: bounded flow control windows, dead link detection, and
//! datagrams for gossip.

use std::sync::Arc;
use std::time::Duration;

use quinn::{
    AckFrequencyConfig, ConnectionId, ConnectionIdGenerator, EndpointConfig, IdleTimeout,
    MtuDiscoveryConfig, ServerConfig, TransportConfig, VarInt,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use ring::hmac;
use wire::NodeId;

use crate::congestion;
use crate::options::Timings;
use crate::proof::IdentityError;
use crate::tls::Tls;

/// Receive window of one channel, in bytes. At a round-trip time of 100 ms, 1 MiB allows about 80
/// Mbit/s per shard.
pub const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// Receive window across all channels of a link, in bytes.
pub const LINK_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// Maximum number of unacknowledged bytes sent on a link.
pub const LINK_SEND_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum number of channels that a peer may have open to this node. A further `open` waits until
/// it times out.
pub const CHANNELS_PER_LINK: u32 = 2048;
/// Maximum size of a gossip datagram, including its tag. Fits in QUIC's minimum packet size of
/// 1,200 bytes.
pub(crate) const DATAGRAM_BYTES: usize = 1100;
/// Size of the datagram buffers. When one is full, its oldest datagrams are dropped.
const DATAGRAM_BUFFER_BYTES: usize = 256 * 1024;
/// Maximum number of connections waiting to be accepted. Further connections are rejected.
const INCOMING_MAX: usize = 256;
/// Length of a connection id, in bytes.
const CID_BYTES: usize = 8;
/// Round-trip time assumed before the first measurement. A lost initial packet is retransmitted
/// after three times this value.
const INITIAL_RTT: Duration = Duration::from_millis(100);

/// Number of packets that a peer may leave unacknowledged for up to 25 ms. With QUIC's default of
/// one, a third of the packets on a link with small frames are acknowledgements. A higher number
/// would slow down a link whose congestion window has shrunk.
const UNACKNOWLEDGED_PACKETS: VarInt = VarInt::from_u32(3);

/// The accepting end of a link sends its keep-alives this much earlier. With equal intervals, both
/// ends of a short link would send one, although its acknowledgement serves the same purpose.
const KEEP_ALIVE_LEAD: Duration = Duration::from_millis(10);

/// Builds the transport configuration. A link uses the shorter of its two ends' idle timeouts.
pub(crate) fn transport(timings: &Timings) -> Arc<TransportConfig> {
    let mut config = TransportConfig::default();
    let idle = IdleTimeout::try_from(timings.link_idle).unwrap_or_else(|_| VarInt::MAX.into());
    let mut acks = AckFrequencyConfig::default();
    // As in RFC 9000, a gap is acknowledged at once.
    acks.ack_eliciting_threshold(UNACKNOWLEDGED_PACKETS).reordering_threshold(VarInt::from_u32(1));
    config
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(congestion::Factory))
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(timings.keep_alive))
        .initial_rtt(INITIAL_RTT)
        .max_concurrent_bidi_streams(VarInt::from_u32(CHANNELS_PER_LINK))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(LINK_WINDOW_BYTES))
        .send_window(LINK_SEND_BYTES)
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_BYTES))
        .datagram_send_buffer_size(DATAGRAM_BUFFER_BYTES)
        .mtu_discovery_config(Some(MtuDiscoveryConfig::default()));
    Arc::new(config)
}

/// Builds the endpoint configuration. The stateless reset key is stable across restarts, so that
/// peers of the previous incarnation are reset immediately. Randomness is seeded, so that
/// simulations are deterministic.
pub(crate) fn endpoint(secret: &[u8; 32], incarnation: u64, seed: u64) -> EndpointConfig {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let derive = |label: &[u8]| {
        let mut derived = [0; 32];
        derived.copy_from_slice(hmac::sign(&key, label).as_ref());
        derived
    };
    let reset = hmac::Key::new(hmac::HMAC_SHA256, &derive(b"stateless reset"));
    let start = [&b"start"[..], &incarnation.to_be_bytes(), &seed.to_be_bytes()].concat();
    let cids = derive(&[&start[..], b"connection ids"].concat());
    let mut config = EndpointConfig::new(Arc::new(reset));
    config.cid_generator(move || Box::new(Cids(StdRng::from_seed(cids))));
    config.rng_seed(Some(derive(&start)));
    config
}

/// Generates random connection ids. Unlike quinn's default generator, it treats every id as
/// potentially valid, so that a packet for the node's previous incarnation, whose ids are unknown,
/// triggers a stateless reset.
struct Cids(StdRng);

impl ConnectionIdGenerator for Cids {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&self.0.random::<[u8; CID_BYTES]>())
    }

    fn cid_len(&self) -> usize {
        CID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Derives the node's secret from its private key, for use when none is configured.
pub(crate) fn secret_of(node: &NodeId, tls: &Tls) -> [u8; 32] {
    let mut secret = [0; 32];
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"hearth mesh node secret");
    let mut input = hmac::Context::with_key(&key);
    input.update(tls.key_bytes());
    if tls.subject.name.is_none() {
        // Nodes that share a key must not reveal each other's reset tokens (RFC 9000, section 21.11).
        input.update(node.name.as_str().as_bytes());
    }
    secret.copy_from_slice(input.sign().as_ref());
    secret
}

/// Builds the server configuration.
pub(crate) fn server(tls: &Tls, timings: &Timings) -> Result<ServerConfig, IdentityError> {
    let mut config = ServerConfig::with_crypto(Arc::new(tls.quic_server()?));
    let keep_alive = timings.keep_alive.saturating_sub(KEEP_ALIVE_LEAD);
    let transport = transport(&Timings { keep_alive, ..timings.clone() });
    // Disable connection migration, since a running node never changes its address.
    config.transport_config(transport).max_incoming(INCOMING_MAX).migration(false);
    Ok(config)
}
