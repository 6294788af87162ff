//! Tests of the CQL store on a real cluster of three single-server datacenters.

mod cost;
mod limits;
mod requests;
mod scans;
mod traffic;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogRow;
use conversation::projection::{HeadRow, StampedRow};
use conversation::shard::{Cas, FenceMode, Nonce};
use hearth_stories::deployment::{Servers, fresh_prefix};
use hearth_stories::files::dir_contains;
use scylla::client::session::Session;
use scylla::client::session_builder::SessionBuilder;
use store::conformance::{self, REGIONS, Subject};
use store::{Mark, Store, StoreError};
use store_cql::access::{Access, Login, Tls};
use store_cql::{Scylla, ScyllaOptions};
use test_cluster::Cluster;
use tokio::time::Instant;
use wire::{
    ConversationId, ConversationKind, Durability, Epoch, NodeId, Position, RegionId, ShardId, Slot,
    ZoneId,
};

/// Guards against hangs. No test in this module asserts a duration.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a test with exclusive access to the cluster, because some tests pause a server.
fn on_cluster<F: Future<Output = ()>>(body: impl FnOnce(Arc<Cluster>) -> F) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let Some((cluster, _guard)) = Servers::healthy().await else { return };
        let started = Instant::now();
        body(cluster).await;
        eprintln!("finished in {} ms", started.elapsed().as_millis());
    });
    runtime.shutdown_timeout(Duration::from_secs(5));
}

/// Returns options for a separate set of keyspaces, whose names start with `prefix`.
pub(crate) fn options(cluster: &Cluster, region: RegionId, prefix: &str) -> ScyllaOptions {
    let contact_points = cluster.nodes.iter().map(|node| node.address.to_string()).collect();
    let datacenters = REGIONS
        .iter()
        .zip(&cluster.nodes)
        .map(|(&region, node)| (region, node.datacenter.clone()))
        .collect();
    ScyllaOptions {
        replication_factor: 1,
        access: access(cluster),
        prefix: prefix.into(),
        ..ScyllaOptions::new(contact_points, region, datacenters, conformance::zones())
    }
}

/// Opens a raw CQL session with the cluster's credentials.
pub(crate) async fn session(cluster: &Cluster) -> Session {
    let mut builder = SessionBuilder::new().known_node_addr(cluster.nodes[0].address);
    if let Some(access) = &cluster.access {
        builder =
            builder.user(access.user(), access.read("password")).tls_context(Some(access.tls()));
    }
    builder.build().await.unwrap()
}

/// Converts the cluster's credentials to the store's format.
pub(crate) fn access(cluster: &Cluster) -> Access {
    let Some(access) = &cluster.access else { return Access::default() };
    let login = Login { user: access.user(), password: access.read("password") };
    let identity = Some((access.read("client.pem"), access.read("client.key.pem")));
    let tls = Tls { authorities: access.read("ca.pem"), server_name: None, client_cert: identity };
    Access { login: Some(login), tls: Some(tls) }
}

/// Store handles for the three regions.
struct World {
    cluster: Arc<Cluster>,
    prefix: String,
    connections: Vec<Scylla>,
    stores: Vec<Arc<dyn Store>>,
    session: Session,
}

impl World {
    async fn new(cluster: Arc<Cluster>) -> Self {
        // The local servers take a second to create a table, so all tests share the tables and use
        // different shards.
        let prefix =
            if cluster.nodes[0].is_managed() { "shared_".to_owned() } else { fresh_prefix() };
        let (mut connections, mut stores) = (Vec::new(), Vec::new());
        for region in REGIONS {
            let connection = Scylla::connect(options(&cluster, region, &prefix)).await.unwrap();
            if region == REGIONS[0] {
                connection.schema().apply().await.unwrap();
            }
            stores.push(connection.store().await.unwrap());
            connections.push(connection);
        }
        let session = session(&cluster).await;
        Self { cluster, prefix, connections, stores, session }
    }

