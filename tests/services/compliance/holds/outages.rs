//! Legal holds while a region is away or has lost its files, and after the log has expired.

use hearth_stories::mesh::small_world;
use store::Mark;
use store::embedded::{Embedded, EmbeddedOptions};
use wire::ConversationId;

use super::*;

fn regions_with_copy(mesh: &Mesh, hold: &str, marker: &str) -> Vec<String> {
    let mut regions = mesh.regions();
    regions.retain(|region| {
        let folder = folder(mesh, region, hold);
        folder.exists() && !markers::find(&folder, &[marker]).is_empty()
    });
    regions
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_purge_restores_the_second_copy_of_a_hold_after_a_region_has_lost_its_files() {
    let mesh = Mesh::in_world(&small_world());
    let [ann, _, _, officer] = people(&mesh);
    let group = ann.group(&[]).await;
    let message = ann.post(&group, "text-1", &[&ann.upload(b"file-1").await]).await;
    let hold =
        officer.start_job("legal_hold", json!({"name": "matter", "user_ids": ["ann"]})).await;
    officer.until_job(&hold, "active").await;
    ann.unsend_at(&message).await;
    let copies = || ["text-1", "file-1"].map(|it| regions_with_copy(&mesh, &hold, it).len());
    assert_eq!(copies(), [2, 2]);

    // Both of the original copies are lost, one after the other.
    for region in regions_with_copy(&mesh, &hold, "text-1") {
        fs::rename(
            folder(&mesh, &region, &hold),
            mesh.dir().join(rand::random::<u64>().to_string()),
        )
        .unwrap();
        assert_eq!(copies(), [1, 1]);
        mesh.purge("global");
        assert_eq!(copies(), [2, 2]);
    }
    let copy = copy_of(&officer, &hold).await;
    assert_eq!(copy.texts(&group), ["text-1"]);
    assert_eq!(copy.files(), ["file-1"]);

    // A user's takeout finds an upload in any region.
    for region in mesh.regions() {
        User::new(&mesh, &region, "demo", "ann").upload(region.as_bytes()).await;
    }
    let own = download(&ann, &ann.start_job("takeout", json!({})).await).await;
    assert_eq!(own.files(), ["ap-south", EU, "us-east"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_hold_follows_a_move_outlives_a_region_and_is_released_there_on_its_return() {
    let mesh = Mesh::for_load("three-regions");
    let [ann, _, _, officer] = people(&mesh);
    let group = ann.group(&[]).await;
    ann.post(&group, "text-1", &[&ann.upload(b"file-1").await]).await;
    let hold =
        officer.start_job("legal_hold", json!({"name": "matter", "user_ids": ["ann"]})).await;
    officer.until_job(&hold, "active").await;
    let regions_with = |marker: &str| regions_with_copy(&mesh, &hold, marker);
    assert_eq!([regions_with("text-1").len(), regions_with("file-1").len()], [2, 2]);
    let away = regions_with("text-1").into_iter().find(|region| region != EU).unwrap();

    mesh.run_ok(&["conversation", "move", &group, "--to", &away]);
    ann.unsend_at(&ann.post(&group, "text-2", &[]).await).await;
    mesh.run_ok(&["region", "kill", &away]);
    ann.unsend_at(&ann.post(&group, "text-3", &[]).await).await;
    eventually("two copies", || async { (regions_with("text-3").len() == 2).then_some(()) }).await;
    let copy = copy_of(&officer, &hold).await;
    assert_eq!(copy.texts(&group), ["text-1", "text-2", "text-3"]);
    assert_eq!((copy.files(), &copy.manifest["gaps"]), (vec!["file-1"], &json!([])));

    officer.delete(&hold).await;
    for region in mesh.regions().iter().filter(|region| **region != away) {
        until_gone(&folder(&mesh, region, &hold)).await;
    }
    assert_eq!(regions_with("text-1"), [away.as_str()]);
    mesh.run_ok(&["region", "restore", &away]);
    until_gone(&folder(&mesh, &away, &hold)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_hold_that_loses_the_log_names_the_gap_in_its_manifest() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, _, _, officer] = people(&mesh);
    let group = ann.group(&[]).await;
    let request = json!({"name": "matter", "conversation_ids": [group]});
    let hold = officer.start_job("legal_hold", request).await;
    officer.until_job(&hold, "active").await;
    let repair = obstruct(&folder(&mesh, EU, &hold));
    ann.edit_at(&ann.post(&group, "lost", &[]).await, "edited").await;
    let shard = group.parse::<ConversationId>().unwrap().shard;
    let lag =
        format!(r#"hearth_consumer_lag_frames{{consumer="compliance-holds",shard="{shard}"}}"#);
    eventually("the lag to be reported", || async {
        (mesh.counter(&lag).await >= 2).then_some(())
    })
    .await;
    mesh.stop();
    repair();

    // Expire the log regardless of its consumers, as Cassandra does.
    let (regions, zones) = (vec![(shard.home, EU.into())], vec![(shard.zone, vec![shard.home])]);
    let (embedded, _) = Embedded::open(EmbeddedOptions::new(mesh.dir(), regions, zones)).unwrap();
    let store = embedded.store(shard.home);
    let checkpoint = store.mark(shard, &Mark::Checkpoint).await.unwrap().unwrap();
    store.trim_log(shard, checkpoint.slot).await.unwrap();
    embedded.close();
    drop((store, embedded));

    mesh.start();
    let [ann, _, _, officer] = people(&mesh);
    ann.post(&group, "afterwards", &[]).await;
    let copy = copy_of(&officer, &hold).await;
    assert_eq!(copy.texts(&group), ["edited", "edited", "afterwards"]);
    let gap = json!({"conversation_id": group, "first_ver": 2, "last_ver": 3});
    assert_eq!(copy.manifest["gaps"], json!([gap]));
    let rebuilt = r#"hearth_legal_hold_records_total{source="rebuilt"}"#;
    assert_eq!(mesh.counter(rebuilt).await, 2);
}
