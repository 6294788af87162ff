//! Runs the conformance suite on both implementations, and tests real Redis servers: with
//! authentication, as a cluster, killed and unreachable.

use std::collections::BTreeMap;
use std::time::Duration;

use test_cluster::Redis as Server;
use tokio::time::Instant;
use wire::{DeviceId, RegionId, TenantId, UserId, ZoneId};

use crate::conformance::suite;
use crate::{
    EdgeRun, Guarded, InProcess, Redis, RedisOptions, RedisTls, RegionCache, SessionEntry,
    SoftState, UserKey,
};

const REGION: RegionId = RegionId(1);
const ZONE: ZoneId = ZoneId(1);

fn options_for(server: &Server) -> RedisOptions {
    RedisOptions { servers: vec![server.address()], ..RedisOptions::default() }
}

fn files_containing(server: &Server, text: &str) -> usize {
    let dir = server.cli(&["config", "get", "dir"]).lines().nth(1).unwrap().to_owned();
    let found = std::process::Command::new("grep").args(["-rl", text, &dir]).output();
    String::from_utf8(found.unwrap().stdout).unwrap().lines().count()
}

fn run() -> EdgeRun {
    EdgeRun { edge: "r1/edge/1".parse().unwrap(), number: 1 }
}

pub(crate) fn session(tenant: &str) -> SessionEntry {
    SessionEntry {
        user: UserKey { tenant: TenantId::new(tenant).unwrap(), user: UserId::new("ann").unwrap() },
        device: DeviceId::new("phone").ok(),
        device_type: "phone".to_owned(),
        run: run(),
        number: 1,
        since_ms: 1,
    }
}