    fn handle(&self, region: u16) -> &Arc<dyn Store> {
        &self.stores[usize::from(region) - 1]
    }

    /// Drops the keyspaces, so that a long-running cluster does not fill up.
    async fn cleanup(self) {
        if self.cluster.nodes[0].is_managed() {
            return;
        }
        for zone in conformance::zones().iter().map(|(zone, _)| zone.0) {
            for kind in ["ctl", "z"] {
                let drop = format!("DROP KEYSPACE IF EXISTS {}{kind}_{zone}", self.prefix);
                self.session.query_unpaged(drop, ()).await.unwrap();
            }
        }
    }
}

#[boxed_async]
impl Subject for World {
    fn store(&self, region: RegionId) -> Arc<dyn Store> {
        Arc::clone(self.handle(region.0))
    }

    /// Searches all files of the region's node: commit log, tables, hints and log. The files of a
    /// cluster in `HEARTH_CQL` are not accessible, so in that case this reads the tables of the
    /// node's datacenter.
    async fn contains_bytes(&self, region: RegionId, needle: &[u8]) -> bool {
        let node = &self.cluster.nodes[usize::from(region.0) - 1];
        match node.dir() {
            Some(dir) => dir_contains(dir, needle),
            None => self.connections[usize::from(region.0) - 1].tables_contain(needle).await,
        }
    }
}

/// Returns a shard numbered from 10,000, because the conformance suite uses the shards from 0.
fn shard(durability: Durability, home: u16, n: u16) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(home), durability, n: 10_000 + n }
}

fn position(epoch: u64, slot: u64) -> Position {
    Position { epoch: Epoch(epoch), slot: Slot(slot) }
}

fn node(region: u16) -> NodeId {
    format!("r{region}/core/a").parse().unwrap()
}

#[test]
#[ignore = "ci: cassandra"]
fn the_cql_store_passes_the_conformance_suite() {
    on_cluster(|cluster| async {
        let world = World::new(cluster).await;
        conformance::suite(&world).await;
        world.cleanup().await;
    });
}

#[test]
#[ignore = "ci: cassandra"]
fn exactly_one_of_two_racing_claims_wins_and_both_learn_the_result() {
    on_cluster(|cluster| async {
        let world = World::new(cluster).await;
        let shard = shard(Durability::MultiRegion, 1, 1);
        for epoch in 0..12u64 {
            let claim = |region: u16| {
                let store = Arc::clone(world.handle(region));
                let nonce = Nonce(u128::from(epoch) * 10 + u128::from(region));
                async move {
                    store.claim(shard, Epoch(epoch), &node(region), nonce, FenceMode::Read).await
                }
            };
            let (one, two) = tokio::join!(claim(1), claim(2));
            let lease = world.handle(3).lease(shard).await.unwrap();
            assert_eq!(lease.epoch, Epoch(epoch + 1));
            let winner = if one == Ok(Cas::Applied) { 1 } else { 2 };
            assert_eq!(lease.nonce, Nonce(u128::from(epoch) * 10 + winner), "{one:?} {two:?}");
            let (won, lost) = if winner == 1 { (one, two) } else { (two, one) };
            assert_eq!((won, lost), (Ok(Cas::Applied), Ok(Cas::Refused)));
        }
        world.cleanup().await;
    });
}

