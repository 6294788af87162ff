//! Tests with a malicious member, the loss of a region, and moves.

use data_encoding::BASE64;
use futures_util::FutureExt as _;
use hearth_stories::e2ee::Online;
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::{eventually, http};
use mls_member::{Commit, Group, Identity};
use ring::hmac;
use serde_json::{Value, json};
use wire::client::http::CreateGroup;
use wire::{ConversationId, Durability};

/// A member who builds MLS messages by hand.
struct Mallory {
    edge: String,
    token: String,
    id: ConversationId,
}

impl Mallory {
    async fn view(&self) -> Value {
        let path = format!("/v1/conversations/{}/mls?device_id=m", self.id);
        http::get(&self.edge, &path, &self.token).await.body
    }

    async fn post(&self, path: &str, body: Value) {
        let response =
            http::post(&self.edge, &format!("{path}?device_id=m"), &self.token, body).await;
        assert!(response.status < 300, "{path}: {}", response.body);
    }

    async fn commit(&self, name: &str, commit: Commit) -> Group {
        let (message, info) = (BASE64.encode(&commit.message), BASE64.encode(&commit.group_info));
        let body = json!({"client_msg_id": name, "commit": message, "group_info": info});
        self.post(&format!("/v1/conversations/{}/mls", self.id), body).await;
        commit.next
    }

    /// Sends `content`, with the franking tag of `franked`.
    async fn send(&self, group: &mut Group, name: &str, content: &Value, franked: &Value) {
        let key = [7; 32];
        let tag =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), franked.to_string().as_bytes());
        let data = [&key[..], content.to_string().as_bytes()].concat();
        let ciphertext = BASE64.encode(&group.encrypt(&data, tag.as_ref().to_vec()).unwrap());
        let body =
            json!({"conversation_id": self.id, "client_msg_id": name, "ciphertext": ciphertext});
        self.post("/v1/messages", body).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn forged_messages_are_rejected_and_a_broken_commit_does_not_stop_the_group() {
    let mesh = Mesh::for_load("one-region");
    let (ann, bob) = (Online::new(&mesh, "ann").await, Online::new(&mesh, "bob").await);
    let id = ann.group(&["bob", "mallory"]).await;
    let mallory = Mallory { edge: ann.offline.edges[0].clone(), token: mesh.token("mallory"), id };
    let info = BASE64.decode(crate::text(&mallory.view().await["group_info"]).as_bytes()).unwrap();
    let identity = Identity::generate(b"mallory\0m".to_vec());
    let mut group = mallory.commit("join", Group::join_externally(&identity, &info).unwrap()).await;

    let content = |name: &str, counter: u64| json!({"conversation_id": id, "body": "hi", "client_msg_id": name, "order": {"counter": counter}});
    let mut edit = content("4", 4);
    edit["edit_of"] = json!(1);
    mallory.send(&mut group, "1", &content("1", 1), &content("1", 1)).await;
    mallory.send(&mut group, "2", &content("2", 2), &json!({"body": "harmless"})).await;
    mallory.send(&mut group, "3", &content("1", 3), &content("1", 3)).await;
    mallory.send(&mut group, "4", &edit, &edit).await;
    let mut expected = vec!["hi", "<not_authentic>", "<not_authentic>", "<not_authentic>"];
    assert_eq!(bob.read(id).await, expected);

    // The server cannot check the membership tag, which ends the message.
    let mut broken = group.commit(&[], &[], tasks::clock::unix_ms()).unwrap();
    *broken.message.last_mut().unwrap() ^= 1;
    mallory.commit("broken", broken).await;
    tokio::join!(ann.prepare(id), bob.prepare(id));
    ann.send(id, "recovered").await;
    bob.send(id, "me too").await;
    expected.extend(["recovered", "me too"]);
    assert_eq!([ann.read(id).await, bob.read(id).await], [&expected[..]; 2]);

    // A reset while Bob is offline.
    let before = mallory.view().await;
    assert_eq!(before["generation"], 1);
    let bob = bob.close().await;
    let report = json!({"device_id": ann.device().keys().device().as_str(),
                        "generation": before["generation"], "mls_epoch": before["mls_epoch"]});
    let path = format!("/v1/conversations/{id}/mls/unprocessable");
    assert_eq!(http::post(&mallory.edge, &path, &ann.offline.token, report).await.status, 204);
    assert_ne!(mallory.view().await["generation"], before["generation"]);
    ann.send(id, "after the reset").await;
    expected.push("after the reset");
    assert_eq!(bob.connect().await.read(id).await, expected);
}

