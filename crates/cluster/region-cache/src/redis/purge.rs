//! Removes erased users and cached pages from Redis.
//!
//! An erased user is known only by a hash of their id, so the keys must be scanned. A deleted key
//! stays in the append-only file and the snapshot until the server rewrites them. Deletions are
//! replicated but rewrites are not, so each replica is contacted directly, and the purge fails if
//! one may be disconnected. A managed service withholds the commands that rewrite files, and its
//! replicas may be unreachable, so there the purge only waits until they have the deletions.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use ::redis::cluster_routing::{Route, RoutingInfo, SingleNodeRoutingInfo, SlotAddr};
use ::redis::{Cmd, ErrorKind, FromRedisValue, InfoDict, RedisResult, ServerErrorKind, Value, cmd};

use super::connect::{Connection, Connector, RedisOptions};
use super::{Redis, keys, run_all, unavailable};
use crate::contract::{Unavailable, UserFilter};

const SCAN_KEYS: usize = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The words with which managed services reject a command that they have removed.
const REMOVED: [&str; 4] = ["unknown command", "not allowed", "disallowed", "not available"];
/// Returns whether a command exists and the user may run it, without running it.
const IS_PERMITTED: &str =
    "local exists, may = pcall(redis.acl_check_cmd, ARGV[1]) return exists and may";

/// A single server, or the primary that serves `slot` in a cluster.
struct Server {
    /// Not the shared one, because a scan must not move to another server.
    connection: Connection,
    slot: u16,
}