#[test]
#[ignore = "ci: cassandra"]
fn a_late_write_with_a_lower_stamp_changes_nothing() {
    on_cluster(|cluster| async {
        let world = World::new(cluster).await;
        let store = world.handle(1);
        for durability in [Durability::MultiRegion, Durability::Region] {
            let shard = shard(durability, 1, 2);
            let id = ConversationId { kind: ConversationKind::Group, shard, unique: [7; 16] };
            let head = |ver, epoch| HeadRow {
                conversation: id,
                head_ver: ver,
                epoch: Epoch(epoch),
                ts_ms: 1,
                at: Position::default(),
            };
            store.project(shard, vec![StampedRow::new(&head(5, 3), position(3, 1))]).await.unwrap();
            store.write_fence(shard, Epoch(3)).await.unwrap();
            store.write_mark(shard, &Mark::Committed, position(3, 1)).await.unwrap();
            // Late writes from a replaced owner have later wall-clock times and higher slots, but
            // an older epoch.
            let late = world.handle(2);
            late.project(shard, vec![StampedRow::new(&head(900, 2), position(2, 1 << 39))])
                .await
                .unwrap();
            late.write_fence(shard, Epoch(2)).await.unwrap();
            late.write_mark(shard, &Mark::Committed, position(2, 1 << 39)).await.unwrap();
            for region in 1..=3 {
                let store = world.handle(region);
                assert_eq!(
                    store.conversation(id).await.unwrap().unwrap().head.unwrap(),
                    head(5, 3)
                );
                assert_eq!(store.fence(shard).await, Ok(Epoch(3)));
                assert_eq!(store.mark(shard, &Mark::Committed).await, Ok(Some(position(3, 1))));
            }
            // If two rows have the same stamp, all regions pick the same one.
            store.project(shard, vec![StampedRow::new(&head(7, 4), position(4, 1))]).await.unwrap();
            late.project(shard, vec![StampedRow::new(&head(6, 4), position(4, 1))]).await.unwrap();
            for region in 1..=3 {
                assert_eq!(
                    world.handle(region).conversation(id).await.unwrap().unwrap().head.unwrap(),
                    head(7, 4)
                );
            }
        }
        world.cleanup().await;
    });
}

#[test]
#[ignore = "ci: cassandra"]
fn a_paused_datacenter_fails_its_single_region_shards_but_not_multi_region_shards() {
    on_cluster(|cluster| async move {
        let world = World::new(Arc::clone(&cluster)).await;
        if !cluster.nodes[1].is_managed() {
            test_cluster::skip("cannot pause the servers in HEARTH_CQL");
            return;
        }
        let multi_region = shard(Durability::MultiRegion, 2, 3);
        let (paused_shard, healthy_shard) =
            (shard(Durability::Region, 2, 4), shard(Durability::Region, 1, 4));
        let paused = Paused::new(&cluster, 1);
        let mut acknowledged = Vec::new();
        for slot in 0..40 {
            let store = world.handle(slot as u16 % 3 + 1);
            let started = Instant::now();
            // Until the driver detects the pause, the outcome of an append may be unknown. Retry
            // with the same frame and slot.
            loop {
                match store
                    .append(multi_region, position(1, slot), Bytes::from(format!("frame {slot}")))
                    .await
                {
                    Ok(()) => break acknowledged.push(slot),
                    Err(error) => assert!(started.elapsed() < HANG_TIMEOUT, "slot {slot}: {error}"),
                }
            }
            assert_eq!(store.fence(multi_region).await, Ok(Epoch(0)));
        }
        assert_eq!(
            world
                .handle(3)
                .claim(multi_region, Epoch(0), &node(3), Nonce(3), FenceMode::Read)
                .await,
            Ok(Cas::Applied)
        );
        world
            .handle(1)
            .append(healthy_shard, position(1, 0), Bytes::from_static(b"here"))
            .await
            .unwrap();

        let refused = world
            .handle(1)
            .at(RegionId(2))
            .append(paused_shard, position(1, 0), Bytes::from_static(b"there"))
            .await;
        let is_expected =
            matches!(refused, Err(StoreError::Unknown | StoreError::Unavailable { needed: 1, .. }));
        assert!(is_expected, "{refused:?}");
        let unread = world.handle(1).at(RegionId(2)).read_log(paused_shard, Slot(0), 9).await;
        assert!(
            matches!(unread, Err(StoreError::Unavailable { needed: 1, reachable: 0, .. })),
            "{unread:?}"
        );

        drop(paused);
        let started = Instant::now();
        let rows = loop {
            match world.handle(2).read_log(multi_region, Slot(0), 100).await {
                Ok(rows) => break rows,
                Err(error) => assert!(started.elapsed() < HANG_TIMEOUT, "after the pause: {error}"),
            }
        };
        let expected: Vec<LogRow> = acknowledged
            .iter()
            .map(|&slot| LogRow {
                at: position(1, slot),
                frame: Bytes::from(format!("frame {slot}")),
            })
            .collect();
        assert_eq!(rows, expected);
        // The write to the paused datacenter may or may not have been applied. After a retry, it
        // exists exactly once.
        loop {
            match world
                .handle(1)
                .at(RegionId(2))
                .append(paused_shard, position(1, 0), Bytes::from_static(b"there"))
                .await
            {
                Ok(()) => break,
                Err(error) => assert!(started.elapsed() < HANG_TIMEOUT, "after the pause: {error}"),
            }
        }
        assert_eq!(world.handle(2).read_log(paused_shard, Slot(0), 9).await.unwrap().len(), 1);
        world.cleanup().await;
    });
}

