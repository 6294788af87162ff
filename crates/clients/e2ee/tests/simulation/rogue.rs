//! An attacker's device. It uses MLS directly, sees every request that the server receives, and
//! keeps the secrets of every epoch that it can reach.

use std::collections::BTreeMap;

use mls_member::crypto::{hmac, random};
use mls_member::{Commit, Group, Identity, IdentityKey};
use serde_json::{Value, json};

use crate::encoding::{Field, Header, Name, base64};
use crate::machine::Storage;
use crate::server::Response;
use crate::world::World;

pub(crate) struct Rogue {
    pub(crate) name: Name,
    pub(crate) identity: Identity,
    identity_key: Value,
    world: World,
    package_secrets: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The saved groups by id and epoch. Rejected commits and forks give one epoch several.
    epochs: BTreeMap<(Vec<u8>, u64), Vec<Vec<u8>>>,
    /// The length of the transcript that has been processed.
    learned: usize,
    counter: u64,
}

impl Rogue {
    /// Creates a device that is certified by an identity key of the attacker.
    pub(crate) fn new(world: &World, user: &str, device: &str) -> Self {
        Self::certified(world, Name::new(user, device), &IdentityKey::generate())
    }

    /// Creates a device that is certified by the identity key in a stolen storage.
    pub(crate) fn thief(world: &World, name: Name, stolen: &Storage) -> Self {
        let key = &serde_json::from_str::<Value>(&stolen["keys"]).unwrap()["identity"];
        let key = IdentityKey { public: key["public"].binary(), secret: key["secret"].binary() };
        Self::certified(world, name, &key)
    }

    fn certified(world: &World, name: Name, key: &IdentityKey) -> Self {
        let mut identity = Identity::generate(format!("{}\0{}", name.user, name.device).into());
        identity.certificate = key.certify(&identity.credential, &identity.public_key).unwrap();
        Self {
            name,
            identity,
            identity_key: base64(&key.public),
            world: world.clone(),
            package_secrets: BTreeMap::new(),
            epochs: BTreeMap::new(),
            learned: 0,
            counter: 0,
        }
    }

    /// Creates a user, and joins a conversation as a legitimate member.
    pub(crate) fn member(world: &World, id: &str, user: &str) -> Self {
        let mut rogue = Self::new(world, user, "phone");
        rogue.list_identity();
        world.server().at(id).add(user);
        rogue.join(id).unwrap();
        rogue
    }

    /// Takes the current MLS state of a conversation from a device's storage.
    pub(crate) fn steal_group(&mut self, id: &str, stolen: &Storage) {
        let state: Value = serde_json::from_str(&stolen[&format!("groups/{id}/state")]).unwrap();
        let group_id = self.world.server().at(id).group.id.clone();
        self.keep(group_id, Group::load(&self.identity, &state["group"].binary()).unwrap());
    }

    /// Makes the directory list this device's certifier as the user's identity.
    pub(crate) fn list_identity(&self) {
        self.world.server().directory.user(&self.name.user).identity_key =
            self.identity_key.clone();
    }

    pub(crate) fn list_as_former_identity(&self) {
        let key = self.identity_key.clone();
        self.world.server().directory.user(&self.name.user).former_keys.push(key);
    }

    pub(crate) fn key_package(&mut self) -> Value {
        let package = self.identity.key_package(self.world.now_ms()).unwrap();
        self.package_secrets.insert(package.reference, package.secret);
        base64(&package.message)
    }

    pub(crate) fn publish(&mut self) {
        let body = json!({"last_resort": self.key_package()});
        self.world.server().directory.publish(&self.name, &body).unwrap();
    }

    fn keep(&mut self, group_id: Vec<u8>, mut group: Group) {
        self.epochs.entry((group_id, group.epoch())).or_default().push(group.save().unwrap());
    }

    fn groups(&self, group_id: &[u8], epoch: u64) -> Vec<Group> {
        let saved = self.epochs.get(&(group_id.to_vec(), epoch)).into_iter().flatten();
        saved.map(|saved| Group::load(&self.identity, saved).unwrap()).collect()
    }

    /// Tries every new Welcome and commit.
    fn learn(&mut self) {
        let requests = self.world.server().transcript[self.learned..].to_vec();
        self.learned += requests.len();
        for request in requests.iter().filter(|it| it["commit"].is_string()) {
            let Header { group_id, epoch, .. } = Header::of(&request["commit"]);
            let secret_of = |reference: &[u8]| self.package_secrets.get(reference).cloned();
            let joined = Group::join(&self.identity, &request["welcome"].binary(), &secret_of);
            let apply = |group: Group| group.apply(&request["commit"].binary()).ok()?;
            let applied = self.groups(&group_id, epoch).into_iter().find_map(apply);
            if let Some(group) = applied.or(joined.ok().map(|(group, _)| group)) {
                self.keep(group_id, group);
            }
        }
    }

