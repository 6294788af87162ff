//! Users who write to conversations in every region and are then erased. Their conversations are
//! separate from the rest of the load, whose invariants assume that history never changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::future::{join_all, try_join_all};
use serde_json::{Value, json};
use store::simulated::Simulated;
use tokio::time::{Instant, sleep};
use topology::world::Zone;
use wire::service::LateJoin;
use wire::{ConversationId, Durability, TenantId, UserId};

use super::{Phase, Workload};

const WRITE_INTERVAL: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time that an accepted erasure may be missing after a failover has discarded it.
const MISSING_MAX: Duration = Duration::from_secs(8);
/// Time allowed for removing an erased user who was added to a group again.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(90);

/// One user who is erased, and an administrator who shares all their conversations.
pub struct Erasure {
    pub workload: Workload,
    pub store: Arc<Simulated>,
    pub tenant: TenantId,
    pub zone: Zone,
    /// The user to erase. Their id is also part of everything that they write.
    pub user: UserId,
    pub admin: UserId,
}

/// The acknowledged messages of one conversation.
#[derive(Default)]
struct Written {
    by_user: u64,
    by_admin: BTreeSet<String>,
}

impl Erasure {
    /// Creates a group in every home and durability class, a direct conversation, and a group that
    /// the user leaves.
    ///
    /// # Errors
    /// Fails if a request is rejected.
    pub async fn prepare(&self) -> anyhow::Result<Vec<ConversationId>> {
        let profile = json!({"display_name": format!("Dr {}", self.user)});
        self.expect(&self.user, "PATCH", "/v1/users/me", profile).await?;
        let left =
            self.create("/v1/groups", json!({"name": "left", "members": [self.user]})).await?;
        self.expect(&self.user, "POST", "/v1/messages", message(left, &self.user, 0)).await?;
        self.expect(&self.user, "POST", &format!("/v1/groups/{left}/leave"), json!({})).await?;
        let direct = json!({"kind": "direct", "user_id": self.user});
        let mut requests = vec![self.create("/v1/conversations", direct)];
        for home in &self.zone.regions {
            let classes = [Durability::MultiRegion, Durability::Region];
            for durability in classes.into_iter().filter(|class| self.zone.offers(*class)) {
                let home = self.workload.world.region_name(*home);
                let group = json!({"name": "g", "members": [self.user], "home_region": home, "durability": durability});
                requests.push(self.create("/v1/groups", group));
            }
        }
        let chats = try_join_all(requests).await?;
        // During the load, a fault could delay a mention until after the erasure.
        let mention = |id: ConversationId| {
            let mut message = message(id, &self.admin, 0);
            message["mentions"] = json!([self.user]);
            self.expect(&self.admin, "POST", "/v1/messages", message)
        };
        try_join_all(chats.clone().into_iter().map(mention)).await?;
        Ok(chats)
    }

    /// Writes until `delay` after the start of the load, erases the user and checks the result.
    ///
    /// # Errors
    /// Describes the violation of the invariant.
    pub async fn run(&self, chats: &[ConversationId], delay: Duration) -> anyhow::Result<()> {
        self.workload.wait_for(Phase::Load).await;
        // Some sends are still in flight when the erasure starts.
        let until = Instant::now() + delay + 4 * WRITE_INTERVAL;
        let writers = join_all(chats.iter().map(|id| self.write(*id, until)));
        let (written, erasure) = tokio::join!(writers, self.erase(delay));
        let counted = erasure?["counts"]["messages"].as_u64();
        let acked = 1 + written.iter().map(|it| it.by_user).sum::<u64>();
        ensure!(counted >= Some(acked), "{counted:?} of {acked} messages were counted");

        let group = chats.last().context("no conversations")?;
        let (path, add) = (format!("/v1/groups/{group}/members"), json!({"add": [self.user]}));
        // Only an edge that has not learned of the erasure accepts this. No other workload depends on
        // the check, so it stays off.
        fail::cfg("members-unchecked", "return").map_err(anyhow::Error::msg)?;
        let (status, body) = self.request(&self.admin, "POST", &path, add).await;
        let expected = if fail::has_failpoints() { 200 } else { 403 };
        ensure!(status == expected, "POST {path}: {body}");
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        sleep(4 * POLL_INTERVAL).await;
        while let Err(found) = self.check_rows() {
            ensure!(Instant::now() < deadline, "after adding the user again, {found}");
            sleep(POLL_INTERVAL).await;
        }
        try_join_all(chats.iter().zip(&written).map(|(id, it)| self.check_history(*id, it)))
            .await?;
        Ok(())
    }