/// Pauses a node, and resumes it on drop, even if the test fails.
struct Paused<'a>(&'a test_cluster::cassandra::Node);

impl<'a> Paused<'a> {
    fn new(cluster: &'a Cluster, n: usize) -> Self {
        cluster.nodes[n].pause();
        Self(&cluster.nodes[n])
    }
}

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.0.resume();
    }
}

#[test]
#[ignore = "ci: cassandra"]
fn applying_the_schema_is_idempotent_and_wrong_settings_are_reported_with_a_fix() {
    on_cluster(|cluster| async {
        let world = World::new(cluster).await;
        let schema = world.connections[1].schema();
        assert_eq!(schema.check().await.unwrap(), vec![]);
        assert_eq!(schema.plan().await.unwrap(), vec![], "the schema is already up to date");
        assert_eq!(schema.apply().await.unwrap(), vec![]);
        let keyspace = format!("{}z_2", world.prefix);
        let [first, _, third] = &world.cluster.nodes[..] else {
            panic!("expected three datacenters")
        };
        let replicate = async |copies: String| {
            let altered = format!(
                "ALTER KEYSPACE {keyspace} WITH replication = {{'class': 'NetworkTopologyStrategy', {copies}}}"
            );
            world.session.query_unpaged(altered, ()).await.unwrap();
        };
        assert_eq!(schema.foreign_replicas(ZoneId(2)).await.unwrap(), []);
        replicate(format!("'{}': 1, '{}': 1", first.datacenter, third.datacenter)).await;
        let foreign = (keyspace.clone(), third.datacenter.to_string(), Some(RegionId(3)));
        assert_eq!(schema.foreign_replicas(ZoneId(2)).await.unwrap(), [foreign]);
        let slow =
            format!("ALTER TABLE {}z_1.shard_log WITH speculative_retry = '99p'", world.prefix);
        world.session.query_unpaged(slow, ()).await.unwrap();
        let issues = schema.check().await.unwrap();
        assert_eq!(issues.len(), 2, "{issues:?}");
        let hint =
            |subject: &str| &issues.iter().find(|it| it.problem.contains(subject)).unwrap().hint;
        assert!(!hint(&keyspace).contains("ALTER"), "a fix must never drop a replica: {issues:?}");
        replicate(format!("'{}': 1", first.datacenter)).await;
        world.session.query_unpaged(hint("shard_log").as_str(), ()).await.unwrap();
        assert_eq!(schema.check().await.unwrap(), vec![], "the fixes resolve the issues");
        let other = ScyllaOptions {
            log_retention: vec![(ZoneId(1), Duration::from_secs(20 * 24 * 60 * 60))],
            ..options(&world.cluster, RegionId(1), &world.prefix)
        };
        let other = Scylla::connect(other).await.unwrap();
        let issues = other.schema().check().await.unwrap();
        assert_eq!(issues.len(), 4, "{issues:?}");
        assert!(issues.iter().all(|it| it.problem.ends_with("`log_days`")), "{issues:?}");
        assert_eq!(schema.founding_zones().await.unwrap()[..2], [ZoneId(1), ZoneId(2)]);
        for (observed, record, is_applied) in
            [(None, "a", true), (None, "b", false), (Some("b"), "c", false), (Some("a"), "d", true)]
        {
            assert_eq!(
                schema.swap_founding(ZoneId(1), observed, record).await.unwrap(),
                is_applied
            );
        }
        assert_eq!(other.schema().founding(ZoneId(1)).await.unwrap().as_deref(), Some("d"));
        world.cleanup().await;
    });
}

