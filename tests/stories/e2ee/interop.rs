//! A group of three kinds of client: the Rust SDK, the TypeScript SDK (the same core as WebAssembly)
//! and openmls.
//!
//! `tests/soak mls` builds the openmls driver and names it in `HEARTH_OPENMLS_BIN`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use client::Client;
use data_encoding::BASE64;
use futures_util::FutureExt as _;
use hearth_stories::e2ee::{Driver, Offline, Online};
use hearth_stories::mesh::{Mesh, small_world};
use hearth_stories::{eventually, has_node, http, seed};
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom as _;
use rand::{Rng as _, SeedableRng as _};
use ring::hmac;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Mutex;
use wire::ConversationId;
use wire::change::Role;
use wire::client::http::{ChangeMembers, CreateGroup};

use crate::text;

const CHANGES: usize = 200;
const HOME: &str = "eu-west";
/// The members who never leave, and who add and remove the others.
const ADMINS: [&str; 2] = ["rust-0", "ts-0"];
const GUESTS: [&str; 6] = ["rust-1", "rust-2", "rust-3", "ts-1", "ts-2", "openmls"];

#[tokio::test(flavor = "multi_thread")]
async fn both_sdks_compute_the_same_safety_number_and_restore_each_others_backups() {
    if !has_node() {
        return;
    }
    let mesh = Mesh::for_load("one-region");
    let (ann, mut bob) =
        (Online::new(&mesh, "ann").await, Driver::typescript(&Offline::new(&mesh, "bob")).await);
    let id = ann.group(&["bob"]).await;
    let bodies = ["from \"Rust\" 🦀", "from\nTypeScript"];
    ann.send(id, bodies[0]).await;
    bob.ok(json!({"do": "send", "conversation": id, "body": bodies[1]})).await;
    let anns_code = ann.device().back_up().await.unwrap();
    let bobs_code = text(&bob.ok(json!({"do": "backUp"})).await["code"]);

    // Each user gets a second device with the other SDK.
    let (mut new_ann, new_bob) =
        (Driver::typescript(&ann.offline).await, Online::new(&mesh, "bob").await);
    assert_eq!(new_bob.device().restore(&bobs_code).boxed().await.unwrap(), 2);
    assert_eq!(new_bob.read(id).await, bodies);
    new_ann.ok(json!({"do": "restore", "code": anns_code})).await;
    let read = new_ann.ok(json!({"do": "read", "conversation": id})).await;
    assert_eq!([0, 1].map(|n| &read["messages"][n]["body"]), bodies);

    new_bob.prepare(id).await;
    new_ann.ok(json!({"do": "send", "conversation": id, "body": "joined"})).await;
    let participants = ann.device().participants(id).await.unwrap();
    assert_eq!([0, 1].map(|n| participants[n].devices.len()), [2, 2]);
    let bobs = bob.ok(json!({"do": "safetyNumber", "conversation": id, "user": "ann"})).await;
    assert_eq!(bobs["number"], participants[1].safety_number);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: mls"]
async fn three_implementations_agree_through_200_joins_and_leaves_and_two_region_kills() {
    let Some(openmls) = std::env::var_os("HEARTH_OPENMLS_BIN").filter(|_| has_node()) else {
        return test_cluster::skip("the MLS interoperability test needs `tests/soak mls`");
    };
    let mesh = Mesh::in_world(&small_world());
    let mut rng = SmallRng::seed_from_u64(seed());
    let mut devices = BTreeMap::new();
    for user in ADMINS.into_iter().chain(GUESTS) {
        let device = Device::start(Offline::new(&mesh, user), openmls.as_ref());
        devices.insert(user, device.boxed().await);
    }
    let id = create(&mesh, &devices).await;
    let mut members = BTreeSet::from(ADMINS);
    let mut expected = BTreeMap::<&str, BTreeMap<u64, String>>::new();
    for step in 0..CHANGES {
        let guest = GUESTS[rng.random_range(0..GUESTS.len())];
        let (admin, joins) = (ADMINS[rng.random_range(0..2)], !members.remove(guest));
        members.extend(joins.then_some(guest));
        println!("{step}: {admin} {} {guest}", if joins { "adds" } else { "removes" });
        let senders = members.iter().copied().choose_multiple(&mut rng, 2);
        let work = async {
            devices[guest].before_change(id, joins).await;
            devices[admin].change_member(id, guest, joins).await;
            let send = async |user: &str| {
                let body = format!("{user} at step {step}");
                (devices[user].send(id, &body).await, body)
            };
            tokio::join!(send(senders[0]), send(senders[1]))
        };
        let ((first, second), ()) = tokio::join!(work.boxed(), fault(&mesh, id, step).boxed());
        for member in &members {
            expected.entry(member).or_default().extend([first.clone(), second.clone()]);
        }
    }
    // Everyone can then fetch every ciphertext, and the leaves are in the order of `GUESTS`.
    let leaves = GUESTS.into_iter().filter(|guest| members.contains(guest)).map(|it| (it, false));
    for (guest, joins) in leaves.chain(GUESTS.map(|guest| (guest, true))) {
        devices[guest].before_change(id, joins).await;
        devices[ADMINS[0]].change_member(id, guest, joins).await;
    }
    let last = devices[ADMINS[0]].send(id, "last").await;
    assert_eq!(last, 2 * CHANGES as u64 + 1, "a message was lost or doubled");
    for (user, device) in &devices {
        let mut expected = expected.remove(user).unwrap();
        expected.insert(last, "last".into());
        let complete = || async { Some(device.read(id).await).filter(|it| it.contains_key(&last)) };
        assert_eq!(eventually(user, complete).boxed().await, expected, "{user}");
        println!("{user} decrypted {} of {last} messages", expected.len());
    }
    blank_the_left_subtree(id, &devices).boxed().await;
    let view = request(
        &Offline::new(&mesh, "ts-1"),
        "GET",
        &format!("/v1/conversations/{id}/mls"),
        Value::Null,
    )
    .await;
    assert_eq!(view["generation"], 0, "the group was reset");
}

/// Removes the first four of the eight leaves, which changes the shape of every later commit.
async fn blank_the_left_subtree(id: ConversationId, devices: &BTreeMap<&str, Device>) {
    let Device::Rust(owner) = &devices[ADMINS[0]] else { unreachable!() };
    let roles = [("ts-1", Role::Owner), ("rust-3", Role::Owner), (ADMINS[0], Role::Member)];
    let roles = roles.map(|(user, role)| (user.into(), role)).into();
    owner.http().change_members(id, &ChangeMembers { roles, ..Default::default() }).await.unwrap();
    let (gone, kept) = GUESTS.split_at(2);
    for (user, by) in ADMINS.iter().chain(gone).zip(["ts-1", "rust-3"].into_iter().cycle()) {
        devices[by].change_member(id, user, false).await;
    }
    for (user, by) in [("rust-1", "ts-1"), ("ts-0", "rust-3")] {
        devices[by].change_member(id, user, true).await;
        for sender in kept.iter().chain([&user]) {
            let seq = devices[sender].send(id, sender).await;
            for reader in kept.iter().chain([&user]) {
                let read = || async { devices[reader].read(id).await.remove(&seq) };
                assert_eq!(eventually(reader, read).boxed().await, *sender);
            }
        }
        devices[by].change_member(id, user, false).await;
    }
}

async fn create(mesh: &Mesh, devices: &BTreeMap<&str, Device>) -> ConversationId {
    let Device::Rust(owner) = &devices[ADMINS[0]] else { unreachable!() };
    let (encryption, members) = (Some(wire::client::mls::Encryption::Mls), vec![ADMINS[1].into()]);
    let (name, home_region) = ("interop".into(), Some(HOME.into()));
    let group = CreateGroup { name, members, encryption, home_region, ..Default::default() };
    let id = owner.http().create_group(&group).await.unwrap().conversation_id;
    let roles = [(ADMINS[1].into(), Role::Admin)].into();
    owner.http().change_members(id, &ChangeMembers { roles, ..Default::default() }).await.unwrap();
    assert_eq!(acting_region(mesh, id).await, HOME);
    id
}

async fn acting_region(mesh: &Mesh, id: ConversationId) -> String {
    let group =
        request(&Offline::new(mesh, ADMINS[0]), "GET", &format!("/v1/groups/{id}"), Value::Null)
            .await;
    text(&group["acting_region"])
}

/// Kills the home region during steps 50 and 130, and brings it back 30 steps later.
async fn fault(mesh: &Mesh, id: ConversationId, step: usize) {
    let region = async |action: &str| {
        let status = Command::from(mesh.command(&["region", action, HOME])).status().await;
        status.unwrap().success()
    };
    match step {
        49 | 129 => assert_eq!(acting_region(mesh, id).await, HOME),
        50 | 130 => assert!(region("kill").await),
        80 | 160 => {
            assert_ne!(acting_region(mesh, id).await, HOME);
            assert!(region("restore").await);
        }
        100 => {
            eventually("the failback", || async { region("failback").await.then_some(()) }).await
        }
        _ => {}
    }
}

/// Sends a request to any edge that can serve it. Returns the body, which may be a problem.
async fn request(user: &Offline, method: &str, path: &str, body: Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let attempt = || async {
        for edge in &user.edges {
            let response = http::request(method, edge, path, Some(&user.token), body.clone()).await;
            if let Some(response) = response.ok().filter(|it| it.status < 500 && it.status != 429) {
                return Some(response.body);
            }
        }
        None
    };
    eventually(path, attempt).boxed().await
}

enum Device {
    Rust(Client),
    TypeScript(Mutex<Driver>),
    OpenMls(Mutex<OpenMls>),
}

impl Device {
    async fn start(user: Offline, openmls: &Path) -> Self {
        if user.user.starts_with("rust") {
            let Online { client, mut events, offline } = user.connect().await;
            tokio::spawn(async move {
                let _keys = offline;
                while events.next().await.is_some() {}
            });
            return Self::Rust(client);
        }
        if user.user.starts_with("ts") {
            return Self::TypeScript(Mutex::new(Driver::typescript(&user).await));
        }
        let driver = Driver::start(Command::new(openmls).args([&user.user, "d"]));
        let (ver, is_member, texts) = Default::default();
        Self::OpenMls(Mutex::new(OpenMls { driver, user, ver, is_member, texts }))
    }

    /// The SDKs do this by themselves.
    async fn before_change(&self, id: ConversationId, joins: bool) {
        match self {
            Self::OpenMls(member) if joins => member.lock().await.publish().await,
            Self::OpenMls(member) => member.lock().await.catch_up(id).await,
            Self::Rust(_) | Self::TypeScript(_) => {}
        }
    }

    async fn change_member(&self, id: ConversationId, user: &str, joins: bool) {
        let (add, remove) =
            if joins { (vec![user.into()], vec![]) } else { (vec![], vec![user.into()]) };
        match self {
            Self::Rust(client) => {
                let change = ChangeMembers { add, remove, ..Default::default() };
                client.http().change_members(id, &change).await.unwrap();
                assert_eq!(client.device().unwrap().prepare(id).boxed().await.unwrap(), [""; 0]);
            }
            Self::TypeScript(driver) => {
                let command =
                    json!({"do": "members", "conversation": id, "add": add, "remove": remove});
                driver.lock().await.ok(command).await;
            }
            Self::OpenMls(_) => unreachable!("it is not an admin"),
        }
    }

    async fn send(&self, id: ConversationId, body: &str) -> u64 {
        match self {
            Self::Rust(client) => client.send(id, body).await.unwrap().seq,
            Self::TypeScript(driver) => {
                let command = json!({"do": "send", "conversation": id, "body": body});
                driver.lock().await.ok(command).await["seq"].as_u64().unwrap()
            }
            Self::OpenMls(member) => member.lock().await.send(id, body).boxed().await,
        }
    }

    /// Returns the messages that the device can decrypt.
    async fn read(&self, id: ConversationId) -> BTreeMap<u64, String> {
        match self {
            Self::Rust(client) => {
                let history = client.http().history_after(id, 0).await.unwrap().into_iter();
                history
                    .filter(|it| it.body_kind.is_none())
                    .map(|it| (it.seq, it.content.body))
                    .collect()
            }
            Self::TypeScript(driver) => {
                let read = driver
                    .lock()
                    .await
                    .ok(json!({"do": "read", "conversation": id, "after": 0}))
                    .await;
                let messages = read["messages"].as_array().unwrap().iter();
                messages
                    .filter_map(|it| Some((it["seq"].as_u64()?, it["body"].as_str()?.into())))
                    .collect()
            }
            Self::OpenMls(member) => {
                let mut member = member.lock().await;
                member.catch_up(id).await;
                member.texts.clone()
            }
        }
    }
}

/// A client that follows the protocol reference and shares no code with the SDKs.
struct OpenMls {
    driver: Driver,
    user: Offline,
    ver: u64,
    is_member: bool,
    texts: BTreeMap<u64, String>,
}

impl OpenMls {
    async fn publish(&mut self) {
        // A claim whose response is lost with the region uses up a key package.
        let mut packages = Vec::new();
        for _ in 0..3 {
            packages.push(self.driver.ok(json!({"do": "key_package"})).await["key_package"].take());
        }
        let body = json!({"key_packages": packages});
        let answer = request(&self.user, "PUT", "/v1/devices/d/key-packages", body).await;
        assert!(answer["available"].is_u64(), "{answer}");
    }

    async fn catch_up(&mut self, id: ConversationId) {
        let base = format!("/v1/conversations/{id}");
        let head =
            request(&self.user, "GET", &format!("{base}/mls?device_id=d"), Value::Null).await;
        while self.ver < head["ver"].as_u64().unwrap() {
            let path = format!("{base}/changes?after_ver={}", self.ver);
            let page = request(&self.user, "GET", &path, Value::Null).await;
            for change in page["changes"].as_array().unwrap() {
                self.apply(&text(&change["type"]), &change["payload"]).await;
            }
            self.ver = page["ver"].as_u64().unwrap();
        }
    }

    async fn apply(&mut self, kind: &str, change: &Value) {
        let is_own = change["sender"] == "openmls";
        match kind {
            "mls.welcome" if change["devices"].to_string().contains("openmls") => {
                self.driver.ok(json!({"do": "join", "welcome": change["welcome"]})).await;
                self.is_member = true;
            }
            "mls.commit" if is_own => _ = self.driver.ok(json!({"do": "merge"})).await,
            "mls.commit" if self.is_member => {
                let applied =
                    self.driver.ok(json!({"do": "process", "message": change["commit"]})).await;
                self.is_member = applied["removed"] != true;
            }
            // It also tries the messages from after its removal, with the keys that it has left.
            "message.new" if !is_own => {
                let opened = self
                    .driver
                    .ask(&json!({"do": "process", "message": change["ciphertext"]}))
                    .await;
                assert_eq!(opened["ok"], self.is_member, "{change}: {opened}");
                if self.is_member {
                    let field = |name: &str| BASE64.decode(text(&opened[name]).as_bytes()).unwrap();
                    let data = field("data");
                    assert_eq!(tag(&data), field("authenticated_data")[..32]);
                    assert!(
                        field("sender")
                            .starts_with(format!("{}\0", text(&change["sender"])).as_bytes())
                    );
                    let content: Value = serde_json::from_slice(&data[32..]).unwrap();
                    self.texts.insert(change["seq"].as_u64().unwrap(), text(&content["body"]));
                }
            }
            _ => {}
        }
    }

    /// Commits an update, which races with the other sender, and then sends.
    async fn send(&mut self, id: ConversationId, body: &str) -> u64 {
        loop {
            self.catch_up(id).await;
            let name = rand::random::<u64>().to_string();
            let update = self.driver.ok(json!({"do": "update"})).await;
            let commit = json!({"client_msg_id": format!("c{name}"), "commit": update["commit"],
                                "group_info": update["group_info"]});
            let path = format!("/v1/conversations/{id}/mls?device_id=d");
            let mut ack = request(&self.user, "POST", &path, commit).await;
            if ack["code"].is_null() {
                self.catch_up(id).await;
                let content = json!({"conversation_id": id, "client_msg_id": name, "body": body,
                                     "order": {"counter": 1}})
                .to_string();
                let data = [&rand::random::<[u8; 32]>()[..], content.as_bytes()].concat();
                let (tag, data) = (BASE64.encode(&tag(&data)), BASE64.encode(&data));
                let encrypt = json!({"do": "encrypt", "data": data, "authenticated_data": tag});
                let message = json!({"conversation_id": id, "client_msg_id": name,
                                     "ciphertext": self.driver.ok(encrypt).await["message"]});
                ack = request(&self.user, "POST", "/v1/messages?device_id=d", message).await;
            }
            if ack["code"] != "mls_stale_epoch" {
                let seq = ack["seq"].as_u64().unwrap_or_else(|| panic!("{ack}"));
                self.texts.insert(seq, body.to_owned());
                return seq;
            }
        }
    }
}

/// Returns the franking tag of application data.
fn tag(data: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &data[..32]), &data[32..]).as_ref().to_vec()
}
