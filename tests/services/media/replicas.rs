//! Tests the second copy of a `multi-region` tenant's files.

use std::path::{Path, PathBuf};

use hearth_stories::media::{fetch, filler};
use hearth_stories::mesh::{Mesh, small_world, with_encryption};

use super::*;

const AP: &str = "ap-south";

fn copies_dir(mesh: &Mesh, region: &str) -> PathBuf {
    mesh.dir().join(region).join("services/media/m")
}

fn regions_with(mesh: &Mesh, id: &str) -> Vec<&'static str> {
    let has_file = |region: &&str| {
        let attempts = fs::read_dir(copies_dir(mesh, region).join("demo").join(id));
        attempts.into_iter().flatten().flatten().any(|attempt| attempt.path().join("full").exists())
    };
    [EU, US, AP].into_iter().filter(has_file).collect()
}

async fn until_copies(mesh: &Mesh, id: &str, count: usize) {
    let description = format!("{count} copies of the file");
    eventually(&description, || async { (regions_with(mesh, id).len() == count).then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ready_file_can_be_read_posted_and_deleted_while_its_region_is_dead() {
    let mesh = Mesh::in_world(&small_world());
    let [in_eu, in_us, in_ap] = [EU, US, AP].map(|it| User::new(&mesh, it, "demo", "ann"));
    let (album, content) = (group(&in_us, &[]).await, filler(600_000));
    let (picture, large) = (in_eu.upload(&photo()).await, in_eu.upload(&content).await);
    assert_eq!([&picture, &large].map(|id| regions_with(&mesh, id).len()), [2, 2]);
    let earlier_url = in_ap.metadata(&large).await.body["url"].clone();
    mesh.run_ok(&["region", "kill", EU]);

    let part = fetch("GET", &earlier_url, &[("range", "bytes=5-")], b"").await;
    assert!(part.status() == 206 && part.body()[..] == content[5..]);
    for user in [&in_us, &in_ap] {
        assert!(*user.download(&large).await.body() == content);
        let thumbnail =
            fetch("GET", &user.complete(&picture).await["thumbnail_url"], &[], b"").await;
        assert_eq!(image::load_from_memory(thumbnail.body()).unwrap().width(), 480);
    }
    assert_eq!(regions_with(&mesh, &in_us.upload(b"during the outage").await), [US, AP]);
    delete(&in_us, &send_file(&in_us, &album, &large).await).await;
    until_copies(&mesh, &large, 1).await;
    assert_eq!(fetch("GET", &earlier_url, &[], b"").await.status(), 404);
}

/// Returns the paths of the copies of an object, starting with the one in [`EU`].
fn objects(mesh: &Mesh, id: &str, variant: &str) -> [PathBuf; 2] {
    let regions: [&str; 2] = regions_with(mesh, id).try_into().unwrap();
    regions.map(|region| {
        let mut attempts = fs::read_dir(copies_dir(mesh, region).join("demo").join(id)).unwrap();
        attempts.next().unwrap().unwrap().path().join(variant)
    })
}

fn flip_bit(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Damages an object, and downloads it until it has been replaced.
async fn assert_healed(url: &Value, path: &Path, damage: fn(&Path)) {
    let content = fetch("GET", url, &[], b"").await.into_body();
    damage(path);
    let damaged = fs::read(path).ok();
    eventually("the repair of the copy", || async {
        assert!(*fetch("GET", url, &[], b"").await.body() == content, "damaged bytes were served");
        (fs::read(path).ok() != damaged).then_some(())
    })
    .await;
}

async fn assert_damage_is_never_served(world: &str) {
    let mesh = Mesh::in_world(world);
    let (ann, content) = (User::new(&mesh, EU, "demo", "ann"), filler(600_000));
    let picture = ann.upload(&photo()).await;
    let [thumbnail, _] = objects(&mesh, &picture, "thumbnail");
    let url = ann.metadata(&picture).await.body["thumbnail_url"].take();
    assert_healed(&url, &thumbnail, |path| flip_bit(path, 200)).await;

    let id = ann.upload(&content).await;
    let [near, far] = objects(&mesh, &id, "full");
    let url = ann.metadata(&id).await.body["url"].take();
    assert_healed(&url, &near, |path| fs::write(path, "").unwrap()).await;
    assert_healed(&url, &near, |path| fs::remove_file(path).unwrap()).await;
    assert_healed(&url, &near, |path| flip_bit(path, 300_000)).await;
    // Neither copy is intact, but each block is in one of them.
    flip_bit(&far, 100_000);
    assert_healed(&url, &near, |path| flip_bit(path, 590_000)).await;
    let part = fetch("GET", &url, &[("range", "bytes=262000-530000")], b"").await;
    assert!(part.body()[..] == content[262_000..=530_000]);

    for offset in [0, 300_000] {
        let lost = ann.upload(&content).await;
        objects(&mesh, &lost, "full").iter().for_each(|path| flip_bit(path, offset));
        let url = ann.metadata(&lost).await.body["url"].take();
        let path = url.as_str().unwrap().strip_prefix(&ann.edge).unwrap();
        let download = || hearth_stories::http::request("GET", &ann.edge, path, None, "");
        let response = eventually("a complete response", || async { download().await.ok() }).await;
        assert_eq!((response.status, response.code()), (500, "internal"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_copy_is_served_and_repaired_from_another_region() {
    assert_damage_is_never_served(&small_world()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_damaged_copy_is_repaired_in_an_encrypted_zone() {
    assert_damage_is_never_served(&with_encryption(&small_world())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_file_needs_two_copies_regains_a_lost_one_and_is_purged_from_a_returning_region() {
    let mesh = Mesh::in_world(&small_world());
    let [in_eu, in_ap] = [EU, AP].map(|it| User::new(&mesh, it, "demo", "ann"));
    let obstacles = [US, AP].map(|region| copies_dir(&mesh, region));
    for obstacle in &obstacles {
        fs::create_dir_all(obstacle.parent().unwrap()).unwrap();
        fs::write(obstacle, "").unwrap();
    }
    let id = in_eu.put(b"two copies").await;
    let media = in_eu.request_ok("POST", &format!("/v1/media/{id}/complete"), Value::Null).await;
    assert_eq!(media["state"], "scanning");
    obstacles.iter().for_each(|obstacle| fs::remove_file(obstacle).unwrap());
    assert_eq!(in_eu.complete(&id).await["state"], "ready");
    let message = send_file(&in_ap, &group(&in_ap, &[]).await, &id).await;

    fs::remove_dir_all(copies_dir(&mesh, EU)).unwrap();
    assert_eq!(in_eu.download(&id).await.body(), "two copies");
    mesh.purge("global");
    until_copies(&mesh, &id, 2).await;

    // A posted file loses its markers after a day.
    for region in regions_with(&mesh, &id) {
        fs::remove_dir_all(copies_dir(&mesh, region).with_file_name("due")).unwrap();
    }
    mesh.run_ok(&["region", "kill", EU]);
    delete(&in_ap, &message).await;
    until_copies(&mesh, &id, 1).await;
    mesh.run_ok(&["region", "restore", EU]);
    let purge = || mesh.command(&["admin", "purge", "--zone", "global"]).output().unwrap().status;
    eventually("a complete purge", || async { purge().success().then_some(()) }).await;
    assert!(regions_with(&mesh, &id).is_empty());
}
