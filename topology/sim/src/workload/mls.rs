//! Two devices that make a commit for every MLS epoch at the same time, at different edges, and a
//! user whose key packages are claimed. The conversations are separate from the rest of the load.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use mls_rs::client_builder::MlsConfig;
use mls_rs::identity::SigningIdentity;
use mls_rs::identity::basic::{BasicCredential, BasicIdentityProvider};
use mls_rs::{
    CipherSuite, CipherSuiteProvider as _, Client, CryptoProvider as _, Group, MlsMessage,
};
use mls_rs_crypto_rustcrypto::RustCryptoProvider;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use wire::client::mls::Base64;
use wire::{Durability, RegionId, TenantId, UserId};

use super::{Phase, Workload, device, user};

const INTERVAL: Duration = Duration::from_millis(400);
/// Time allowed after the load for the salvage to report what was lost.
const SALVAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// Few enough that an edge verifies them without a thread, which would not be deterministic.
const PACKAGES_PER_REQUEST: usize = 20;

/// One round in this many tests the precondition of sends.
const PRECONDITION_ROUNDS: u32 = 4;

/// The racers of one tenant and home region.
pub struct Race {
    /// The clients' regions.
    pub workloads: [Workload; 2],
    pub tenant: TenantId,
    pub durability: Durability,
    pub home: RegionId,
}

/// The requests that the server has acknowledged and rejected, by `client_msg_id`.
#[derive(Default)]
struct Answers {
    accepted: BTreeSet<String>,
    rejected: BTreeSet<String>,
    /// The commit whose epoch each message is encrypted for.
    encrypted_for: BTreeMap<String, String>,
}

/// An accepted commit.
struct Won<C: MlsConfig> {
    groups: [Group<C>; 2],
    id: String,
    ack: Value,
}

impl Race {
    /// Runs until the end of the load, and then checks the conversation's changes.
    ///
    /// # Errors
    /// Describes the violation of the invariant.
    pub async fn run(&self) -> anyhow::Result<()> {
        let (races, claims) = tokio::join!(Box::pin(self.race()), Box::pin(self.claim()));
        races.and(claims)
    }

    fn user(&self, racer: usize) -> UserId {
        user(&format!("racer-{}-{racer}", self.home.0))
    }

    fn is_loading(&self) -> bool {
        *self.workloads[0].phase.borrow() <= Phase::Load
    }

    async fn request(&self, racer: usize, method: &str, path: &str, body: Value) -> (u16, Value) {
        self.workloads[racer]
            .request((&self.tenant, &self.user(racer), &[]), method, path, body)
            .await
    }

    async fn expect(
        &self,
        racer: usize,
        method: &str,
        path: &str,
        body: Value,
    ) -> anyhow::Result<Value> {
        let (status, body) = self.request(racer, method, path, body).await;
        ensure!(status < 300, "{method} {path}: {body}");
        Ok(body)
    }

    async fn race(&self) -> anyhow::Result<()> {
        let home = self.workloads[0].world.region_name(self.home);
        let group = json!({"name": "race", "members": [self.user(1)], "home_region": home, "encryption": "mls"});
        let id = self.expect(0, "POST", "/v1/groups", group).await?["conversation_id"].take();
        let base = format!("/v1/conversations/{}", id.as_str().context("no id")?);
        let (mls, mut answers) = (format!("{base}/mls"), Answers::default());
        let clients = [client(&self.user(0))?, client(&self.user(1))?];
        let (mut groups, mut races) = (None, 0);
        for round in (0..).take_while(|_| self.is_loading()) {
            let Some(current) = &groups else {
                groups = Box::pin(self.create(&mls, &clients, round)).await?;
                continue;
            };
            let won = Box::pin(self.commit_both(&mls, current, round, &mut answers)).await?;
            groups = None;
            let Some(mut won) = won else { continue };
            Box::pin(self.send_round(&id, &mut won, round, &mut answers)).await?;
            (groups, races) = (Some(won.groups), races + 1);
            sleep(INTERVAL).await;
        }
        let deadline = Instant::now() + SALVAGE_TIMEOUT;
        loop {
            let (missing, lost) = self.check(&self.changes(&base).await?, &answers)?;
            let Some(missing) = missing else {
                let text = format!("raced for {races} MLS epochs, {lost} requests lost");
                self.workloads[0].ledger.timeline.add(self.user(0).as_str(), text);
                return Ok(());
            };
            ensure!(Instant::now() < deadline, "the acknowledged request {missing} is missing");
            sleep(INTERVAL).await;
        }
    }

