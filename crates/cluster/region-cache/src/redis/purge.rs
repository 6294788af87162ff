//! Removes erased users and cached pages from Redis.
//!
//! An erased user is known only by a hash of their id, so the keys must be scanned. A deleted key
//! stays in the append-only file and the snapshot until the server rewrites them. Deletions are
//! replicated but rewrites are not, so each replica is contacted directly, and the purge fails if
//! one may be disconnected.

use std::collections::BTreeMap;
use std::time::Duration;

use ::redis::cluster_routing::{Route, RoutingInfo, SingleNodeRoutingInfo, SlotAddr};
use ::redis::{Cmd, FromRedisValue, InfoDict, Value, cmd};

use super::connect::{Connection, Connector, RedisOptions};
use super::{Redis, keys, run_all, unavailable};
use crate::contract::{Unavailable, UserFilter};

const SCAN_KEYS: usize = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A single server, or the primary that serves `slot` in a cluster.
struct Server<'a> {
    redis: &'a Redis,
    slot: u16,
}

pub(super) async fn run(redis: &Redis, users: UserFilter<'_>) -> Result<(), Unavailable> {
    let mut purged_servers = 0;
    for slot in slot_per_primary(redis).await? {
        let server = Server { redis, slot };
        server.delete_keys(users).await?;
        server.rewrite_files(false).await?;
        let info = server.replication().await?;
        check_former_replicas(redis, &info)?;
        purged_servers += 1;
        let mut pending = replicas(&info)?;
        while let Some(address) = pending.pop() {
            let failed = |Unavailable(error): Unavailable| {
                Unavailable(format!("replica {address}: {error}"))
            };
            let purged = Box::pin(purge_replica(redis, &address, offset(&info))).await;
            pending.extend(purged.map_err(failed)?);
            purged_servers += 1;
        }
    }
    check_server_count(redis, purged_servers).await
}

async fn check_server_count(redis: &Redis, purged: u64) -> Result<(), Unavailable> {
    let (expected, hint) = if redis.options.is_cluster {
        let info: InfoDict = Server { redis, slot: 0 }.query(cmd("CLUSTER").arg("INFO")).await?;
        (count(&info, "cluster_known_nodes"), "run CLUSTER FORGET")
    } else {
        (redis.options.replicas.map_or(purged, |replicas| replicas + 1), "correct [redis] replicas")
    };
    if purged == expected {
        return Ok(());
    }
    Err(Unavailable(format!(
        "the purge found {purged} Redis servers instead of {expected}: reconnect each missing \
         one, or delete its files and {hint}"
    )))
}

/// Outside a cluster, a server forgets a replica that disconnects. Unless their number is
/// configured, a promotion or a surplus synchronization therefore suggests a missing server.
fn check_former_replicas(primary: &Redis, info: &InfoDict) -> Result<(), Unavailable> {
    let is_primary = info.get::<String>("role").as_deref() == Some("master");
    let was_promoted = is_primary && is_positive(info, "second_repl_offset");
    let synchronized = count(info, "sync_full") + count(info, "sync_partial_ok");
    let is_counted = primary.options.is_cluster || primary.options.replicas.is_some();
    if is_counted || !was_promoted && synchronized <= count(info, "connected_slaves") {
        return Ok(());
    }
    Err(Unavailable(
        "a Redis replica may be disconnected: set [redis] replicas to their number".to_owned(),
    ))
}

