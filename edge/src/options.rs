//! Resource limits and timeouts of an edge.

use std::ops::RangeInclusive;
use std::time::Duration;

const COUNT: RangeInclusive<u32> = 1..=u32::MAX;
const MEMORY: RangeInclusive<u32> = 16 * 1024 * 1024..=u32::MAX;
const SECONDS: RangeInclusive<u32> = 1..=3_600;

config::section! {
    /// Resource limits and timeouts of an edge. The defaults assume a dedicated machine.
    #[derive(Clone, Debug)]
    pub struct Limits: Default {
        /// Maximum number of concurrent sessions. At the limit, a new session evicts one of the
        /// user who holds the most, or else is rejected with 503 `overloaded`.
        sessions: usize = default("200000") in COUNT,
        /// Maximum number of sessions between the upgrade and `hello`. The edge lowers this limit
        /// while it is overloaded. Further sessions are rejected with 503 `overloaded`.
        handshakes_max: usize = default("4096") in COUNT,
        /// Maximum number of concurrent HTTP connections, not counting sessions. At the limit, a
        /// new connection evicts the oldest unauthenticated one, or else the one that has been idle
        /// longest. Open requests may take 3/8 of the connections, and event streams and long polls
        /// half of them.
        http_connections: usize = default("8192") in COUNT,
        /// Maximum number of connections and sessions per IPv4 address or IPv6 /64. Further
        /// connections are closed. Increase it if many users share one address.
        connections_per_address: usize = default("2048") in COUNT,
        /// New unauthenticated connections per address per minute. Over the limit, ten connections
        /// per second receive 429 `rate_limited` and the rest are closed.
        unauthenticated_per_minute: usize = default("100") in COUNT,
        /// Whether the per-address limits apply to loopback connections. In `hearth up`, where all
        /// clients are local, the default is false.
        limit_loopback: bool = default("true"),
        /// Timeout for the TLS handshake and for the request head; the connection is then closed. A
        /// slow request gets one more second for each 200 bytes, but must never pause for longer
        /// than this.
        http_head_timeout as "http_head_timeout_s": Duration = default("10") in SECONDS => Duration::from_secs,
        /// Timeout for the request body, extended in the same way. The request is then rejected
        /// with 400 `bad_request`.
        http_read_timeout as "http_read_timeout_s": Duration = default("15") in SECONDS => Duration::from_secs,
        /// Closes the connection if the client reads nothing of a response for this long.
        http_write_timeout as "http_write_timeout_s": Duration = default("15") in SECONDS => Duration::from_secs,
        /// Closes the connection after this long without a request. Keep it above the idle timeout
        /// of any proxy in front of the edge.
        http_idle_timeout as "http_idle_timeout_s": Duration = default("75") in SECONDS => Duration::from_secs,
        /// Memory for the queued events of all sessions. One user can use 1/16 of the free part. On
        /// overflow, the users with the most queued events are marked `behind` first.
        outbox_memory_bytes: usize = default("268435456") in MEMORY,
        /// Memory for history pages that clients have not read yet. One user can use 1/16 of it.
        /// When it is full, further pages wait; HTTP requests fail with 503 `overloaded` after 5
        /// seconds.
        page_memory_bytes: usize = default("268435456") in MEMORY,
        /// Memory for the request bodies that are being received or processed. When it is full, the
        /// requests of the user who holds the most fail with 503 `overloaded`.
        body_memory_bytes: usize = default("134217728") in MEMORY,
        /// Maximum number of presence watches of all sessions. One tenant can use 8/9 of them.
        /// Further watches fail with `overloaded`.
        presence_watches: usize = default("1000000") in COUNT,
        /// How long a request waits for the conversation's home, including takeovers, before it
        /// fails with `home_unavailable`.
        home_deadline as "home_deadline_s": Duration = default("30") in SECONDS => Duration::from_secs,
        /// Ping interval. A session that is silent for two intervals is closed with code 4008.
        heartbeat as "heartbeat_s": Duration = default("20") in SECONDS => Duration::from_secs,
        /// Maximum lifetime of a session, even if its token is valid for longer. The session is
        /// then closed with code 4001.
        session_ttl as "session_ttl_s": Duration = default("86400") in 60..=604_800 => Duration::from_secs,
    }
    internal {
        /// Minimum average rate of a request head or body. The timeout grows by one second each
        /// time this many bytes arrive.
        http_bytes_per_second_min: u32 = 200,
        /// Maximum number of pipelined requests per connection. HTTP/1.1 connections are closed
        /// after this many responses; HTTP/2 refuses further streams until one completes.
        http_pipelined: u32 = 32,
        /// Maximum number of outstanding requests per shard. Further requests fail with
        /// `overloaded`.
        requests_per_shard: usize = 8_192,
        /// Maximum number of outstanding requests per session. At the limit, the edge stops reading
        /// from the session.
        requests_per_session: usize = 64,
        /// Maximum number of events queued for one session. On overflow, the session is marked
        /// `behind` in that conversation and catches up from history.
        outbox_events: usize = 256,
        /// Maximum size of the events queued for one session.
        outbox_bytes: usize = 256 * 1024,
        /// How long `hello` waits for a replica or for the homes of the user's conversations.
        /// Conversations whose home responds later are attached then.
        hello_wait: Duration = Duration::from_millis(3_000),
        /// How long events are held after `hello` for the client's first frame. If that frame is a
        /// `sync`, its response is sent first.
        first_frame_wait: Duration = Duration::from_millis(1_000),
        /// Closes a session with code 4030 if it reads none of its pending data for this long.
        stall_timeout: Duration = Duration::from_secs(30),
        /// Closes a session with code 4030 if it stays `behind` for this long.
        behind_timeout: Duration = Duration::from_secs(120),
        /// Closes a session with code 1008 after this many invalid frames within
        /// `abuse_window`.
        bad_frames: u32 = 20,
        /// Time window for `bad_frames`.
        abuse_window: Duration = Duration::from_secs(10),
        /// How long the edge stays subscribed to a conversation after its last session ends, in
        /// case clients reconnect.
        linger: Duration = Duration::from_secs(15),
        /// Lifetime of a stream token.
        stream_token_ttl: Duration = Duration::from_secs(60),
        /// How long an HTTP request waits for [`Limits::page_memory_bytes`] to have room.
        page_wait: Duration = Duration::from_secs(5),
        /// How long events are held for the pong of a client that has sent no frame, and for the
        /// response to its first `sync`.
        resume_wait: Duration = Duration::from_secs(10),
    }
}

impl Limits {
    /// Caps a token's expiry time at the maximum session lifetime. Times are in Unix milliseconds.
    pub(crate) fn session_ends_ms(&self, token_exp_ms: u64, now_ms: u64) -> u64 {
        let longest = u64::try_from(self.session_ttl.as_millis()).unwrap_or(u64::MAX);
        token_exp_ms.min(now_ms.saturating_add(longest))
    }
}