    /// Sends a message in a new epoch. Some rounds then add a member, and send another message with
    /// the position from before that.
    async fn send_round<C: MlsConfig>(
        &self,
        id: &Value,
        won: &mut Won<C>,
        round: u32,
        answers: &mut Answers,
    ) -> anyhow::Result<()> {
        let mut data = vec![0; 32];
        for field in ["ver", "epoch"] {
            data.extend(won.ack[field].as_u64().context("an incomplete ack")?.to_be_bytes());
        }
        let mut message = |client_msg_id: &str| {
            let message = won.groups[0].encrypt_application_message(b"hi", data.clone())?;
            anyhow::Ok(
                json!({"conversation_id": id, "client_msg_id": client_msg_id, "ciphertext": encode(&message)?}),
            )
        };
        let client_msg_id = format!("m{round}");
        let (status, answer) =
            self.request(0, "POST", "/v1/messages", message(&client_msg_id)?).await;
        ensure!(status < 300 || self.may_fork(), "{client_msg_id}: {answer}");
        answers.accepted.extend((status < 300).then(|| client_msg_id.clone()));
        answers.encrypted_for.insert(client_msg_id, won.id.clone());
        if round.is_multiple_of(PRECONDITION_ROUNDS) {
            let path = format!("/v1/groups/{}/members", id.as_str().context("no id")?);
            self.expect(0, "POST", &path, json!({"add": [format!("guest-{round}")]})).await?;
            let (status, answer) =
                self.request(0, "POST", "/v1/messages", message(&format!("stale{round}"))?).await;
            ensure!(status == 409, "a message that omits a member was not rejected: {answer}");
        }
        Ok(())
    }

    /// Creates the group, after a reset if it exists. Returns `None` if a fork intervened.
    async fn create<C: MlsConfig>(
        &self,
        mls: &str,
        clients: &[Client<C>; 2],
        round: u32,
    ) -> anyhow::Result<Option<[Group<C>; 2]>> {
        let state = self.expect(0, "GET", mls, Value::Null).await?;
        let report = json!({"generation": state["generation"], "mls_epoch": state["mls_epoch"], "device_id": device()});
        self.request(0, "POST", &format!("{mls}/unprocessable"), report).await;
        let package = key_package(&clients[1])?;
        let join = json!({"client_msg_id": format!("j{round}"), "key_package": encode(&package)?});
        self.request(1, "POST", &format!("{mls}/join"), join).await;
        let mut group = clients[0].group_builder()?.build()?;
        let output = group.commit_builder().add_member(package)?.build()?;
        group.apply_pending_commit()?;
        let mut body = bundle(&format!("first{round}"), &output.commit_message, &group)?;
        body["welcome"] = encode(&output.welcome_messages[0])?;
        let (joined, _) = clients[1].join_group(None, &output.welcome_messages[0], None)?;
        Ok((self.request(0, "POST", mls, body).await.0 < 300).then_some([group, joined]))
    }

    /// Posts a commit of each device. Returns the accepted one.
    async fn commit_both<C: MlsConfig>(
        &self,
        mls: &str,
        groups: &[Group<C>; 2],
        round: u32,
        answers: &mut Answers,
    ) -> anyhow::Result<Option<Won<C>>> {
        let post = async |racer: usize| {
            let (mut next, id) = (groups.clone(), format!("c{round}-{racer}"));
            let commit = next[racer].commit(Vec::new())?.commit_message;
            next[racer].apply_pending_commit()?;
            let body = bundle(&id, &commit, &next[racer])?;
            next[1 - racer].process_incoming_message(commit)?;
            anyhow::Ok((self.request(racer, "POST", mls, body).await, next, id))
        };
        let (first, second) = tokio::try_join!(Box::pin(post(0)), Box::pin(post(1)))?;
        let mut accepted = BTreeMap::new();
        for ((status, answer), next, id) in [first, second] {
            if status >= 300 {
                let code = answer["code"].as_str().unwrap_or_default();
                ensure!(
                    code == "mls_stale_epoch" || (self.may_fork() && code == "mls_lost"),
                    "{id}: {answer}"
                );
                answers.rejected.insert(id);
                continue;
            }
            answers.accepted.insert(id.clone());
            // Each side of a fork may accept one, and the later side prevails.
            let side = answer["epoch"].as_u64().filter(|_| self.may_fork());
            ensure!(
                accepted.insert(side, Won { groups: next, id, ack: answer.clone() }).is_none(),
                "two commits were accepted: {answer}"
            );
        }
        let epoch = groups[0].current_epoch();
        ensure!(self.may_fork() || !accepted.is_empty(), "the acknowledged epoch {epoch} was lost");
        Ok(accepted.into_values().next_back())
    }

    fn may_fork(&self) -> bool {
        self.durability == Durability::Region
    }

