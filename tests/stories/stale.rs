//! Tests that neither a replaced owner nor a returning region contradicts what has been
//! acknowledged in the meantime.

use std::time::Duration;

use hearth_stories::http::HttpResponse;
use hearth_stories::mesh::Mesh;
use hearth_stories::socket::Socket;
use hearth_stories::user::{Retry, User};
use hearth_stories::{HANG_TIMEOUT, eventually, eventually_within};
use serde_json::{Value, json};

use crate::{make_group, text};

/// How long to wait for a response that may rightly never come.
const PATIENCE: Duration = Duration::from_secs(3);

/// A method, a path and a body.
type Request = (&'static str, String, Value);

/// A user at one edge, and the group that the user works with.
struct Caller {
    user: User,
    group: String,
}

impl Caller {
    fn new(mesh: &Mesh, region: &str, user: &str, group: &str) -> Self {
        let user = User::new(mesh, region, "demo", user).retrying(Retry::RateLimited);
        Self { user, group: group.to_owned() }
    }

    /// Returns the final response, or `None` if the request is retryable or stays unanswered.
    async fn attempt(&self, (method, path, body): &Request) -> Option<HttpResponse> {
        tokio::time::timeout(PATIENCE, self.user.attempt(method, path, body)).await.ok()?
    }

    /// Retries a request until it gets a final response, which must be a success.
    async fn ok(&self, request: Request) -> Value {
        let response = eventually(&request.1, || self.attempt(&request)).await;
        assert!(response.status < 300, "{request:?}: {}", response.body);
        response.body
    }

    fn send(&self, id: &str, root: Option<u64>) -> Request {
        let mut message = json!({"conversation_id": self.group, "client_msg_id": id, "body": id});
        if let Some(root) = root {
            message["thread"] = root.into();
            message["reply_to"] = root.into();
        }
        ("POST", "/v1/messages".into(), message)
    }

    fn edit(&self, seq: u64, body: &str) -> Request {
        let path = format!("/v1/conversations/{}/messages/{seq}", self.group);
        ("PATCH", path, json!({"client_msg_id": format!("edit-{body}"), "body": body}))
    }

    /// Builds a request without a body for a path below the conversation.
    fn at(&self, method: &'static str, path: &str) -> Request {
        (method, format!("/v1/conversations/{}/{path}", self.group), Value::Null)
    }

    fn members(&self, change: Value) -> Request {
        ("POST", format!("/v1/groups/{}/members", self.group), change)
    }

    fn group(&self, method: &'static str, body: Value) -> Request {
        (method, format!("/v1/groups/{}", self.group), body)
    }
}

fn isolate_ap_south(mesh: &Mesh, verb: &str) {
    for other in ["eu-west", "us-east"] {
        mesh.run_ok(&["link", verb, "ap-south", other]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_owner_gives_no_final_answer_from_its_stale_state() {
    let mesh = Mesh::up_with(&["--no-services"]);
    let request = json!({"name": "g", "home_region": "ap-south", "durability": "multi-region"});
    let group = make_group(&mesh.edge("ap-south"), &mesh.token("ann"), request).await;
    let [cut_off, ann] = ["ap-south", "eu-west"].map(|it| Caller::new(&mesh, it, "ann", &group));
    let eve = Caller::new(&mesh, "ap-south", "eve", &group);
    cut_off.ok(cut_off.send("one", None)).await;

    isolate_ap_south(&mesh, "cut");
    ann.ok(ann.send("two", None)).await;
    ann.ok(ann.members(json!({"add": ["eve"]}))).await;
    let requests = [
        (&cut_off, cut_off.members(json!({"remove": ["eve"]}))),
        (&cut_off, cut_off.send("reply", Some(2))),
        (&cut_off, cut_off.at("PUT", "messages/2/reactions/%F0%9F%91%8D")),
        (&cut_off, cut_off.at("GET", "threads/2/messages")),
        (&eve, eve.send("hello", None)),
        (&eve, eve.at("GET", "messages")),
    ];
    let attempts = requests.iter().map(|(caller, request)| async move {
        let response = caller.attempt(request).await?;
        Some(format!("{request:?}: {} {}", response.status, response.body))
    });
    let answers = futures_util::future::join_all(attempts).await;
    let answers: Vec<String> = answers.into_iter().flatten().collect();
    assert!(answers.is_empty(), "an isolated region cannot know these answers: {answers:#?}");

    isolate_ap_south(&mesh, "heal");
    cut_off.ok(cut_off.send("reply", Some(2))).await;
    let missing = cut_off.at("PUT", "pins/99");
    assert_eq!(eventually("a rejection", || cut_off.attempt(&missing)).await.status, 404);
}

/// Starts a mesh in which acknowledged changes to a group exist only in `ap-south`, because the other
/// regions are down. Returns `None` if its lease expired before all of them were acknowledged. Also
/// returns a resume ticket from before them, and a second group in which `pam` has removed the other
/// owner.
async fn strand_changes() -> Option<(Mesh, String, Value, String)> {
    let mesh = Mesh::with_services("[moderation]\n");
    let request = json!({"name": "h", "home_region": "ap-south", "durability": "region", "members": ["oli", "rex"]});
    let pam = Caller::new(&mesh, "ap-south", "pam", "");
    let created = pam.ok(("POST", "/v1/groups".into(), request)).await;
    let pam = Caller { group: text(&created["conversation_id"]), ..pam };
    pam.ok(pam.members(json!({"roles": {"oli": "owner"}}))).await;

    let members = ["bob", "cid", "dan"];
    let request = json!({"name": "g", "home_region": "ap-south", "durability": "region", "members": members, "history_visibility": "joined"});
    let ann = Caller::new(&mesh, "ap-south", "ann", "");
    let created = ann.ok(("POST", "/v1/groups".into(), request)).await;
    let ann = Caller { group: text(&created["conversation_id"]), ..ann };
    ann.ok(ann.send("10", None)).await;
    ann.ok(ann.edit(1, "15")).await;
    let (_, ticket) = connect(&ann.user).await;

    mesh.run_ok(&["region", "kill", "eu-west"]);
    mesh.run_ok(&["region", "kill", "us-east"]);
    for request in [
        ann.edit(1, "20"),
        ann.at("PUT", "messages/1/reactions/%F0%9F%91%8D"),
        ann.at("PUT", "pins/1"),
        ann.members(json!({"remove": ["cid", "dan"], "roles": {"bob": "admin"}})),
        ann.group("PATCH", json!({"name": "stranded"})),
        ann.send("root", None),
        ann.at("PUT", "messages/2/reactions/%F0%9F%91%8D"),
        ann.send("reply", Some(2)),
    ] {
        let response = ann.attempt(&request).await?;
        assert!(response.status < 300, "{request:?}: {}", response.body);
    }
    assert_eq!(pam.attempt(&pam.members(json!({"remove": ["oli"]}))).await?.status, 200);
    Some((mesh, ann.group, ticket, pam.group))
}

/// Opens a session, and returns it with its resume ticket.
async fn connect(user: &User) -> (Socket, Value) {
    let mut socket = Socket::open(&user.edge, &user.token).await.expect("the upgrade succeeds");
    let ticket = socket.next_of("hello").await["payload"]["resume"].take();
    (socket, ticket)
}

/// Catches up in a new session. Returns the body of each message and the reason of each reset.
async fn catch_up(user: &User, kind: &str, payload: Value) -> Vec<String> {
    let (mut socket, _) = connect(user).await;
    socket.send(json!({"type": kind, "payload": payload})).await.unwrap();
    let mut received = Vec::new();
    loop {
        let frame = socket.next_where("sync.done", |_| true).await;
        match text(&frame["type"]).as_str() {
            "message.new" => received.push(text(&frame["payload"]["body"])),
            "sync.reset" => received.push(text(&frame["payload"]["reason"])),
            "error" => socket.send(json!({"type": "sync", "payload": payload})).await.unwrap(),
            "sync.done" => return received,
            _ => {}
        }
    }
}

/// Checks the clients whose position is the stranded message that "meanwhile" has replaced.
async fn assert_no_message_is_skipped(ann: &Caller, ticket: &Value) {
    let Caller { user, group } = ann;
    let page = ann.ok(ann.at("GET", "messages")).await;
    let [old, new] = [0, 1].map(|index| &page["messages"][index]);
    for (field, unit) in [("after", "seq"), ("after_ver", "ver")] {
        let resume = json!({"ticket": ticket, field: {group: new[unit]}});
        assert_eq!(catch_up(user, "resume", resume).await, ["meanwhile"], "{field}");
        for (position, epoch, expected) in
            [(new, old, &["ahead"][..]), (old, old, &["meanwhile"]), (new, new, &[])]
        {
            let sync = json!({field: {group: position[unit]}, "epochs": {group: epoch["epoch"]}});
            assert_eq!(catch_up(user, "sync", sync.clone()).await, expected, "{sync}");
        }
    }
}

/// Checks a member who joined between the failover and the salvage.
async fn assert_recovered_messages_are_withheld(eve: &Caller, mut socket: Socket) {
    for seq in [3, 4] {
        let frame = socket.next_where("a message", |it| it["type"] == "message.new").await;
        assert!(frame["payload"]["seq"] == seq && frame["payload"]["deleted"] == true, "{frame}");
    }
    let pages =
        ["messages", "threads/3/messages", "changes?after_ver=0"].map(|it| eve.at("GET", it));
    for request in pages.into_iter().chain([("GET", "/v1/inbox".into(), Value::Null)]) {
        let page = eve.ok(request).await.to_string();
        assert!(!page.contains(r#":"root""#) && !page.contains(r#":"reply""#), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_keeps_newer_changes_and_the_threads_of_stranded_replies() {
    let (mesh, group, ticket, pams_group) =
        eventually_within(3 * HANG_TIMEOUT, "stranded changes", strand_changes).await;
    mesh.run_ok(&["region", "kill", "ap-south"]);
    mesh.run_ok(&["region", "restore", "eu-west"]);
    mesh.run_ok(&["region", "restore", "us-east"]);
    eventually("the failover", || async {
        mesh.run(&["region", "failover", "ap-south", "--accept-loss"])
            .status
            .success()
            .then_some(())
    })
    .await;
    let ann = Caller::new(&mesh, "eu-west", "ann", &group);
    assert_eq!(ann.ok(ann.send("meanwhile", None)).await["seq"], 2, "the root is stranded");
    ann.ok(ann.edit(1, "30")).await;
    // Except for adding eve, these change nothing on this side of the fork.
    ann.ok(ann.at("DELETE", "messages/1/reactions/%F0%9F%91%8D")).await;
    ann.ok(ann.at("DELETE", "pins/1")).await;
    ann.ok(ann.members(json!({"add": ["cid", "eve"], "roles": {"bob": "member"}}))).await;
    ann.ok(ann.group("PATCH", json!({"name": "g"}))).await;
    assert_no_message_is_skipped(&ann, &ticket).await;
    let eve = Caller::new(&mesh, "eu-west", "eve", &group);
    let (socket, _) = connect(&eve.user).await;
    let user = User::with_roles(&mesh, "demo", "root", &["tenant_admin"]);
    let root = Caller { user, group: pams_group };
    root.ok(("PUT", "/v1/moderation/suspensions/pam".into(), json!({"reason": "spam"}))).await;

    mesh.run_ok(&["region", "restore", "ap-south"]);
    let messages = eventually("the salvage", || async {
        let page = ann.ok(ann.at("GET", "messages")).await;
        page["messages"].as_array().filter(|messages| messages.len() == 4).cloned()
    })
    .await;
    let view = ann.ok(ann.group("GET", Value::Null)).await;
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let members = view["members"].as_array().unwrap().iter();
    let roles: Vec<Value> = members.map(|it| json!([it["user_id"], it["role"]])).collect();
    assert_eq!(
        json!({
            "body": messages[0]["body"],
            "reactions": count(&messages[0]["reactions"]),
            "reply": [messages[3]["thread"], messages[3]["reply_to"]],
            "pins": count(&view["pins"]),
            "name": view["name"],
            "roles": roles,
        }),
        json!({
            "body": "30",
            "reactions": 0,
            "reply": [3, 3],
            "pins": 0,
            "name": "g",
            "roles": [["ann", "owner"], ["bob", "member"], ["cid", "member"], ["eve", "member"]],
        })
    );

    assert_recovered_messages_are_withheld(&eve, socket).await;
    let cid = Caller::new(&mesh, "us-east", "cid", &group);
    assert_eq!(cid.ok(cid.at("GET", "messages")).await["messages"][2]["body"], "root");

    eventually("a successor for the suspended owner", || async {
        let view = root.ok(root.group("GET", Value::Null)).await;
        let rex = &view["members"][1];
        (rex["user_id"] == "rex" && rex["role"] == "owner").then_some(())
    })
    .await;

    // The home region still has its rows about the first message with seq 2.
    eventually("the failback", || async {
        mesh.run(&["region", "failback", "ap-south"]).status.success().then_some(())
    })
    .await;
    let ann = Caller::new(&mesh, "ap-south", "ann", &group);
    let page = ann.ok(ann.at("GET", "messages")).await;
    let annotations = [1, 2].map(|index| {
        let message = &page["messages"][index];
        (count(&message["reactions"]), message["thread_replies"].as_u64())
    });
    assert_eq!(annotations, [(0, None), (1, Some(1))]);
}