    async fn write(&self, id: ConversationId, until: Instant) -> Written {
        let mut written = Written::default();
        for n in (1..).take_while(|_| Instant::now() < until) {
            let (kept, erased) = (message(id, &self.admin, n), message(id, &self.user, n));
            let body = kept["body"].to_string();
            let (status, ack) = self.request(&self.admin, "POST", "/v1/messages", kept).await;
            written.by_admin.extend((status < 300).then_some(body));
            let (status, _) = self.request(&self.user, "POST", "/v1/messages", erased).await;
            written.by_user += u64::from(status < 300);
            let path =
                format!("/v1/conversations/{id}/messages/{}/reactions/%F0%9F%94%A5", ack["seq"]);
            self.request(&self.user, "PUT", &path, Value::Null).await;
            sleep(WRITE_INTERVAL).await;
        }
        written
    }

    /// Requests the erasure, and checks the store at the moment when it is reported as hidden.
    async fn erase(&self, delay: Duration) -> anyhow::Result<Value> {
        sleep(delay).await;
        let request = json!({"user_id": self.user});
        let erasure = self.expect(&self.admin, "POST", "/v1/erasures", request).await?;
        self.workload.ledger.timeline.add(self.admin.as_str(), "erasure accepted".to_owned());
        let path = format!("/v1/erasures/{}", erasure["erasure_id"].as_str().unwrap_or_default());
        let mut missing = Duration::ZERO;
        loop {
            sleep(POLL_INTERVAL).await;
            let (status, erasure) = self.request(&self.admin, "GET", &path, Value::Null).await;
            if erasure["state"] == "hidden" {
                self.workload.ledger.timeline.add(self.admin.as_str(), "erasure hidden".to_owned());
                return self.check_rows().map(|()| erasure);
            }
            missing += POLL_INTERVAL * u32::from(status != 200);
            ensure!(missing <= MISSING_MAX, "the accepted erasure is missing: {erasure}");
        }
    }

    /// Checks that no row names the user. Replaced values of the job's queue stay until a purge.
    fn check_rows(&self) -> anyhow::Result<()> {
        let (mut has_control, mut found) = (false, Vec::new());
        for (key, value) in self.store.live_rows(self.zone.id) {
            let row = [&key[..], b" = ", &value[..]].concat();
            let text = String::from_utf8_lossy(&row);
            has_control |= text.contains(self.admin.as_str());
            if text.contains(self.user.as_str()) && !text.contains(LateJoin::TABLE) {
                found.push(row.escape_ascii().to_string());
            }
        }
        ensure!(has_control, "the search does not find the administrator");
        ensure!(found.is_empty(), "{} rows remain, such as {}", found.len(), found[0]);
        Ok(())
    }

    async fn check_history(&self, id: ConversationId, written: &Written) -> anyhow::Result<()> {
        let (mut seq, mut bodies) = (0, BTreeMap::new());
        loop {
            let path = format!("/v1/conversations/{id}/messages?after={seq}&limit=200");
            let page = self.expect(&self.admin, "GET", &path, Value::Null).await?;
            for message in page["messages"].as_array().context("no messages")? {
                seq += 1;
                ensure!(message["seq"] == seq, "seq {seq} is missing in {id}");
                let is_erased = message["sender"] == UserId::ERASED && message["deleted"] == true;
                let is_kept = message["sender"] == self.admin.as_str();
                ensure!((is_erased || is_kept) && message["reactions"][0].is_null(), "{message}");
                *bodies.entry(message["body"].to_string()).or_insert(0) += 1;
            }
            if page["has_more"] != true {
                break;
            }
        }
        match written.by_admin.iter().find(|body| bodies.get(*body) != Some(&1)) {
            Some(body) => bail!("{body} is not in {id} exactly once"),
            None => Ok(()),
        }
    }

    async fn create(&self, path: &str, body: Value) -> anyhow::Result<ConversationId> {
        let mut created = self.expect(&self.admin, "POST", path, body).await?;
        Ok(serde_json::from_value(created["conversation_id"].take())?)
    }

    async fn expect(
        &self,
        user: &UserId,
        method: &str,
        path: &str,
        body: Value,
    ) -> anyhow::Result<Value> {
        let (status, body) = self.request(user, method, path, body).await;
        ensure!(status < 300, "{method} {path}: {body}");
        Ok(body)
    }

    async fn request(&self, user: &UserId, method: &str, path: &str, body: Value) -> (u16, Value) {
        let roles = Vec::from_iter((*user == self.admin).then(|| "tenant_admin".to_owned()));
        self.workload.request((&self.tenant, user, &roles), method, path, body).await
    }
}

fn message(id: ConversationId, sender: &UserId, n: u32) -> Value {
    let text = format!("{sender}-{n}");
    json!({"conversation_id": id, "client_msg_id": text, "body": text})
}