    async fn changes(&self, base: &str) -> anyhow::Result<Vec<Value>> {
        let (mut changes, mut ver) = (Vec::new(), json!(0));
        loop {
            let path = format!("{base}/changes?after_ver={ver}&limit=200");
            let mut page = self.expect(0, "GET", &path, Value::Null).await?;
            changes.append(page["changes"].as_array_mut().context("no changes")?);
            if page["has_more"] != true {
                return Ok(changes);
            }
            ver = page["ver"].take();
        }
    }

    /// Returns an acknowledged request that is neither present nor reported as lost, and the number
    /// of lost requests.
    fn check(
        &self,
        changes: &[Value],
        answers: &Answers,
    ) -> anyhow::Result<(Option<String>, usize)> {
        let (mut epoch, mut present, mut lost) = (0, BTreeSet::new(), BTreeSet::new());
        for change in changes {
            let id = change["payload"]["client_msg_id"].as_str().unwrap_or_default();
            match change["type"].as_str().unwrap_or_default() {
                "mls.commit" => {
                    epoch += 1;
                    ensure!(
                        change["payload"]["mls_epoch"] == epoch,
                        "epoch {epoch} is not next: {id}"
                    );
                    ensure!(!answers.rejected.contains(id), "the rejected commit {id} took effect");
                    present.insert(id);
                }
                "message.new" => {
                    let commit = answers.encrypted_for.get(id).context("an unknown message")?;
                    ensure!(present.contains(commit.as_str()), "{id} is of a lost epoch");
                    present.insert(id);
                }
                "mls.reset" => epoch = 0,
                "mls.lost" if self.may_fork() => _ = lost.insert(id),
                "mls.lost" => bail!("{id} was lost from a multi-region conversation"),
                _ => {}
            }
        }
        let is_missing =
            |id: &&String| !present.contains(id.as_str()) && !lost.contains(id.as_str());
        Ok((answers.accepted.iter().find(is_missing).cloned(), lost.len()))
    }

    /// Claims the key packages of a user whose stream is in the home region.
    async fn claim(&self) -> anyhow::Result<()> {
        let (workload, mut claimed) = (&self.workloads[1], BTreeSet::new());
        let is_here = |it: &UserId| {
            workload
                .world
                .user_stream_id(&self.tenant, it)
                .is_some_and(|it| it.shard.home == self.home)
        };
        let owner = (0..100).map(|n| user(&format!("publisher-{n}"))).find(is_here);
        let Some(owner) = owner else { return Ok(()) };
        let (client, path) = (client(&owner)?, format!("/v1/devices/{}/key-packages", device()));
        while self.is_loading() {
            let claim = json!({"user_ids": [owner]});
            let answer = self.expect(1, "POST", "/v1/key-packages/claim", claim).await?;
            if let Some(package) = answer["key_packages"][0]["key_package"].as_str() {
                ensure!(claimed.insert(package.to_owned()), "a key package was handed out twice");
            } else {
                let packages = (0..PACKAGES_PER_REQUEST).map(|_| encode(&key_package(&client)?));
                let body = json!({"key_packages": packages.collect::<anyhow::Result<Vec<_>>>()?});
                let (status, answer) =
                    workload.request((&self.tenant, &owner, &[]), "PUT", &path, body).await;
                ensure!(status < 300, "PUT {path}: {answer}");
            }
            sleep(INTERVAL).await;
        }
        ensure!(!claimed.is_empty(), "no key package was handed out");
        Ok(())
    }
}

fn client(user: &UserId) -> anyhow::Result<Client<impl MlsConfig + use<>>> {
    let (crypto, suite) = (RustCryptoProvider::new(), CipherSuite::CURVE25519_AES128);
    let provider = crypto.cipher_suite_provider(suite).context("no cipher suite")?;
    let (secret, public) = provider.signature_key_generate()?;
    let credential = BasicCredential::new(wire::mls::credential(user, &device()));
    let identity = SigningIdentity::new(credential.into_credential(), public);
    let builder =
        Client::builder().crypto_provider(crypto).identity_provider(BasicIdentityProvider);
    Ok(builder.signing_identity(identity, secret, suite).build())
}

fn key_package(client: &Client<impl MlsConfig>) -> anyhow::Result<MlsMessage> {
    Ok(client.generate_key_package_message(Default::default(), Default::default(), None)?)
}

fn bundle(id: &str, commit: &MlsMessage, after: &Group<impl MlsConfig>) -> anyhow::Result<Value> {
    let (commit, group_info) =
        (encode(commit)?, encode(&after.group_info_message_allowing_ext_commit(true)?)?);
    Ok(json!({"client_msg_id": id, "commit": commit, "group_info": group_info}))
}

fn encode(message: &MlsMessage) -> anyhow::Result<Value> {
    Ok(json!(Base64(message.to_bytes()?.into())))
}