#[test]
#[ignore = "ci: cassandra"]
fn a_read_of_the_schema_outlasts_a_stall_that_closes_every_connection() {
    on_cluster(|cluster| async move {
        if !cluster.nodes[0].is_managed() {
            test_cluster::skip("cannot pause the servers in HEARTH_CQL");
            return;
        }
        let connection =
            Scylla::connect(options(&cluster, RegionId(1), &fresh_prefix())).await.unwrap();
        let schema = connection.schema();
        let stall = async {
            let _paused = [0, 1, 2].map(|node| Paused::new(&cluster, node));
            // Longer than the driver's keepalive interval and timeout together.
            tokio::time::sleep(Duration::from_secs(3)).await;
        };
        let ((), zones) = tokio::join!(biased; stall, schema.founding_zones());
        assert_eq!(zones.unwrap(), []);
    });
}

#[test]
#[ignore = "ci: cassandra"]
fn opening_a_zone_without_its_schema_fails_with_a_clear_error() {
    on_cluster(|cluster| async move {
        let connection =
            Scylla::connect(options(&cluster, RegionId(1), &fresh_prefix())).await.unwrap();
        let Err(error) = connection.store().await else { panic!("opened") };
        assert!(error.to_string().contains("apply the schema first"), "{error}");
        assert_eq!(connection.schema().plan().await.unwrap().len(), 4, "two steps for each zone");
        assert!(!connection.schema().check().await.unwrap().is_empty());
    });
}

#[test]
#[ignore = "ci: cassandra"]
fn keyspaces_of_an_older_format_are_rejected_and_left_untouched() {
    on_cluster(|cluster| async move {
        let prefix = fresh_prefix();
        let connection = Scylla::connect(options(&cluster, RegionId(1), &prefix)).await.unwrap();
        let schema = connection.schema();
        let session = session(&cluster).await;
        // These statements create the keyspaces and the table of versions.
        for statement in &schema.plan().await.unwrap()[0].statements[..3] {
            session.query_unpaged(statement.as_str(), ()).await.unwrap();
        }
        for version in [2, 3] {
            let text =
                format!("INSERT INTO {prefix}z_1.schema_version (version) VALUES ({version})");
            let mut insert = scylla::statement::Statement::new(text);
            insert.set_consistency(scylla::statement::Consistency::All);
            session.query_unpaged(insert, ()).await.unwrap();
        }

        let issues = schema.check().await.unwrap();
        assert_eq!(issues.len(), 1, "no other fix is suggested: {issues:?}");
        let errors = [
            issues[0].to_string(),
            schema.apply().await.unwrap_err().to_string(),
            connection.store().await.err().unwrap().to_string(),
        ];
        for error in errors {
            assert!(error.starts_with("zone 1 holds data of schema version 2"), "{error}");
        }
        let tables = "SELECT table_name FROM system_schema.tables WHERE keyspace_name = ?";
        let tables = session.query_unpaged(tables, (format!("{prefix}z_1"),)).await.unwrap();
        assert_eq!(tables.into_rows_result().unwrap().rows_num(), 1);
    });
}
