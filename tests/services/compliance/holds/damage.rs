//! Legal holds and takeouts whose objects are damaged or have vanished.

use hearth_stories::mesh::{assert_fails, small_world};

use super::*;

/// Returns the files in a folder that contain a text.
fn files_with(folder: &Path, text: &str) -> Vec<PathBuf> {
    if !folder.exists() {
        return Vec::new();
    }
    markers::find(folder, &[text]).into_values().flatten().collect()
}

/// Changes a text in a file, and keeps its size.
fn damage(path: &Path, text: &str) {
    let mut bytes = fs::read(path).unwrap();
    let offset = bytes.windows(text.len()).position(|it| it == text.as_bytes()).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

async fn hold_ann(officer: &User) -> String {
    let hold =
        officer.start_job("legal_hold", json!({"name": "matter", "user_ids": ["ann"]})).await;
    officer.until_job(&hold, "active").await;
    hold
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_names_the_objects_that_are_damaged_in_every_region() {
    let mesh = Mesh::for_load("one-region");
    let [ann, _, _, officer] = people(&mesh);
    let group = ann.group(&[]).await;
    let (early, late) = (ann.upload(b"early-file").await, ann.upload(b"late-file").await);
    ann.post(&group, "text-1", &[&early, &late]).await;
    damage(&files_with(&media_folder(&mesh), "early-file")[0], "early-file");
    let hold = hold_ann(&officer).await;
    assert_eq!(officer.get(&hold).await["lost_objects"], json!([format!("files/{early}")]));

    damage(&files_with(&media_folder(&mesh), "late-file")[0], "late-file");
    for text in ["late-file", "text-1"] {
        damage(&files_with(&folder(&mesh, EU, &hold), text)[0], text);
    }
    let copy = copy_of(&officer, &hold).await;
    assert!(copy.files().is_empty() && copy.texts(&group).is_empty());
    let gap = json!({"conversation_id": group, "first_ver": 1, "last_ver": 2});
    assert_eq!(copy.manifest["gaps"], json!([gap]));
    assert_eq!(copy.manifest["missing_files"].as_array().unwrap().len(), 2);
    assert_eq!(officer.get(&hold).await["lost_objects"].as_array().unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: compliance"]
async fn a_copy_of_a_hold_is_replaced_without_a_purge_and_a_failed_repair_is_reported() {
    let mut mesh = Mesh::in_world(&small_world());
    let [ann, _, _, officer] = people(&mesh);
    let group = ann.group(&[]).await;
    ann.post(&group, "text-1", &[]).await;
    let hold = hold_ann(&officer).await;
    let folders: Vec<_> = mesh.regions().iter().map(|it| folder(&mesh, it, &hold)).collect();
    let copies = || folders.iter().flat_map(|it| files_with(it, "text-1")).collect::<Vec<_>>();
    for copy in copies() {
        damage(&copy, "text-1");
        assert_eq!(copy_of(&officer, &hold).await.texts(&group), ["text-1"]);
        mesh.purge("global");
        assert_eq!(copies().len(), 2);
    }

    let kept = copies().remove(0);
    let others = folders.iter().filter(|folder| !kept.starts_with(folder));
    let repairs: Vec<_> = others.map(|folder| obstruct(&folder.join("changes"))).collect();
    assert_fails(mesh.command(&["admin", "purge", "--zone", "global"]), "too few copies").await;
    mesh.stop();
    repairs.into_iter().for_each(|repair| repair());
    fs::remove_file(kept).unwrap();
    assert_eq!(copies().len(), 1);
    mesh.start();
    eventually("a second copy", || async { (copies().len() == 2).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_takeout_is_not_served_and_can_be_requested_again() {
    let mesh = Mesh::for_load("one-region");
    let [ann, ..] = people(&mesh);
    let takeout = ann.start_job("takeout", json!({})).await;
    let url = download(&ann, &takeout).await.url;
    damage(&files_with(&folder(&mesh, EU, &takeout), "user.json")[0], "user.json");
    let path = url.as_str().unwrap().strip_prefix(&ann.edge).unwrap();
    let response = hearth_stories::http::request("GET", &ann.edge, path, None, "").await.unwrap();
    assert_eq!((response.status, response.code()), (500, "internal"));
    download(&ann, &ann.start_job("takeout", json!({})).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_changes_just_after_a_join_is_recovered_or_named_as_a_gap() {
    let mesh = Mesh::for_load("one-region");
    let [_, bob, _, officer] = people(&mesh);
    let group = bob.group(&[]).await;
    let trimmed = bob.post(&group, "trimmed", &[&bob.upload(b"old-file").await]).await;
    mesh.purge("eu");
    let deleted = bob.post(&group, "deleted", &[]).await;
    let edited = bob.post(&group, "hidden before the hold", &[]).await;
    bob.edit_at(&edited, "at the join").await;
    let hold = hold_ann(&officer).await;

    let repair = obstruct(&folder(&mesh, EU, &hold));
    bob.change_members(&group, json!({"add": ["ann"]})).await;
    bob.unsend_at(&trimmed).await;
    bob.unsend_at(&deleted).await;
    bob.edit_at(&edited, "new").await;
    until_increased(&mesh, COPY_FAILURES, 1).await;
    repair();
    let copy = copy_of(&officer, &hold).await;
    assert_eq!(copy.texts(&group), ["deleted", "new", "at the join", "new"]);
    assert_eq!(copy.files(), ["old-file"]);
    let gap = json!({"conversation_id": group, "first_ver": 2, "last_ver": 2});
    assert_eq!(copy.manifest["gaps"], json!([gap]));
}
