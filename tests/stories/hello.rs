//! Tests that `hello` needs no other region, and that the session misses nothing after it.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::User;
use serde_json::{Value, json};

const FROM_REPLICA: &str = "hearth_edge_replica_session_starts_total";

/// Connects until a session starts from the replica. On a loaded machine the homes can be faster.
async fn connect_early(mesh: &Mesh, user: &User) -> Socket {
    eventually("a start from the replica", || async {
        let before = mesh.counter(FROM_REPLICA).await;
        let socket = user.connect().await;
        (mesh.counter(FROM_REPLICA).await > before).then_some(socket)
    })
    .await
}

async fn next_in(socket: &mut Socket, id: &str) -> Value {
    socket.next_where("an event", |frame| frame["conversation_id"] == id).await
}

/// Returns the events of a conversation up to the first that satisfies `is_last`.
async fn until(socket: &mut Socket, id: &str, is_last: impl Fn(&Value) -> bool) -> Vec<Value> {
    let mut events = vec![next_in(socket, id).await];
    while !events.last().is_some_and(&is_last) {
        events.push(next_in(socket, id).await);
    }
    events
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_greeted_without_its_homes_and_misses_nothing_after_hello() {
    let mesh = Mesh::for_load_with("three-regions", &["--wan", "--no-services"]);
    let ann = User::new(&mesh, "ap-south", "demo", "ann");
    let bob = User::new(&mesh, "us-east", "demo", "bob");
    let create = |home: &str, durability: &str| {
        let group = json!({"name": "tea", "members": ["bob"], "home_region": home,
                           "durability": durability});
        ann.create_group(group)
    };
    let (kept, left, other) = tokio::join!(
        create("ap-south", "multi-region"),
        create("ap-south", "region"),
        create("eu-west", "region"),
    );
    for id in [&kept, &left, &other] {
        bob.until_joined(id).await;
        ann.send(id, "before").await;
    }

    // The listing has every head, although it is requested before the homes have responded.
    eventually("a complete listing", || async {
        let mut socket = connect_early(&mesh, &bob).await;
        socket.send(json!({"type": "sync", "payload": {"after": {}}})).await.unwrap();
        let done = socket.next_of("sync.done").await;
        (done["payload"]["unknown"] == json!({&kept: 1, &left: 1, &other: 1})).then_some(())
    })
    .await;

    // These changes are committed at the home while the session's watches are still on their way.
    let mut socket = connect_early(&mesh, &bob).await;
    tokio::join!(ann.send(&kept, "after"), async {
        ann.send(&left, "after").await;
        ann.change_members(&left, json!({"remove": ["bob"]})).await;
    });
    ann.send(&left, "secret").await;
    let is_after = |event: &Value| event["payload"]["body"] == "after";
    until(&mut socket, &kept, is_after).await;
    let events = until(&mut socket, &left, |event| event["type"] == "conversation.left").await;
    assert!(events.iter().any(is_after), "{events:?}");
    ann.change_members(&left, json!({"add": ["bob"]})).await;
    assert_eq!(next_in(&mut socket, &left).await["type"], "conversation.joined");

    // No other region can respond, so this `hello` needs no crossing.
    mesh.run_ok(&["region", "kill", "ap-south"]);
    mesh.run_ok(&["region", "kill", "eu-west"]);
    connect_early(&mesh, &bob).await;
}
