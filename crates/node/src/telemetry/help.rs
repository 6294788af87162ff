//! What each metric means: the `HELP` lines of `/metrics`, and the table in `docs/operations.md`.
//! `tests/tidy` compares both with the code.

/// Every metric of a node, in the order of names.
pub const METRICS: &[(&str, &str)] = &[
    (
        "hearth_activity_notes_dropped_total",
        "Notes about active conversations that a home took too late; inboxes there may be out of order",
    ),
    (
        "hearth_append_retries_total",
        "Appends to the log whose outcome was unknown, so that they were repeated",
    ),
    ("hearth_certificate_ends_seconds", "When this node's certificate ends, seconds since 1970"),
    ("hearth_changes_recovered_total", "Changes of a lost region that were appended again"),
    (
        "hearth_claims_withheld_total",
        "Shards that this core did not claim, because no other core let it in",
    ),
    ("hearth_clock_ahead_seconds", "How far this node's wall clock is ahead of the others'"),
    ("hearth_clock_leaps_total", "Leaps of this machine's wall clock"),
    ("hearth_commit_changes", "Changes in one frame of a shard log"),
    ("hearth_commit_seconds", "From the append of a frame to its acknowledgement"),
    ("hearth_commits_total", "Frames that were committed to shard logs"),
    ("hearth_consumer_failures_total", "Failures of consumers; each goes on from its cursor"),
    ("hearth_consumer_lag_frames", "Committed frames that a consumer has not passed"),
    (
        "hearth_consumer_rebuilds_total",
        "Frames that were rebuilt for a consumer, because the log had been trimmed",
    ),
    (
        "hearth_conversations_replayed_total",
        "Conversations that were loaded from their changes, because rows were void",
    ),
    ("hearth_edge_ack_seconds", "From a message at this edge to its acknowledgement, by home"),
    ("hearth_edge_behind_total", "Sessions that were too slow for the events of a conversation"),
    ("hearth_edge_closes_total", "Sessions that the edge has closed, by close code"),
    (
        "hearth_edge_connections_evicted_total",
        "Connections that gave way to others when there was no room",
    ),
    ("hearth_edge_connections_late_total", "Connections that a deadline has ended"),
    ("hearth_edge_connections_refused_total", "Connections that were refused, by reason"),
    ("hearth_edge_delay_seconds", "How long work of this edge waits for its turn, at least"),
    (
        "hearth_edge_deliver_seconds",
        "From the ordering of a message to its arrival at this edge, by home",
    ),
    (
        "hearth_edge_forks_total",
        "Conversations that clients were told anew, because a lost region had another history",
    ),
    ("hearth_edge_home_unavailable_total", "Requests that no home answered in time"),
    ("hearth_edge_http_connections", "Connections of clients"),
    ("hearth_edge_key_fetches_total", "Fetches of the keys of identity providers, by outcome"),
    ("hearth_edge_late_attaches_total", "Sessions that began before all their homes had answered"),
    ("hearth_edge_links", "Shards to whose owners this edge has a way"),
    ("hearth_edge_moved_total", "Moves of conversations that this edge has followed"),
    ("hearth_edge_outbox_memory_bytes", "Memory of events that wait for sessions"),
    (
        "hearth_edge_overloaded_total",
        "Requests that were refused, because too many waited for a shard or the edge was late",
    ),
    ("hearth_edge_page_memory_bytes", "Memory of pages of history that wait for their readers"),
    ("hearth_edge_page_memory_full_total", "Pages of history that were refused for want of memory"),
    (
        "hearth_edge_pages_total",
        "Pages of history for sessions that had missed them, by where they came from",
    ),
    ("hearth_edge_rate_limited_total", "Requests over a limit of their user or tenant, by kind"),
    (
        "hearth_edge_reads_total",
        "Pages over HTTP, by who answered: a replica near the edge, or the home",
    ),
    ("hearth_edge_refused_total", "Tokens that were refused, by code"),
    ("hearth_edge_resumes_total", "Resume tickets that were used, by outcome"),
    ("hearth_edge_sessions", "Sessions of clients"),
    (
        "hearth_edge_shed_kinds",
        "Kinds of work that this edge leaves undone, because it is late: 1 is typing, 6 all",
    ),
    (
        "hearth_edge_starts_put_off_total",
        "Sessions that were told to come later, because too many came at once",
    ),
    (
        "hearth_edge_tls_certificate_expires_seconds",
        "When the certificate shown to clients ends, seconds since 1970",
    ),
    ("hearth_edge_tls_handshakes_total", "TLS handshakes of clients, by outcome"),
    ("hearth_failovers_by_policy_total", "Regions that were failed over without an operator"),
    (
        "hearth_feed_crossings_total",
        "Changes that were sent to another region, one for each relay or edge there, by kind",
    ),
    ("hearth_feed_deliveries_total", "Changes that were sent to edges, one for each edge"),
    ("hearth_feed_lagged_total", "Watches of edges that were too slow, and start again"),
    (
        "hearth_follower_fetched_rows_total",
        "Log rows that a follower had to fetch, because they did not arrive",
    ),
    ("hearth_follower_lag_frames", "Acknowledged frames that this region does not have yet"),
    ("hearth_frames_in_flight", "Frames of a shard on their way to the log"),
    ("hearth_gossip_not_believed_total", "Statements about other nodes that were not believed"),
    ("hearth_leases_broken_total", "Timed leases that this core could not renew in time"),
    ("hearth_log_frames", "Frames in the log of a shard"),
    ("hearth_log_pages_read_total", "Pages of shard logs that consumers had to read"),
    ("hearth_moves_total", "Conversations that have arrived at another home"),
    (
        "hearth_notes_refused_total",
        "Notes to users that were left out, because a directory was full",
    ),
    (
        "hearth_receipts_dropped_total",
        "Receipts that were dropped, because too many waited for a frame",
    ),
    ("hearth_region_reachable", "1 while a node of the region answers this one"),
    (
        "hearth_regional_failures_total",
        "Calls to the region's soft state that failed or took too long",
    ),
    (
        "hearth_regional_up",
        "1 while the soft state of the region answers; at 0 the edge does without",
    ),
    (
        "hearth_replica_reads_total",
        "Pages that edges asked of this region, by whether it had all of them",
    ),
    (
        "hearth_requests_shed_total",
        "Requests that the owner of a shard refused, because too many waited",
    ),
    (
        "hearth_residency_refusals_total",
        "Clients that were sent away, because this edge may not serve their zone",
    ),
    (
        "hearth_shard_shed_kinds",
        "Kinds of work that the owner of a shard leaves undone, because requests wait too long",
    ),
    ("hearth_signals_shed_total", "Signals, such as typing, that were dropped under load"),
    ("hearth_store_answers", "1 while the store answers at the quorum that acknowledgements need"),
    ("hearth_store_copy", "1 for the state in which the local copy of a region is"),
    ("hearth_store_datacenter_reachable", "1 while a server of the datacenter answers this core"),
    ("hearth_store_free_bytes", "Free space on the disk of a local copy"),
    (
        "hearth_store_quorum_read_seconds",
        "A read of the store at the quorum that acknowledgements need",
    ),
    ("hearth_store_redundant", "1 while the store can lose a part and go on acknowledging"),
    ("hearth_store_reserve_bytes", "Free space below which a local copy takes nothing new"),
    ("hearth_takeover_seconds", "From the first step of a claim until the shard is served"),
    ("hearth_takeover_step_seconds", "One step of a takeover"),
    ("hearth_task_panics_total", "Panics of tasks: each is a defect"),
    ("hearth_terms_fenced_total", "Terms that ended because another owner had come"),
    ("hearth_world_info", "1, with the digest of this node's world as a label"),
];