pub(super) async fn run(redis: &Redis, users: UserFilter<'_>) -> Result<(), Unavailable> {
    let (mut purged_servers, mut is_managed) = (0, false);
    let any = Server { connection: redis.connector.open()?, slot: 0 };
    for server in any.primaries().await? {
        server.delete_keys(redis, users).await?;
        purged_servers += 1;
        if Box::pin(server.is_managed(redis)).await? {
            purged_servers += server.wait_for_replicas().await?;
            is_managed = true;
            continue;
        }
        server.rewrite_files(false).await?;
        let info = server.replication().await?;
        check_former_replicas(redis, &info)?;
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
    // A managed cluster hides some of its servers.
    if is_managed && redis.options.is_cluster {
        return Ok(());
    }
    check_server_count(redis, &any, purged_servers).await
}

/// Tries the commands of a purge without changing anything. Returns whether a server is managed.
pub(super) async fn probe(redis: &Redis) -> Result<bool, Unavailable> {
    let mut is_managed = false;
    for server in (Server { connection: redis.connector.open()?, slot: 0 }).primaries().await? {
        server.query::<()>(cmd("SCAN").arg(0).arg("COUNT").arg(1)).await?;
        let has_replicas = is_positive(&server.replication().await?, "connected_slaves");
        if Box::pin(server.is_managed(redis)).await? {
            is_managed = true;
            continue;
        }
        if redis.options.is_cluster {
            server.query::<()>(cmd("CLUSTER").arg("INFO")).await?;
        }
        for (command, _) in rewrites(&server.persistence().await?, has_replicas) {
            if !server.query::<bool>(cmd("EVAL").arg(IS_PERMITTED).arg(0).arg(command)).await? {
                return Err(Unavailable(format!("a purge needs the permission to run {command}")));
            }
        }
    }
    Ok(is_managed)
}

async fn check_server_count(redis: &Redis, any: &Server, purged: u64) -> Result<(), Unavailable> {
    let (expected, hint) = if redis.options.is_cluster {
        let info: InfoDict = any.query(cmd("CLUSTER").arg("INFO")).await?;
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
    let server = Server::replica(primary, address)?;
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

/// Returns a field of a line such as `slave0:ip=10.0.0.2,port=6379,state=online,offset=14`.
fn replica_field<T: FromStr>(info: &InfoDict, index: u64, name: &str) -> Option<T> {
    let line: String = info.get(&format!("slave{index}"))?;
    line.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix('='))?.parse().ok()
}

fn replicas(info: &InfoDict) -> Result<Vec<String>, Unavailable> {
    let address = |index: u64| {
        let field = |name: &str| replica_field::<String>(info, index, name);
        Some(format!("{}:{}", field("ip")?, field("port")?))
    };
    let addresses: Option<Vec<String>> =
        (0..count(info, "connected_slaves")).map(address).collect();
    addresses.ok_or_else(|| Unavailable("a replica has not announced its address".to_owned()))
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

/// Returns whether the server reports no path for its program, as only a provider's build does.
fn hides_its_machine(info: &InfoDict) -> bool {
    info.get::<String>("executable").is_none_or(|path| !path.contains(['/', '\\']))
}

/// Returns the command and the status field for each file that may exist. A server without
/// persistence has none.
fn rewrites(info: &InfoDict, is_replica: bool) -> Vec<(&'static str, &'static str)> {
    let has_log = is_positive(info, "aof_enabled") || is_positive(info, "aof_rewrites");
    // A server with an append-only file ignores a snapshot at startup, so it cannot report one.
    // A replica stores the snapshot of a full synchronization, even without persistence.
    let has_snapshot = has_log || is_replica || has_used_snapshot(info);
    let log = has_log.then_some(("BGREWRITEAOF", "aof_last_bgrewrite_status"));
    log.into_iter().chain(has_snapshot.then_some(("BGSAVE", "rdb_last_bgsave_status"))).collect()
}

impl Server {
    fn replica(primary: &Redis, address: &str) -> Result<Self, Unavailable> {
        let servers = vec![address.to_owned()];
        let options = RedisOptions { servers, is_cluster: false, ..primary.options.clone() };
        let connector = Connector::new(options).map_err(|it| Unavailable(it.to_string()))?;
        Ok(Self { connection: connector.open()?, slot: 0 })
    }

    async fn send(&self, command: &Cmd) -> RedisResult<Value> {
        match self.connection.clone() {
            Connection::Single(mut server) => command.query_async(&mut server).await,
            Connection::Cluster(mut cluster) => {
                let route = Route::new(self.slot, SlotAddr::Master);
                let node = RoutingInfo::SingleNode(SingleNodeRoutingInfo::SpecificNode(route));
                cluster.route_command(command.clone(), node).await.and_then(Value::extract_error)
            }
        }
    }

    async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Unavailable> {
        parse(self.send(command).await.map_err(|error| unavailable(&error))?)
    }

    async fn primaries(&self) -> Result<Vec<Self>, Unavailable> {
        let at = |slot| Self { connection: self.connection.clone(), slot };
        if let Connection::Single(_) = self.connection {
            return Ok(vec![at(0)]);
        }
        let ranges: Vec<Vec<Value>> = self.query(cmd("CLUSTER").arg("SLOTS")).await?;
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
        Ok(slots.into_values().map(at).collect())
    }

    /// Returns whether the files are a provider's. An operator can withhold BGSAVE too, so the server
    /// must also hide its machine, or have no file of its own and hide its replicas.
    async fn is_managed(&self, redis: &Redis) -> Result<bool, Unavailable> {
        if !self.lacks_bgsave().await? {
            return Ok(false);
        }
        let info = self.persistence().await?;
        if hides_its_machine(&info) {
            return Ok(true);
        }
        let addresses = replicas(&self.replication().await?)?;
        if addresses.is_empty() || !rewrites(&info, false).is_empty() {
            return Ok(false);
        }
        for address in addresses {
            if let Ok(replica) = Self::replica(redis, &address)
                && replica.replication().await.is_ok()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether BGSAVE is removed or denied, by sending it with an invalid argument.
    async fn lacks_bgsave(&self) -> Result<bool, Unavailable> {
        let Err(error) = self.send(cmd("BGSAVE").arg("PROBE")).await else { return Ok(false) };
        let is_detail = |text| error.detail().is_some_and(|detail| detail.contains(text));
        match error.kind() {
            ErrorKind::Server(ServerErrorKind::NoPerm) => Ok(true),
            ErrorKind::Server(_) if is_detail("syntax error") => Ok(false),
            ErrorKind::Server(_) if REMOVED.into_iter().any(is_detail) => Ok(true),
            _ => Err(unavailable(&error)),
        }
    }

    /// Waits until each replica has confirmed the writes so far. Returns their number.
    async fn wait_for_replicas(&self) -> Result<u64, Unavailable> {
        let written = offset(&self.replication().await?);
        loop {
            let info = self.replication().await?;
            let replicas = count(&info, "connected_slaves");
            let mut offsets = (0..replicas).filter_map(|n| replica_field(&info, n, "offset"));
            if offsets.all(|offset: u64| Some(offset) >= written) {
                return Ok(replicas);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn delete_keys(&self, redis: &Redis, users: UserFilter<'_>) -> Result<(), Unavailable> {
        let (pattern, mut cursor) = (redis.keys.tenants_pattern(), 0);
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
        let deleted = cmd("DEL").arg(key).exec_async(&mut self.connection.clone()).await;
        deleted.map_err(|error| unavailable(&error))
    }

    async fn replication(&self) -> Result<InfoDict, Unavailable> {
        self.query(cmd("INFO").arg("replication").arg("stats")).await
    }

    async fn persistence(&self) -> Result<InfoDict, Unavailable> {
        self.query(cmd("INFO").arg("persistence").arg("server")).await
    }

    async fn rewrite_files(&self, is_replica: bool) -> Result<(), Unavailable> {
        // A rewrite that is already running may have started before the keys were deleted.
        for (command, status) in rewrites(&self.wait_until_idle().await?, is_replica) {
            self.query::<()>(&cmd(command)).await.map_err(|Unavailable(error)| {
                Unavailable(format!("a file may keep erased data without {command}: {error}"))
            })?;
            if self.wait_until_idle().await?.get::<String>(status).as_deref() != Some("ok") {
                return Err(Unavailable(format!("{command} failed: `dir` must be writable")));
            }
        }
        Ok(())
    }

    async fn wait_until_idle(&self) -> Result<InfoDict, Unavailable> {
        loop {
            let info = self.persistence().await?;
            let busy =
                ["aof_rewrite_in_progress", "aof_rewrite_scheduled", "rdb_bgsave_in_progress"];
            if !busy.iter().any(|field| is_positive(&info, field)) {
                return Ok(info);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_without_the_path_of_its_program_hides_its_machine() {
        let hides = |info: &str| hides_its_machine(&InfoDict::new(info));
        assert!(hides("os:Amazon ElastiCache\r\nexecutable:-\r\nconfig_file:-\r\n"));
        assert!(hides("redis_version:7.2.0\r\n"));
        assert!(!hides("os:Linux\r\nexecutable:/data/redis-server\r\nconfig_file:\r\n"));
    }
}