#[tokio::test]
async fn the_in_process_state_passes_the_conformance_suite() {
    suite(&InProcess::default()).await;
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_real_redis_passes_the_conformance_suite_and_all_keys_expire() {
    let Some(server) = Server::start() else { return };
    suite(&Redis::new(REGION, ZONE, options_for(&server)).unwrap()).await;
    let keys = server.cli(&["keys", "*"]);
    assert!(keys.lines().count() > 10);
    for key in keys.lines() {
        assert!(key.starts_with("hearth:{r1/z1"), "{key}");
        // -1 means no expiry. A short-lived key may have expired since it was listed.
        assert_ne!(server.cli(&["pttl", key]).trim().parse::<i64>().unwrap(), -1, "{key}");
    }
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_redis_with_mutual_tls_and_a_password_passes_the_conformance_suite() {
    let Some(server) = Server::start_secured() else { return };
    let access = server.access();
    let pem = |name: &str| access.read(name).into_bytes();
    let options = RedisOptions {
        user: Some(access.user()),
        password: Some(access.read("password")),
        tls: Some(RedisTls {
            ca: Some(pem("ca.pem")),
            client: Some((pem("client.pem"), pem("client.key.pem"))),
        }),
        ..options_for(&server)
    };
    suite(&Redis::new(REGION, ZONE, options.clone()).unwrap()).await;
    for wrong in [
        RedisOptions { password: Some("wrong".into()), ..options.clone() },
        RedisOptions { tls: None, ..options.clone() },
        RedisOptions { tls: Some(RedisTls { ca: None, client: None }), ..options },
    ] {
        assert!(Redis::new(REGION, ZONE, wrong).unwrap().heartbeat(&run()).await.is_err());
    }
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_redis_cluster_passes_the_conformance_suite() {
    let Some(servers) = Server::start_cluster() else { return };
    // The client discovers the other servers.
    suite(
        &Redis::new(REGION, ZONE, RedisOptions { is_cluster: true, ..options_for(&servers[1]) })
            .unwrap(),
    )
    .await;
    let used = servers.iter().filter(|server| server.cli(&["dbsize"]).trim() != "0").count();
    assert_eq!(used, 3);
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_zone_stores_its_data_only_in_its_own_redis() {
    let (Some(eu), Some(us)) = (Server::start(), Server::start()) else { return };
    let servers = BTreeMap::from([(ZoneId(1), options_for(&eu)), (ZoneId(2), options_for(&us))]);
    let regional = RegionCache::in_process().with_redis(REGION, servers).unwrap();
    for (zone, tenant) in [(1, "berlin"), (2, "boston"), (3, "delhi")] {
        regional.zone(ZoneId(zone)).register(&[session(tenant)]).await.unwrap();
    }
    let (eu, us) = (eu.cli(&["keys", "*"]), us.cli(&["keys", "*"]));
    for (keys, own, others) in
        [(eu, "z1/berlin/", ["boston", "delhi"]), (us, "z2/boston/", ["berlin", "delhi"])]
    {
        assert!(keys.lines().count() == 2 && keys.lines().all(|key| key.contains(own)), "{keys}");
        assert!(others.iter().all(|other| !keys.contains(other)), "{keys}");
    }
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn the_circuit_opens_when_redis_is_killed_and_closes_after_a_restart() {
    let Some(mut server) = Server::start() else { return };
    let state =
        Guarded::new(Redis::new(REGION, ZONE, options_for(&server)).unwrap(), "demo".to_owned());
    state.register(&[session("demo")]).await.unwrap();
    server.kill();
    let mut calls = 0;
    while !state.heartbeat(&run()).await.unwrap_err().0.contains("circuit open") {
        calls += 1;
        assert!(calls < 10, "the circuit never opens");
    }
    server.restart();
    let started = Instant::now();
    while state.register(&[session("demo")]).await.is_err() {
        assert!(started.elapsed() < Duration::from_secs(30), "the circuit never closes");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let known = state.sessions(&session("demo").user).await.unwrap();
    assert_eq!(
        known,
        [session("demo")],
        "registered again on an empty server without cached scripts"
    );
}

/// Gives the address of `old` to a new server, and waits until that receives the writes.
async fn fail_over(old: Server, last_command: &[&str]) {
    let new = Server::start().unwrap();
    let state = Guarded::new(Redis::new(REGION, ZONE, options_for(&old)).unwrap(), "demo".into());
    state.register(&[session("demo")]).await.unwrap();
    let address = old.address();
    // The old server stops listening, but keeps its connections.
    assert_eq!(old.cli(last_command).trim(), "OK");
    assert_eq!(old.cli(&["config", "set", "port", "0"]).trim(), "OK");
    assert_eq!(
        new.cli(&["config", "set", "port", address.split_once(':').unwrap().1]).trim(),
        "OK"
    );
    let started = Instant::now();
    while state.register(&[session("demo")]).await.is_err() || old.cli(&["dbsize"]).trim() == "0" {
        assert!(started.elapsed() < Duration::from_secs(30), "stuck after {last_command:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_failover_is_followed_whether_the_old_primary_is_read_only_silent_or_writable() {
    let [Some(a), Some(b), Some(c)] = [(); 3].map(|()| Server::start()) else { return };
    futures_util::future::join_all([
        fail_over(a, &["replicaof", "127.0.0.1", "0"]),
        fail_over(b, &["client", "pause", "60000", "write"]),
        fail_over(c, &["select", "0"]),
    ])
    .await;
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_purge_without_bgsave_completes_only_if_the_replica_is_out_of_reach() {
    for is_denied in [false, true] {
        let start = if is_denied { Server::start } else { Server::start_managed };
        let [Some(primary), Some(replica), Some(mut gone)] = [(); 3].map(|()| start()) else {
            return;
        };
        gone.kill();
        for server in [&primary, &replica].into_iter().filter(|_| is_denied) {
            assert_eq!(server.cli(&["acl", "setuser", "default", "-bgsave"]).trim(), "OK");
        }
        assert_eq!(primary.cli(&["config", "set", "repl-diskless-sync-delay", "0"]).trim(), "OK");
        let state = Redis::new(REGION, ZONE, options_for(&primary)).unwrap();
        state.register(&[session("berlin"), session("boston")]).await.unwrap();
        let (address, closed) = (primary.address(), gone.address());
        let (host, port) = address.split_once(':').unwrap();
        assert_eq!(replica.cli(&["replicaof", host, port]).trim(), "OK");
        replica.wait_until("it has the keys", |it| it.cli(&["keys", "*"]).contains("berlin"));
        let error = state.purge(&|_| false).await.unwrap_err().0;
        assert!(error.contains("replica") && error.contains("without BGSAVE"), "{error}");

        let closed = closed.split_once(':').unwrap().1;
        assert_eq!(replica.cli(&["config", "set", "replica-announce-port", closed]).trim(), "OK");
        assert_eq!(primary.cli(&["client", "kill", "type", "replica"]).trim(), "1");
        let announced = format!("port={closed},state=online");
        primary
            .wait_until("it is back", |it| it.cli(&["info", "replication"]).contains(&announced));
        assert!(state.probe_purge().await.unwrap());
        state.purge(&|user| user.tenant.as_str() == "berlin").await.unwrap();
        let keys = replica.cli(&["keys", "*"]);
        assert!(keys.contains("boston") && !keys.contains("berlin"), "{keys}");
    }
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_server_with_a_snapshot_and_without_bgsave_fails_the_probe_and_the_purge() {
    let Some(server) = Server::start_managed() else { return };
    let state = Redis::new(REGION, ZONE, options_for(&server)).unwrap();
    state.register(&[session("berlin")]).await.unwrap();
    state.purge(&|_| false).await.unwrap();
    assert_eq!(server.cli(&["config", "set", "save", "1 1"]).trim(), "OK");
    server.wait_until("it has saved", |it| !it.cli(&["info"]).contains("rdb_saves:0"));
    assert!(state.probe_purge().await.unwrap_err().0.contains("BGSAVE"));
    assert!(state.purge(&|_| true).await.unwrap_err().0.contains("without BGSAVE"));
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_server_with_files_that_denies_their_rewrite_fails_the_probe_and_the_purge() {
    let Some(server) = Server::start() else { return };
    let state = Redis::new(REGION, ZONE, options_for(&server)).unwrap();
    assert!(!state.probe_purge().await.unwrap());
    assert_eq!(server.cli(&["acl", "setuser", "default", "-bgsave"]).trim(), "OK");
    assert!(!state.probe_purge().await.unwrap(), "there is no file yet");
    assert_eq!(server.cli(&["save"]).trim(), "OK");
    assert!(state.probe_purge().await.unwrap_err().0.contains("BGSAVE"));
    assert!(state.purge(&|_| true).await.unwrap_err().0.contains("bgsave"));
    assert_eq!(server.cli(&["acl", "setuser", "default", "+bgsave", "-bgrewriteaof"]).trim(), "OK");
    assert!(!state.probe_purge().await.unwrap(), "there is no append-only file yet");
    assert_eq!(server.cli(&["config", "set", "appendonly", "yes"]).trim(), "OK");
    assert!(state.probe_purge().await.unwrap_err().0.contains("BGREWRITEAOF"));
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_purge_rewrites_the_append_only_file_and_the_snapshot() {
    let Some(server) = Server::start() else { return };
    let files_with = |text: &str| files_containing(&server, text);
    let state = Redis::new(REGION, ZONE, options_for(&server)).unwrap();
    state.register(&[session("berlin"), session("boston")]).await.unwrap();
    state.purge(&|_| false).await.unwrap();
    assert_eq!(files_with("berlin"), 0, "a server without persistence writes no file");

    assert_eq!(server.cli(&["config", "set", "rdbcompression", "no"]).trim(), "OK");
    assert_eq!(server.cli(&["save"]).trim(), "OK");
    assert_eq!(server.cli(&["config", "set", "appendonly", "yes"]).trim(), "OK");
    state.purge(&|_| false).await.unwrap();
    assert_eq!([files_with("berlin"), files_with("boston")], [2, 2]);
    state.purge(&|user| user.tenant.as_str() == "berlin").await.unwrap();
    assert_eq!([files_with("berlin"), files_with("boston")], [0, 2]);
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_purge_rewrites_the_snapshot_that_a_replica_received() {
    let Some((primary, replica)) = Server::start().zip(Server::start()) else { return };
    for server in [&primary, &replica] {
        for (key, value) in [("rdbcompression", "no"), ("repl-diskless-sync-delay", "0")] {
            assert_eq!(server.cli(&["config", "set", key, value]).trim(), "OK");
        }
    }
    let state = Redis::new(REGION, ZONE, options_for(&primary)).unwrap();
    state.register(&[session("berlin"), session("boston")]).await.unwrap();
    let address = primary.address();
    let (host, port) = address.split_once(':').unwrap();
    assert_eq!(replica.cli(&["replicaof", host, port]).trim(), "OK");
    replica.wait_until("it is synchronized", |replica| {
        replica.cli(&["info", "replication"]).contains("master_link_status:up")
    });
    let files = || ["berlin", "boston"].map(|text| files_containing(&replica, text));
    assert_eq!(files(), [1, 1]);
    state.purge(&|user| user.tenant.as_str() == "berlin").await.unwrap();
    assert_eq!(files(), [0, 1]);

    let with_replicas = |count| {
        let options = RedisOptions { replicas: Some(count), ..options_for(&primary) };
        Redis::new(REGION, ZONE, options).unwrap()
    };
    with_replicas(1).purge(&|_| false).await.unwrap();
    assert_eq!(replica.cli(&["replicaof", "no", "one"]).trim(), "OK");
    primary.wait_until("the replica is disconnected", |primary| {
        primary.cli(&["info", "replication"]).contains("connected_slaves:0")
    });
    let promoted = Redis::new(REGION, ZONE, options_for(&replica)).unwrap();
    for state in [state, with_replicas(1), promoted] {
        let error = state.purge(&|_| true).await.unwrap_err().0;
        assert!(error.contains("[redis] replicas"), "{error}");
    }
    with_replicas(0).purge(&|_| true).await.unwrap();
}

#[tokio::test]
#[ignore = "ci: redis"]
async fn a_purge_rewrites_files_that_the_server_does_not_use() {
    let Some(server) = Server::start() else { return };
    let state = Redis::new(REGION, ZONE, options_for(&server)).unwrap();
    state.register(&[session("berlin")]).await.unwrap();
    let dir = server.cli(&["config", "get", "dir"]).lines().nth(1).unwrap().to_owned();
    std::fs::write(format!("{dir}/dump.rdb"), "berlin").unwrap();
    for (key, value) in [("rdbcompression", "no"), ("appendonly", "yes")] {
        assert_eq!(server.cli(&["config", "set", key, value]).trim(), "OK");
    }
    server.wait_until("the log is written", |server| {
        server.cli(&["info", "persistence"]).contains("aof_rewrite_in_progress:0")
    });
    assert_eq!(server.cli(&["config", "set", "appendonly", "no"]).trim(), "OK");
    assert_eq!(files_containing(&server, "berlin"), 2);
    state.purge(&|_| true).await.unwrap();
    assert_eq!(files_containing(&server, "berlin"), 0);
}

#[test]
fn invalid_addresses_are_rejected_immediately() {
    for servers in [vec![], vec!["redis"], vec![":1"], vec!["a:99999"], vec!["a:1", "b:1"]] {
        let servers: Vec<_> = servers.into_iter().map(str::to_owned).collect();
        let options = RedisOptions { servers, ..RedisOptions::default() };
        assert!(Redis::new(REGION, ZONE, options).is_err());
    }
}