/// A group with `region` durability loses a commit and messages that both devices have applied.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: mls"]
async fn devices_recover_when_their_history_is_lost_with_a_region() {
    let mesh = Mesh::in_world(&small_world());
    let (ann, bob) = (Online::new(&mesh, "ann").await, Online::new(&mesh, "bob").await);
    let _cat = Online::new(&mesh, "cat").await.close().await;
    let (home_region, durability) = (Some("eu-west".to_owned()), Some(Durability::Region));
    let group =
        CreateGroup { members: vec!["bob".into()], home_region, durability, ..Default::default() };
    let (kept, forked) = (ann.create(group.clone()).await, ann.create(group).await);
    for id in [kept, forked] {
        ann.send(id, "replicated").await;
        for edge in &ann.offline.edges {
            let has_message = || async {
                let history = http::history(edge, &id.to_string(), &ann.offline.token).await;
                (history.len() == 1).then_some(())
            };
            eventually("replication", has_message).boxed().await;
        }
    }
    let region = |action: &str, name: &str| _ = mesh.run_ok(&["region", action, name]);
    region("kill", "ap-south");
    region("kill", "us-east");
    // Only the home's lease is needed for these, and it lasts a few seconds.
    let removal = ann.change_members(forked, &[], &["bob"]);
    tokio::join!(ann.send(kept, "stranded"), removal);
    ann.send(forked, "stranded").await;
    assert_eq!(bob.read(kept).await, ["replicated", "stranded"]);
    region("kill", "eu-west");
    region("restore", "us-east");
    region("restore", "ap-south");
    mesh.run_ok(&["region", "failover", "eu-west", "--accept-loss"]);

    for id in [kept, forked] {
        assert_eq!([ann.send(id, "from ann").await, bob.send(id, "from bob").await], [2, 3]);
        let expected = ["replicated", "from ann", "from bob"];
        assert_eq!([ann.read(id).await, bob.read(id).await], [expected; 2]);
    }
    region("restore", "eu-west");
    for member in [&ann, &bob] {
        let salvaged = || async { member.read(kept).await.get(3).cloned() };
        assert_eq!(eventually("the salvage", salvaged).boxed().await, "stranded");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_group_keeps_its_epoch_and_welcomes_through_moves() {
    let mesh = Mesh::in_world(&small_world());
    let (ann, bob) = (Online::new(&mesh, "ann").await, Online::new(&mesh, "bob").await);
    for durability in [Durability::MultiRegion, Durability::Region] {
        let late = format!("late-{durability}");
        let offline = Online::new(&mesh, &late).await.close().await;
        let (home_region, durability) = (Some("eu-west".to_owned()), Some(durability));
        let members = vec!["bob".into()];
        let id = ann
            .create(CreateGroup { members, home_region, durability, ..Default::default() })
            .await;
        let state = async || {
            let path = format!("/v1/conversations/{id}/mls");
            let view = http::get(&ann.offline.edges[0], &path, &ann.offline.token).await.body;
            ["generation", "mls_epoch", "group_info", "devices"].map(|name| view[name].clone())
        };
        let move_to = async |region| {
            let before = state().await;
            mesh.run_ok(&["conversation", "move", &id.to_string(), "--to", region]);
            assert_eq!(ann.http().group(id).await.unwrap().home_region, region);
            assert_eq!(state().await, before);
        };
        bob.send(id, "in eu-west").await;
        move_to("us-east").await;
        ann.change_members(id, &[&late], &[]).await;
        ann.prepare(id).await;
        bob.send(id, "in us-east").await;
        move_to("ap-south").await;
        ann.change_members(id, &[], &["bob"]).await;
        ann.send(id, "in ap-south").await;

        assert_eq!(ann.read(id).await, ["in eu-west", "in us-east", "in ap-south"]);
        let read = offline.connect().await.read(id).await;
        assert_eq!(read, [super::NOT_FOR_DEVICE, "in us-east", "in ap-south"]);
        let [generation, .., devices] = state().await;
        assert_eq!((generation, devices.as_array().map(Vec::len)), (json!(0), Some(2)));
    }
}
