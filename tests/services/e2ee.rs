//! Searches everything that the server keeps or sends on for the plaintext of an encrypted
//! conversation. A plain conversation with the same activity is the control.

use std::fs;

use futures_util::FutureExt as _;
use hearth_stories::e2ee::Online;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::push::Receivers;
use hearth_stories::{eventually, http, markers};
use serde_json::json;
use test_cluster::Redis;
use wire::ConversationId;
use wire::client::http::CreateGroup;
use wire::client::{AttachmentPayload, MessageContent, Meta};

/// A body, its edit, a `meta`, and the name and the content of a file.
type Markers = [&'static str; 5];
const SECRET: Markers = ["zqbody71", "zqedit72", "zqmeta73", "zqname74", "zqfile75"];
const CONTROL: Markers = ["zqbody81", "zqedit82", "zqmeta83", "zqname84", "zqfile85"];

/// Lets Ann use an encrypted and a plain group with Bob, and returns the groups in that order.
async fn talk(mesh: &Mesh, ann: &Online) -> [ConversationId; 2] {
    let bob = Online::new(mesh, "bob").await.close().await;
    let plain =
        CreateGroup { name: "plain".into(), members: vec!["bob".into()], ..Default::default() };
    let groups =
        [ann.group(&["bob"]).await, ann.http().create_group(&plain).await.unwrap().conversation_id];
    let sealed = ann.device().upload(SECRET[3], "text/plain", SECRET[4].into(), |_, _| {}).boxed();
    let open = ann.http().upload(CONTROL[3], std::io::Cursor::new(CONTROL[4]), |_, _| {}).boxed();
    let files = [sealed.await.unwrap(), AttachmentPayload::new(open.await.unwrap().media_id)];
    for ((id, words), file) in groups.into_iter().zip([SECRET, CONTROL]).zip(files) {
        let (meta, attachments) = (Meta::new(json!(words[2]).to_string()), vec![file]);
        let content = MessageContent { meta, attachments, ..MessageContent::text(words[0]) };
        ann.client.queue(id, ann.client.new_message_id(), content).await.unwrap().await.unwrap();
        let seq = ann.send(id, "draft").await;
        let edit = json!({"client_msg_id": "edit", "body": words[1]}).to_string();
        ann.http().edit(id, seq, &serde_json::from_str(&edit).unwrap()).await.unwrap();
    }
    let bob = bob.connect().await;
    for (id, words) in groups.into_iter().zip([SECRET, CONTROL]) {
        eventually("the edit", || async { (bob.read(id).await == words[..2]).then_some(()) }).await;
    }
    groups
}

/// Returns the markers that occur in `text`, also inside base64.
fn occurring(text: &str, markers: &[&'static str]) -> Vec<&'static str> {
    let encoded = |marker: &str, skip: usize| {
        let whole = &marker.as_bytes()[skip..];
        data_encoding::BASE64.encode(&whole[..whole.len() / 3 * 3])
    };
    let occurs =
        |marker: &str| text.contains(marker) || (0..3).any(|n| text.contains(&encoded(marker, n)));
    markers.iter().copied().filter(|marker| occurs(marker)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_plaintext_reaches_the_files_the_logs_or_the_export() {
    let dir = tempfile::tempdir().unwrap();
    let (world, log) = (dir.path().join("world.toml"), dir.path().join("log"));
    fs::write(&world, small_world()).unwrap();
    let mesh = Mesh::up_tracing_to(&log, &["--world", world.to_str().unwrap()]);
    let ann = Online::new(&mesh, "ann").await;
    let groups = talk(&mesh, &ann).boxed().await;

    let export = mesh.command(&["export", "file", "out", "--zone", "global", "--cursor", "c"]);
    let mut export = tokio::process::Command::from(export);
    let _export = export.current_dir(dir.path()).kill_on_drop(true).spawn().unwrap();
    let exported = eventually("both edits in the export", || async {
        let text = fs::read_to_string(dir.path().join("out")).ok()?;
        let has_edit = |id: &ConversationId| {
            text.lines()
                .any(|line| line.contains(&id.to_string()) && line.contains("message.edited"))
        };
        (groups.iter().all(has_edit) && text.ends_with('\n')).then_some(text)
    })
    .await;
    assert_eq!(occurring(&exported, &[SECRET, CONTROL].concat()), CONTROL[..4]);

    for region in mesh.regions() {
        let dir = mesh.dir().join(region);
        eventually("replication", || async { markers::find(&dir, &CONTROL[1..2]).pop_first() })
            .await;
    }
    markers::assert_present(mesh.dir(), &CONTROL);
    markers::assert_absent(mesh.dir(), &SECRET, CONTROL[0]);
    // The log has no text of either group, so its control is that it includes debug output.
    let logged = fs::read_to_string(log).unwrap();
    assert!(logged.contains("DEBUG"));
    assert_eq!(occurring(&logged, &SECRET), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: push"]
async fn no_plaintext_reaches_a_push_provider() {
    let Some(receivers) = Receivers::start(&[]) else { return };
    let mesh = Mesh::with_services(&format!("[push]\ngrace_ms = 0\n{}", receivers.services("")));
    let ann = Online::new(&mesh, "ann").await;
    let (edge, bob) = (&ann.offline.edges[0], mesh.token("bob"));
    let registered =
        http::call("PUT", edge, "/v1/devices/phone/push", &bob, receivers.browser("bob"));
    assert!(registered.await.status < 300);
    let _bob = Online::new(&mesh, "bob").await.close().await;
    let plain = ann.http().open_direct("bob").await.unwrap().conversation_id;
    for (id, word) in [(ann.group(&["bob"]).await, SECRET[0]), (plain, CONTROL[0])] {
        ann.send(id, word).await;
        receivers.wait_for("bob", |push| push.to_string().contains(&id.to_string())).await;
    }
    let pushed = json!(receivers.sent_to("bob")).to_string();
    assert_eq!(occurring(&pushed, &[SECRET[0], CONTROL[0]]), [CONTROL[0]]);
}

/// Redis holds no messages of any conversation, so the control is a device id.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: redis"]
async fn no_plaintext_reaches_redis() {
    let Some(redis) = Redis::start() else { return };
    // The slow log then records every command with its arguments.
    _ = redis.cli(&["config", "set", "slowlog-log-slower-than", "0", "slowlog-max-len", "1000000"]);
    let mesh = Mesh::up_with(&["--redis", &format!("global={}", redis.address())]);
    let ann = Online::new(&mesh, "ann").await;
    talk(&mesh, &ann).boxed().await;
    let commands = eventually("the session in Redis", || async {
        let commands = redis.cli(&["slowlog", "get", "-1"]);
        commands.contains(ann.device().keys().device().as_str()).then_some(commands)
    })
    .await;
    assert_eq!(occurring(&commands, &SECRET), [""; 0]);
}