/// Rewrites a replica's files once it has reached the primary's offset. Returns its own replicas.
async fn purge_replica(
    primary: &Redis,
    address: &str,
    primary_offset: Option<u64>,
) -> Result<Vec<String>, Unavailable> {
    let servers = vec![address.to_owned()];
    let options = RedisOptions { servers, is_cluster: false, ..primary.options.clone() };
    let connector = Connector::new(options.clone()).map_err(|it| Unavailable(it.to_string()))?;
    let redis = Redis { connector, keys: primary.keys.clone(), options };
    let server = Server { redis: &redis, slot: 0 };
    loop {
        let info = server.replication().await?;
        let is_linked = info.get::<String>("master_link_status").as_deref() == Some("up");
        if is_linked && offset(&info) >= primary_offset {
            server.rewrite_files(true).await?;
            check_former_replicas(primary, &info)?;
            return replicas(&info);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn offset(info: &InfoDict) -> Option<u64> {
    info.get("master_repl_offset")
}

/// Returns the addresses in lines such as `slave0:ip=10.0.0.2,port=6379,state=online`.
fn replicas(info: &InfoDict) -> Result<Vec<String>, Unavailable> {
    let address = |index: u64| {
        let line: String = info.get(&format!("slave{index}"))?;
        let field = |name: &str| line.split(',').find_map(|it| it.strip_prefix(name));
        Some(format!("{}:{}", field("ip=")?, field("port=")?))
    };
    let addresses: Option<Vec<String>> =
        (0..count(info, "connected_slaves")).map(address).collect();
    addresses.ok_or_else(|| Unavailable("a replica has not announced its address".to_owned()))
}

async fn slot_per_primary(redis: &Redis) -> Result<Vec<u16>, Unavailable> {
    if let Connection::Single(_) = redis.connector.connection()? {
        return Ok(vec![0]);
    }
    let ranges: Vec<Vec<Value>> = redis.query(cmd("CLUSTER").arg("SLOTS")).await?;
    let mut slots = BTreeMap::new();
    for range in &ranges {
        // A range is its first and last slot, followed by its servers as host, port and id.
        if let [first, _, Value::Array(primary), ..] = &range[..]
            && let [_, _, id, ..] = &primary[..]
        {
            slots.insert(parse::<String>(id.clone())?, parse(first.clone())?);
        } else {
            return Err(Unavailable("malformed response to CLUSTER SLOTS".to_owned()));
        }
    }
    Ok(slots.into_values().collect())
}

fn parse<T: FromRedisValue>(value: Value) -> Result<T, Unavailable> {
    T::from_redis_value(value).map_err(|error| Unavailable(error.to_string()))
}

/// Returns 0 for a field that is missing or negative.
fn count(info: &InfoDict, field: &str) -> u64 {
    info.get(field).unwrap_or(0)
}

fn is_positive(info: &InfoDict, field: &str) -> bool {
    count(info, field) > 0
}

/// Returns whether the server has loaded or saved a snapshot that had any keys.
fn has_used_snapshot(info: &InfoDict) -> bool {
    let counters = ["rdb_saves", "rdb_last_load_keys_loaded", "rdb_last_load_keys_expired"];
    // CONFIG RESETSTAT does not reset the time of the last save, which is initially the start.
    let now = count(info, "server_time_usec") / 1_000_000;
    let started = now.saturating_sub(count(info, "uptime_in_seconds"));
    counters.iter().any(|field| is_positive(info, field))
        || count(info, "rdb_last_save_time") > started + 1
}

impl Server<'_> {
    async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Unavailable> {
        let Connection::Cluster(mut cluster) = self.redis.connector.connection()? else {
            return self.redis.query(command).await;
        };
        let node = SingleNodeRoutingInfo::SpecificNode(Route::new(self.slot, SlotAddr::Master));
        let response = cluster.route_command(command.clone(), RoutingInfo::SingleNode(node)).await;
        parse(response.and_then(Value::extract_error).map_err(|error| unavailable(&error))?)
    }

    async fn delete_keys(&self, users: UserFilter<'_>) -> Result<(), Unavailable> {
        let (pattern, mut cursor) = (self.redis.keys.tenants_pattern(), 0);
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(SCAN_KEYS);
            let (next, mut found): (u64, Vec<String>) = self.query(&scan).await?;
            found.retain(|key| {
                keys::holds_pages(key) || keys::user_of(key).is_some_and(|user| users(&user))
            });
            let deletions: Vec<_> = found.into_iter().map(|key| self.delete(key)).collect();
            run_all(deletions).await?;
            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }

    async fn delete(&self, key: String) -> Result<(), Unavailable> {
        self.redis.query(cmd("DEL").arg(key)).await
    }

    async fn replication(&self) -> Result<InfoDict, Unavailable> {
        self.query(cmd("INFO").arg("replication").arg("stats")).await
    }

    /// Rewrites the files that may exist. A server without persistence writes nothing.
    async fn rewrite_files(&self, is_replica: bool) -> Result<(), Unavailable> {
        // A rewrite that is already running may have started before the keys were deleted.
        let info = self.wait_until_idle().await?;
        let has_log = is_positive(&info, "aof_enabled") || is_positive(&info, "aof_rewrites");
        // A server with an append-only file ignores a snapshot at startup, so it cannot report one.
        // A replica stores the snapshot of a full synchronization, even without persistence.
        let has_snapshot = has_log || is_replica || has_used_snapshot(&info);
        for (exists, command, status) in [
            (has_log, "BGREWRITEAOF", "aof_last_bgrewrite_status"),
            (has_snapshot, "BGSAVE", "rdb_last_bgsave_status"),
        ] {
            if exists {
                self.query::<()>(&cmd(command)).await?;
                if self.wait_until_idle().await?.get::<String>(status).as_deref() != Some("ok") {
                    return Err(Unavailable(format!("{command} failed: `dir` must be writable")));
                }
            }
        }
        Ok(())
    }

    async fn wait_until_idle(&self) -> Result<InfoDict, Unavailable> {
        loop {
            let info = self.query(cmd("INFO").arg("persistence").arg("server")).await?;
            let busy =
                ["aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress"];
            if !busy.iter().any(|field| is_positive(&info, field)) {
                return Ok(info);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
