//! Tests the services through `hearth chat` and the Rust SDK.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use client::http::{PushAddress, ReportAction, Search, WebPushKeys, WebPushSubscription};
use client::{Http, Options};
use hearth_stories::mesh::{Mesh, hearth};
use hearth_stories::terminal::Terminal;
use hearth_stories::{eventually_within, http};
use serde_json::json;
use wire::ConversationId;
use wire::client::http::CreateGroup;

const DEADLINE: Duration = Duration::from_secs(60);

fn sdk(mesh: &Mesh, token: &str) -> Http {
    let edges = client::fixed(vec![mesh.edge("eu-west")]);
    Http::new(&Options::new(Arc::new(net::OsNet), edges, client::fixed_token(token.trim().into())))
}

/// Runs `hearth chat` in `dir` with `lines` as its input, and returns its output.
fn chat(mesh: &Mesh, dir: &Path, (user, group): (&str, ConversationId), lines: &str) -> String {
    let mut chat =
        mesh.command(&["chat", "--plain", "-r", "eu-west", "-u", user, &group.to_string()]);
    let mut chat =
        chat.current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    chat.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    String::from_utf8(chat.wait_with_output().unwrap().stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_terminal_and_the_sdk_reach_every_service() {
    let mesh = Mesh::for_load("one-region");
    let admin = || sdk(&mesh, &mesh.run_ok(&["token", "--user", "ann", "--role", "tenant_admin"]));
    let ann = admin();
    let bob = sdk(&mesh, &mesh.token("bob"));
    let new =
        CreateGroup { name: "deck".into(), members: vec!["bob".into()], ..Default::default() };
    let group = ann.create_group(&new).await.unwrap().conversation_id;
    let (ann_dir, bob_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let content: Vec<u8> = (0..750_000_u32).flat_map(u32::to_le_bytes).collect();
    std::fs::write(ann_dir.path().join("sea chart"), &content).unwrap();

    let lines = "🔥 the lantern is lit\n/upload 'sea chart'\n/hooks add Watch\n";
    let output = chat(&mesh, ann_dir.path(), ("ann", group), lines);
    assert!(output.contains("uploading sea chart: 100 %"), "{output}");
    let hook = output[output.find("/v1/hooks/").expect(&output)..].lines().next().unwrap();
    let posted = http::post(&mesh.edge("eu-west"), hook, "", json!({"body": "eight bells"})).await;
    assert_eq!(posted.status, 200);

    let search = Search { text: "lantern".into(), ..Search::default() };
    eventually_within(DEADLINE, "a hit", || async { bob.search(&search).await.ok()?.hits.pop() })
        .await;
    let lines = "/search lantern\n/jump 1\n/save chart\n/save\n/report spam lantern\n";
    let output = chat(&mesh, bob_dir.path(), ("bob", group), lines);
    for line in [
        "ann: 🔥 the «lantern» is lit",
        "* ▶ ",
        "[file sea chart, 3.00 MB; /save]",
        "<[bot] Watch> eight bells",
        "sea chart was not saved: File exists",
    ] {
        assert!(output.contains(line), "{line} in {output}");
    }
    assert!(std::fs::read(bob_dir.path().join("sea chart")).unwrap() == content);

    let report = ann.open_reports(None).await.unwrap().reports.remove(0);
    assert_eq!(report.message.unwrap().body, "🔥 the lantern is lit");
    ann.resolve_report(&report.report_id, &ReportAction::DeleteMessage).await.unwrap();
    // The terminal's token was newer and had no role, which counts as a demotion.
    registrations_are_created_and_deleted(&admin(), group).await;
    a_mention_rings_the_bell(&mesh, group).await;
}

async fn registrations_are_created_and_deleted(admin: &Http, group: ConversationId) {
    const UNREACHABLE_URL: &str = "http://127.0.0.1:1/";
    admin.delete_hook(group, &admin.hooks(group).await.unwrap()[0].hook_id).await.unwrap();
    assert!(admin.hooks(group).await.unwrap().is_empty());

    let id =
        admin.subscribe(UNREACHABLE_URL, &["reaction"], Some(group)).await.unwrap().subscription_id;
    assert_eq!(admin.subscriptions().await.unwrap()[0].subscription_id, id);
    assert!(!admin.test_subscription(&id).await.unwrap().delivered);
    admin.unsubscribe(&id).await.unwrap();
    admin.delete_bot(&admin.create_bot("Echo").await.unwrap().user_id).await.unwrap();

    // Any point on the curve is a valid key.
    let keys = WebPushKeys { p256dh: admin.vapid_key().await.unwrap(), auth: "A".repeat(22) };
    let subscription = WebPushSubscription { endpoint: UNREACHABLE_URL.into(), keys };
    admin.register_push("desk", &PushAddress::WebPush { subscription }).await.unwrap();
    admin.unregister_push("desk").await.unwrap();
}

async fn a_mention_rings_the_bell(mesh: &Mesh, group: ConversationId) {
    let mut environment = Command::new("script");
    environment.env("HEARTH_DATA", mesh.dir());
    let command = format!("exec {} chat -r eu-west -u bob {group}", hearth().display());
    let Some(terminal) = Terminal::run(environment, &command) else { return };
    terminal.wait_for("●").await;
    assert!(!terminal.output().contains('\x07'));
    let (edge, token) = (mesh.edge("eu-west"), mesh.token("ann"));
    // A message sent before the chat has loaded its inbox counts as history, and does not ring the
    // bell.
    eventually_within(DEADLINE, "the bell", || async {
        let id = rand::random::<u64>().to_string();
        let mention = json!({"conversation_id": group, "client_msg_id": id, "body": "up!", "mentions": ["bob"]});
        http::post(&edge, "/v1/messages", &token, mention).await;
        terminal.output().contains('\x07').then_some(())
    })
    .await;
}
