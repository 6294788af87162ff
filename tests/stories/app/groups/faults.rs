//! An application's groups through erasures, restores and the loss of a region.

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use hearth_stories::backups::Backups;
use hearth_stories::user::{User, text};
use hearth_stories::{erasure, eventually, markers};
use serde_json::{Value, json};

use super::{app, app_of, find, freeze, order, start, user};

async fn erase(app: &User, target: Value) {
    erasure::until_state(app, &erasure::request(app, target).await, "hidden").await;
}

async fn assert_exists(app: &User, external_id: &str, id: &str) {
    let again = app.request("POST", "/v1/groups", order(external_id)).await;
    assert_eq!((again.status, &again.body["conversation_id"]), (200, &json!(id)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn erasures_pass_a_freeze_and_leave_no_external_id_or_meta() {
    const GONE: [&str; 4] = ["zqexternal81", "zqerasedmeta27", "zqreplaced53", "zqprofile64"];
    let mesh = start("one-region", "");
    let (app, bob) = (app(&mesh), User::with_roles(&mesh, "demo", "bob", &["tenant_admin"]));
    let (erased, kept) =
        tokio::join!(app.create_group(order(GONE[0])), app.create_group(order("kept")));
    // A bot leaves its groups when its creator is erased.
    let bot = text(&bob.request_ok("POST", "/v1/bots", json!({"name": "helper"})).await["user_id"]);
    app.change_members(&kept, json!({"add": [bot]})).await;
    bob.send(&kept, "promise").await;
    for (id, value) in [(&erased, GONE[1]), (&kept, GONE[2]), (&kept, "zqcurrent95")] {
        let patch = json!({"meta": {"a": value}, "frozen": true});
        app.request_ok("PATCH", &format!("/v1/groups/{id}"), patch).await;
    }
    app.acting_as("bob").request_ok("PATCH", "/v1/users/me", json!({"meta": {"a": GONE[3]}})).await;
    markers::assert_present(mesh.dir(), &GONE);

    erase(&app, json!({"conversation_id": erased})).await;
    erase(&app, json!({"user_id": "bob"})).await;
    app.until_deleted(&kept, 1).await;
    mesh.purge(&text(&app.get(&format!("/v1/groups/{kept}")).await["zone"]));
    markers::assert_absent(mesh.dir(), &GONE, "zqcurrent95");
    assert_eq!(app.code("POST", "/v1/groups", order(GONE[0])).await, "conflict");
    assert_eq!(find(&app, GONE[0]).await, json!([]));
    assert!(!app.get("/v1/conversations").await.to_string().contains(&erased));
    assert_exists(&app, "kept", &kept).await;
    freeze(&app, &kept, false).await;
    eventually("the bot's departure", || async {
        let group = app.get(&format!("/v1/groups/{kept}")).await;
        (!group["members"].to_string().contains(&bot)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn the_erasure_of_a_tenant_removes_its_external_ids_and_their_hashes() {
    let mesh = start("one-region", "");
    let (app, other) = (app(&mesh), app_of(&mesh, "other"));
    let (id, _, kept) = tokio::join!(
        app.create_group(order("zqexternal81")),
        app.create_group(order("zqshared")),
        other.create_group(order("zqshared"))
    );
    let patch = json!({"meta": {"a": "zqerasedmeta27"}, "frozen": true});
    let group = app.request_ok("PATCH", &format!("/v1/groups/{id}"), patch).await;
    let hash = conversation::external_ids::key(&wire::TenantId::new("demo").unwrap(), "zqshared");
    let gone = ["zqexternal81", "zqerasedmeta27", &hash];
    markers::assert_present(mesh.dir(), &gone);

    mesh.run_ok(&["admin", "tenant", "erase", "demo", "--confirm", "demo"]);
    assert_eq!(app.code("POST", "/v1/groups", order("zqshared")).await, "erased");
    mesh.purge(&text(&group["zone"]));
    markers::assert_absent(mesh.dir(), &gone, "zqshared");
    assert_exists(&other, "zqshared", &kept).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn a_restore_keeps_external_ids_and_repeats_a_later_freeze() {
    let mut mesh = start("one-region", "");
    let id = app(&mesh).create_group(order("restored")).await;
    user(&mesh, "ann").send(&id, "secret").await;
    let backups = Backups::of(&mesh);
    freeze(&app(&mesh), &id, true).await;
    app(&mesh).unsend(&id, 1).await;
    backups.restore(&mut mesh, "eu");
    mesh.start();
    assert_exists(&app(&mesh), "restored", &id).await;
    assert_eq!(user(&mesh, "ann").try_send(&id).await, "forbidden");
    app(&mesh).until_deleted(&id, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn external_ids_and_freezes_hold_through_the_loss_of_a_region() {
    let mesh = start("three-regions", "");
    let [app, ann] = [app(&mesh), user(&mesh, "ann")].map(|it| it.in_region(&mesh, "us-east"));
    let homed = |external_id: &str, durability: &str| {
        let mut body = order(external_id);
        body["durability"] = json!(durability);
        body["home_region"] = json!("eu-west");
        body
    };
    let mut groups = Vec::new();
    for durability in ["multi-region", "region"] {
        let id = app.create_group(homed(durability, durability)).await;
        freeze(&app, &id, true).await;
        groups.push((durability, id));
    }
    eventually("replication", || async {
        let inbox = ann.list("/v1/inbox?limit=9", "conversations").await;
        (inbox.iter().filter(|row| row["frozen"] == true).count() == 2).then_some(())
    })
    .await;
    mesh.run_ok(&["region", "kill", "eu-west"]);

    let (existing, new) = (order("region"), homed("new", "region"));
    let failed = tokio::join!(
        app.attempt("POST", "/v1/groups", &existing),
        app.attempt("POST", "/v1/groups", &new)
    );
    assert!(matches!(failed, (None, None)), "{failed:?}");
    assert_eq!(app.status("POST", "/v1/groups", order("new")).await, 201);
    // Both requests wait for the audit log, which must not need a failover.
    let local = app.acting_as("ann").group(&[]).await;
    assert!(app.history(&local, 0).await.is_empty());
    mesh.run_ok(&["region", "failover", "eu-west", "--accept-loss"]);
    for (external_id, id) in groups {
        assert_exists(&app, external_id, &id).await;
        assert_eq!(ann.try_send(&id).await, "forbidden");
        assert!(app.get("/v1/conversations").await.to_string().contains(&id));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn retries_complete_the_creations_that_a_crash_has_interrupted() {
    let mut mesh = start("three-regions", "");
    let orders: Vec<Value> = (0..30).map(|n| order(&n.to_string())).collect();
    let before = app(&mesh);
    let mut requests: FuturesUnordered<_> =
        orders.iter().map(|it| before.request_ok("POST", "/v1/groups", it.clone())).collect();
    // The tables are in different regions, so the other creations are at different steps.
    let first = requests.next().await.unwrap();
    mesh.kill_9();
    drop(requests);
    mesh.start();

    let app = app(&mesh).in_region(&mesh, "ap-south");
    let mut ids = join_all(orders.iter().map(|it| app.create_group(it.clone()))).await;
    assert!(ids.contains(&text(&first["conversation_id"])));
    ids.sort();
    eventually("exactly these groups", || async {
        let listed = app.list("/v1/conversations?limit=100", "conversations").await;
        let mut listed: Vec<String> =
            listed.iter().map(|it| text(&it["conversation_id"])).collect();
        listed.sort();
        (listed == ids).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: app"]
async fn a_former_member_gets_nothing_from_a_group_that_is_being_erased() {
    let mesh = start("three-regions", "");
    let (app, bob) = (app(&mesh), user(&mesh, "bob"));
    let id = app.create_group(order("closed")).await;
    app.send(&id, "missed").await;
    bob.until_joined(&id).await;
    app.change_members(&id, json!({"remove": ["bob"]})).await;
    // An erasure closes the group at once, but cannot finish without this region.
    mesh.run_ok(&["region", "kill", "ap-south"]);
    erasure::request(&app, json!({"conversation_id": id})).await;
    eventually("the closing", || async { (find(&app, "closed").await == json!([])).then_some(()) })
        .await;

    let mut socket = bob.connect().await;
    let payload = json!({"after": {&id: 0}, "ended": [id]});
    socket.send(json!({"type": "sync", "payload": payload})).await.unwrap();
    let is_response = |frame: &Value| frame["type"] == "error" || frame["type"] == "message.new";
    assert_eq!(socket.next_where("a response", is_response).await["payload"]["code"], "not_found");
}
