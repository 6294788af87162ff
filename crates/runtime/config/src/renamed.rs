//! Former key names. They are rejected with an error that names the replacement.

/// The old and the new name of each renamed key. An entry applies in every section that declares
/// the new name.
pub const RENAMED_KEYS: &[(&str, &str)] = &[
    ("abuse_window_seconds", "abuse_window_s"),
    ("behind_seconds", "behind_timeout_s"),
    ("copies", "replication_factor"),
    ("count_loopback", "limit_loopback"),
    ("drain_seconds", "drain_timeout_s"),
    ("heartbeat_seconds", "heartbeat_s"),
    ("home_deadline_seconds", "home_deadline_s"),
    ("http_head_seconds", "http_head_timeout_s"),
    ("http_idle_seconds", "http_idle_timeout_s"),
    ("http_read_seconds", "http_read_timeout_s"),
    ("http_write_seconds", "http_write_timeout_s"),
    ("inputs_per_shard", "queued_per_shard"),
    ("linger_seconds", "linger_s"),
    ("loads_at_once", "concurrent_loads"),
    ("projections_at_once", "concurrent_projections"),
    ("proxies_tell", "proxy_header"),
    ("reads_at_once", "concurrent_reads"),
    ("retry_pause_ms_max", "retry_backoff_max_ms"),
    ("session_seconds", "session_ttl_s"),
    ("settle_ms", "first_frame_wait_ms"),
    ("shutdown_delay_seconds", "shutdown_delay_s"),
    ("spread_seconds", "drain_window_s"),
    ("stall_seconds", "stall_timeout_s"),
    ("starting", "handshakes_max"),
    ("stop_seconds", "stop_timeout_s"),
    ("strangers_per_minute", "unauthenticated_per_minute"),
    ("stream_token_seconds", "stream_token_ttl_s"),
    ("wait_seconds", "startup_timeout_s"),
    ("waiting_max", "queued_max"),
];

/// Returns a hint if `name` is the former name of one of the `known` keys.
pub(crate) fn hint(name: &str, known: &[&str]) -> Option<String> {
    let (_, new) = RENAMED_KEYS.iter().find(|(old, new)| *old == name && known.contains(new))?;
    Some(format!("it was renamed to \"{new}\""))
}