    /// Returns the content of a message, if any known secret decrypts it.
    pub(crate) fn decrypt(&mut self, ciphertext: &Value) -> Option<Value> {
        self.learn();
        let Header { group_id, epoch, .. } = Header::of(ciphertext);
        let decrypt = |mut group: Group| group.decrypt(&ciphertext.binary()).ok();
        let message = self.groups(&group_id, epoch).into_iter().find_map(decrypt)?;
        Some(serde_json::from_slice(&message.data[32..]).unwrap())
    }

    /// Decrypts as many as it can of all the messages that the server has received.
    pub(crate) fn contents(&mut self) -> Vec<Value> {
        let requests = self.world.server().transcript.clone();
        let ciphertexts = requests.iter().filter_map(|it| it.get("ciphertext"));
        ciphertexts.filter_map(|it| self.decrypt(it)).collect()
    }

    pub(crate) fn read(&mut self) -> Vec<String> {
        self.contents().iter().map(|it| it["body"].text().to_owned()).collect()
    }

    /// Returns this device's state in a conversation's current epoch.
    pub(crate) fn current(&mut self, id: &str) -> Option<Group> {
        self.learn();
        let group = self.world.server().at(id).group.clone();
        self.groups(&group.id, group.mls_epoch).pop()
    }

    pub(crate) fn submit(&mut self, id: &str, commit: Commit) -> Response {
        let body = json!({
            "client_msg_id": base64(&random(9)),
            "commit": base64(&commit.message),
            "welcome": commit.welcome.as_deref().map(base64),
            "group_info": base64(&commit.group_info),
        });
        self.keep(Header::of(&body["commit"]).group_id, commit.next);
        self.world.server().request(
            &self.name,
            "POST",
            &format!("/v1/conversations/{id}/mls"),
            &body,
        )
    }

    pub(crate) fn join(&mut self, id: &str) -> Response {
        let group_info = self.world.server().at(id).group.info.binary();
        self.submit(id, Group::join_externally(&self.identity, &group_info)?)
    }

    /// Joins with the help of the server.
    pub(crate) fn intrude(&mut self, id: &str) {
        self.world.server().is_lax = true;
        self.join(id).unwrap();
    }

    /// Builds a commit that removes the leaves of users, and adds their devices again.
    pub(crate) fn add_again(&self, mut group: Group, users: &[&str]) -> Option<Commit> {
        let claimed = self.world.server().directory.claim(&json!({"user_ids": users}));
        let packages = claimed["key_packages"].list().iter();
        let packages: Vec<_> = packages.map(|it| it["key_package"].binary()).collect();
        let add: Vec<_> = packages.iter().map(Vec::as_slice).collect();
        let leaves = group.leaves().into_iter().filter(|it| users.contains(&&*Name::of(it).user));
        let remove: Vec<_> = leaves.map(|leaf| leaf.index).collect();
        group.commit(&add, &remove, self.world.now_ms()).ok()
    }

    /// Resets the group, and creates a new one with the devices of these users.
    pub(crate) fn recreate(&mut self, id: &str, users: &[&str]) -> Option<Value> {
        let group = Group::create(&self.identity, random(16), self.world.now_ms()).unwrap();
        let commit = self.add_again(group, users)?;
        self.world.server().at(id).reset();
        self.submit(id, commit).ok()
    }

    /// Returns content that is well formed.
    pub(crate) fn compose(&mut self, id: &str, body: &str) -> Value {
        self.counter += 1;
        let order = json!({"counter": self.counter, "after_seq": 0});
        json!({"conversation_id": id, "client_msg_id": body, "body": body, "order": order})
    }

    /// Returns the frame of a message, or `None` if this device is not in the group.
    pub(crate) fn encrypt(&mut self, id: &str, content: &Value) -> Option<Value> {
        let (mut group, key, data) = (self.current(id)?, random(32), content.to_string());
        let tag = hmac(&key, data.as_bytes());
        let ciphertext = base64(&group.encrypt(&[&key, data.as_bytes()].concat(), tag).unwrap());
        self.keep(Header::of(&ciphertext).group_id, group);
        Some(json!({"client_msg_id": content["client_msg_id"], "ciphertext": ciphertext}))
    }

    pub(crate) fn skip_keys(&mut self, id: &str, count: usize) {
        let mut group = self.current(id).unwrap();
        (0..count).for_each(|_| drop(group.encrypt(&[], Vec::new()).unwrap()));
        let group_id = self.world.server().at(id).group.id.clone();
        self.keep(group_id, group);
    }

    pub(crate) fn send(&mut self, id: &str, body: &str) {
        let content = self.compose(id, body);
        let frame = self.encrypt(id, &content).unwrap();
        self.world.server().at(id).append_message(&self.name, &frame);
    }
}
