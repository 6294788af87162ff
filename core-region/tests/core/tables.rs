//! Tests of tables that split, through the handle that services use.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::try_join_all;
use service::journal::Journal;
use service::suspensions::{Barred, Suspension, Suspensions};
use service::{Egress, ServiceContext, ServiceContextOptions, Table, parts};
use wire::command::{MeshCommand, TableWrite};
use wire::{Era, ErrorCode, Part, RegionId};

use super::edge::actor;
use super::harness::{Harness, ONE, node};

pub(crate) fn services(harness: &mut Harness) -> ServiceContext {
    let (world, net, dir) = (harness.world.clone(), Arc::new(net::OsNet), PathBuf::new());
    ServiceContext::new(ServiceContextOptions {
        egress: Egress::new(service::egress::Config::default(), &dir, &world, net.clone()).unwrap(),
        mesh: harness.join(&node("r1/worker/1"), true),
        mesh_id: topology::MeshId::default(),
        store: harness.store(RegionId(1)),
        config_dir: dir.clone(),
        world,
        net,
        dir,
    })
}

/// Fills the root, except for `room` bytes.
async fn fill(table: &Table, room: usize) {
    for n in 0..128 {
        let quotes_and_room = if n == 0 { 2 + room } else { 2 };
        table.put(&format!("!{n}"), &"x".repeat(128 * 1024 - quotes_and_room)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_updates_survive_a_split_and_a_takeover() {
    let mut harness = Harness::start(ONE).await;
    let (context, tenant) = (services(&mut harness), actor("demo", "ann").tenant);
    let table = context.table(&tenant, "t");
    let root = context.world.table_id(&tenant, "t").unwrap();
    fill(&table, 10).await;
    let rejected = table.clone().bounded().put("k", &u64::MAX).await;
    assert_eq!(rejected.unwrap_err().code, ErrorCode::QuotaExceeded);

    let keys: Vec<String> = (0..40).map(|n| format!("auth0|{n:02}")).collect();
    let add = |count: Option<u8>| Ok(Some(count.unwrap_or(0) + 1));
    try_join_all(keys.iter().cycle().take(120).map(|key| table.update(key, add))).await.unwrap();
    let owner = harness.owner(&root.shard).await;
    harness.kill(&owner);
    harness.wait_for_owners().await;

    let sizes = async || {
        let parts = parts::scan(|part| table.list_part::<u8>(part, "auth0|")).await.unwrap();
        (parts.len(), parts[0].len(), parts.concat().len())
    };
    assert_eq!(sizes().await, (5, 10, 40));
    let expected: Vec<_> = keys.iter().map(|key| (key.clone(), 3_u8)).collect();
    assert_eq!(table.list::<u8>("auth0|").await.unwrap(), expected);
    assert_eq!(table.page::<u8>("", Some(&keys[4]), 20).await.unwrap(), expected[5..25]);
    let stored = service::table::stored_entries(&*context.store, root).await.unwrap();
    assert_eq!(stored.len(), 128 + 40);

    for key in &keys {
        table.delete(key).await.unwrap();
        assert_eq!(table.update(key, add).await.unwrap(), Some(1));
    }
    assert_eq!(sizes().await, (5, 0, 40));
}

#[tokio::test(start_paused = true)]
async fn a_journal_starts_a_segment_and_the_entries_of_a_full_one_can_still_grow() {
    let mut harness = Harness::start(ONE).await;
    let (context, tenant) = (services(&mut harness), actor("demo", "ann").tenant);
    fill(&context.table(&tenant, "j/0"), 1).await;
    let journal = Journal::new(&context, &tenant, "j");
    let first = journal.append(1, "a", &1_u32).await.unwrap();
    let second = journal.append(2, "b", &2_u32).await.unwrap();
    assert_eq!(journal.head().await.unwrap(), 1);
    journal.update(&first, |_| Ok(Some(1_000_u32))).await.unwrap();
    assert_eq!(journal.page::<u32>(None, 9).await.unwrap(), [(second, 2), (first.clone(), 1_000)]);
    for _ in 0..2 {
        journal.delete(&first).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_of_a_journal_skips_the_full_segments_without_a_listed_entry() {
    let mut harness = Harness::start(ONE).await;
    let (context, tenant) = (services(&mut harness), actor("demo", "ann").tenant);
    let (journal, table) = (Journal::new(&context, &tenant, "j"), context.table(&tenant, "j"));
    let gaps = async || table.get::<serde_json::Value>("gaps").await.unwrap().unwrap().to_string();
    let page = async || {
        let entries = journal.page::<u32>(None, 9).await.unwrap();
        entries.into_iter().map(|(_, value)| value).collect::<Vec<_>>()
    };
    fill(&context.table(&tenant, "j/0"), 0).await;
    journal.append_unlisted(1, "a", &0_u32).await.unwrap();
    assert_eq!(gaps().await, r#"{"0":0}"#);

    // An earlier release has recorded no gaps.
    for head in [5_u32, 20] {
        table.put("head", &head).await.unwrap();
        journal.append(1, "b", &head).await.unwrap();
    }
    assert_eq!(page().await, [20, 5]);
    assert_eq!(gaps().await, r#"{"0":4,"6":19}"#);
    context.table(&tenant, "j/9").put("unread", &9_u32).await.unwrap();
    assert_eq!(page().await, [20, 5]);
}

#[tokio::test(start_paused = true)]
async fn a_write_must_target_a_part_on_the_path_of_its_key_in_its_own_tenant() {
    let mut harness = Harness::start(ONE).await;
    let context = services(&mut harness);
    let root = context.world.table_id(&actor("demo", "ann").tenant, "t").unwrap();
    let write = MeshCommand::Write(TableWrite {
        table: "t".into(),
        key: "k".into(),
        value: None,
        etag: 1,
        if_match: None,
        expires_ms: None,
        may_split: true,
    });
    for id in Part::ROOT.children().map(|part| root.with_part(part)) {
        for tenant in ["demo", "other"] {
            let answer = context.command(id, actor(tenant, "ann"), write.clone()).await;
            assert_eq!(answer.is_ok(), tenant == "demo" && id == root.child("k"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_long_list_of_suspensions_receives_only_the_changes() {
    let mut harness = Harness::start(ONE).await;
    let (context, tenant) = (services(&mut harness), actor("demo", "ann").tenant);
    let list = Suspensions::new(&context, &tenant);
    let user = |n: usize| actor("demo", &format!("user-{n}")).user;
    let suspend = async |n| {
        let (user_id, by, reason) = (user(n), user(999), "spam".to_owned());
        let suspension = Suspension { user_id, reason, by, ts_ms: 1, until_ms: None };
        list.suspend(&suspension, wire::timeline::Stretch::UNKNOWN).await
    };
    let barred = async || {
        let barred = Barred::load(&context, &tenant).await.unwrap();
        [0, 1, 300].map(|n| barred.has_user(&tenant, &user(n)))
    };
    for n in 0..300 {
        suspend(n).await.unwrap();
    }
    let known = list.part_update(Part::ROOT, None).await.unwrap().position;
    assert_eq!(barred().await, [true, true, false]);

    suspend(300).await.unwrap();
    list.change(&user(0), |bars| bars.suspension = None).await.unwrap();
    let update = list.part_update(Part::ROOT, known).await.unwrap();
    assert_eq!((update.is_delta, update.entries.len()), (true, 2));
    assert_eq!(barred().await, [false, true, true]);

    let mut before_restore = known.unwrap();
    before_restore.epoch.0 += 1;
    let update = list.part_update(Part::ROOT, Some(before_restore)).await.unwrap();
    assert_eq!((update.is_delta, update.entries.len()), (false, 300));
}

#[tokio::test(start_paused = true)]
async fn after_a_restore_every_tenant_counts_as_used_until_the_index_is_complete() {
    let mut harness = Harness::start(ONE).await;
    let (context, zone) = (services(&mut harness), harness.world.zones[0].id);
    let mut restore = store::restore::last(&*context.store, zone).await.unwrap();
    restore.era = Era(1);
    store::restore::record(&*context.store, zone, restore).await.unwrap();
    let listed = async || context.tenants_with_table(zone, "hooks").await.unwrap().len();
    assert_eq!(listed().await, context.world.tenants_in(zone).len());
    context.table_index(zone).set_complete(Era(1)).await.unwrap();
    assert_eq!(listed().await, 0);
}
