//! The size of cold history and the object reads of a page.

use std::collections::BTreeMap;

use hearth_stories::ChatLogs;

use super::*;

const BUCKETS: usize = 3;
const READS: &str = r#"hearth_cold_history_reads_total{outcome="ok"}"#;

/// Sends the lines of the logs to one group, each by its author and in a frame of its own.
async fn replay(mesh: &Mesh, count: usize) -> String {
    let logs: Vec<_> = ChatLogs::load().iter().flat_map(|path| fs::read(path).unwrap()).collect();
    let logs = String::from_utf8_lossy(&logs);
    let lines = logs.lines().filter_map(|line| line.split_once("] <")?.1.split_once("> "));
    let lines: Vec<_> = lines.filter(|(_, text)| !text.trim().is_empty()).take(count).collect();
    assert_eq!(lines.len(), count);
    let issuer = auth::DevIssuer::load(&mesh.dir().join("keys")).unwrap();
    let (olga, tenant) = (officer(mesh), "demo".parse().unwrap());
    let name = |nick: &str| nick.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
    let mut authors = BTreeMap::new();
    for (nick, _) in &lines {
        authors.entry(name(nick)).or_insert_with_key(|name| {
            let (user, now_ms) = (name.parse().unwrap(), tasks::clock::unix_ms());
            let token = issuer.issue_with_roles(&tenant, &user, None, &[], 3_600, now_ms);
            User::with_token(mesh.edge(EU), token)
        });
    }
    let group = olga.group(&[]).await;
    for names in Vec::from_iter(authors.keys()).chunks(20) {
        olga.change_members(&group, json!({"add": names})).await;
    }
    for (nick, text) in lines {
        let id = format!("{:032x}", rand::random::<u128>());
        assert!(authors[&name(nick)].send_as(&group, &id, text).await.status < 300);
    }
    group
}

/// After a restart, the push service reads the messages of its last grace period again. On a fast
/// machine, those reach back into the buckets that move.
async fn until_pushed(mesh: &Mesh) {
    let has_caught_up = || async {
        let mut lags = mesh.series().await;
        lags.retain(|name, _| name.starts_with(r#"hearth_consumer_lag_frames{consumer="push","#));
        (!lags.is_empty() && lags.values().all(|frames| *frames < 1.0)).then_some(())
    };
    eventually("the push service to catch up", has_caught_up).await;
}

fn bytes(files: impl IntoIterator<Item = PathBuf>) -> usize {
    files.into_iter().map(|file| file.metadata().unwrap().len() as usize).sum()
}

/// Purges the mesh, and returns the size of its compacted and compressed rows.
async fn table_bytes(mesh: &mut Mesh) -> usize {
    let olga = officer(mesh);
    olga.unsend_at(&olga.post(&olga.group(&[]).await, "forces a rewrite", &[]).await).await;
    mesh.purge("eu");
    mesh.stop();
    let is_journal = |file: &PathBuf| file.extension().is_some_and(|it| it == "jnl");
    let journal = files::list(&mesh.dir().join(EU)).into_iter().find(is_journal).unwrap();
    let copy = tempfile::tempdir().unwrap();
    replace(journal.parent().unwrap(), copy.path());
    let database = fjall::Database::builder(copy.path()).open().unwrap();
    let rows = database.keyspace("projection", Default::default).unwrap();
    rows.rotate_memtable_and_wait().unwrap();
    rows.major_compact().unwrap();
    rows.disk_space() as usize
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: cold-history"]
async fn a_cold_message_takes_a_quarter_of_its_bytes_and_a_page_two_reads() {
    let (world, moved) = (load_world("one-region"), BUCKETS * 2_048);
    let mut mesh = Mesh::in_world(&world);
    let group = replay(&mesh, moved + 200).await;
    until_pushed(&mesh).await;
    let before = table_bytes(&mut mesh).await;
    fs::write(mesh.dir().join("world.toml"), with_cold_history(&world)).unwrap();
    mesh.start();
    let freed = before - table_bytes(&mut mesh).await;
    let (stored, objects) =
        (before / (moved + 200), bytes(files::list(&folder(&mesh, EU))) / moved);
    println!(
        "bytes per message: {stored} in tables, {} of them freed, {objects} in objects",
        freed / moved
    );

    mesh.start();
    let olga = officer(&mesh);
    for (after, expected) in [(2_000, 2), (100, 0), (5_000, 1), (moved, 0)] {
        let before = mesh.counter(READS).await;
        let page =
            olga.get(&format!("/v1/conversations/{group}/messages?after={after}&limit=200")).await;
        assert_eq!(page["messages"].as_array().unwrap().len(), 200);
        assert_eq!(mesh.counter(READS).await - before, expected, "after {after}");
    }
    assert!(4 * objects <= stored);
}
