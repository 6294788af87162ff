//! Scripted requests on both sides of a fork, for conflicts that the random load does not produce.
//! Each script has its own group and users. The times match the faults of `tests/fork-scripts.toml`.

mod app;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use conversation::log::LogFrame;
use conversation::projection::{Kind, project_all};
use serde_json::{Value, json};
use store::Store;
use tokio::time::{Instant, sleep, sleep_until};
use wire::change::Recorded;
use wire::{ConversationId, Slot, TenantId, UserId};

use super::{Phase, Workload, user};
use crate::salvage::check_republished;

/// When each group's first message is sent. It reaches every region.
const REPLICATING: Duration = Duration::from_millis(2_200);
/// When the home still acknowledges changes, but no longer replicates them.
const STRANDING: Duration = Duration::from_millis(6_200);
/// Shortly before the home is lost.
const BEFORE_LOSS: Duration = Duration::from_millis(8_000);
/// When the successor has taken over.
const FAILED_OVER: Duration = Duration::from_millis(20_000);
/// When the successor's rows do not reach the third region.
const LAGGING: Duration = Duration::from_millis(28_100);
/// Time allowed for the announcement of a change to reach every region.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(300);
/// Short enough for a distant node to expire a group's first message before the partition.
const RETENTION: Duration = Duration::from_secs(3);
/// Maximum number of frames read from a shard's log.
const FRAMES_MAX: usize = 10_000;

/// The edges and the replica of one region.
pub struct Site {
    pub workload: Workload,
    pub store: Arc<dyn Store>,
}

/// The regions, by their role in the failover.
pub struct Regions {
    pub home: Site,
    pub successor: Site,
    pub third: Site,
}

/// A conflict to provoke.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script {
    /// A replica has a change, but not the row of its message.
    MissingRow,
    /// Like `MissingRow`, but the replica has a lost message with the same seq.
    LostRow,
    /// A message is due to expire while its home cannot replicate.
    Expiry,
    /// A stranded receipt has a higher seq than a later one.
    Receipt,
    /// A member joins between a stranded message and its salvage.
    LaterMember,
    /// Several messages are stranded together with their edits.
    Edits,
    /// A user whose ban is stranded becomes the owner by succession.
    Ban,
    /// Like `Ban`, for a removal.
    Removal,
    /// A freeze is stranded.
    StrandedFreeze,
    /// A group is frozen between its stranded changes and their salvage.
    LaterFreeze,
    /// A new owner gets a retry and a new message, whose texts the check refuses.
    Check,
    /// A creation by external ID is stranded, and repeated with another kind.
    Creation,
}

impl Script {
    pub const OF_APP: [Self; 4] =
        [Self::StrandedFreeze, Self::LaterFreeze, Self::Check, Self::Creation];
    pub const OF_USERS: [Self; 8] = [
        Self::MissingRow,
        Self::LostRow,
        Self::Expiry,
        Self::Receipt,
        Self::LaterMember,
        Self::Edits,
        Self::Ban,
        Self::Removal,
    ];

    /// Runs the script from the start of the load.
    ///
    /// # Errors
    /// Describes the violation, or the step that did not have its intended effect.
    pub async fn run(self, regions: Regions, tenant: TenantId) -> anyhow::Result<()> {
        let workload = &regions.home.workload;
        workload.wait_for(Phase::Load).await;
        let origin = Instant::now();
        let [ann, bob, cid] = ["ann", "bob", "cid"].map(|it| user(&format!("{it}-{}", self as u8)));
        let home = workload.world.region_name(workload.region);
        let mut request = json!({"name": "g", "members": [bob], "home_region": home});
        if self == Self::LaterMember {
            request["history_visibility"] = "joined".into();
        }
        let (status, mut created) =
            workload.request((&tenant, &ann, &[]), "POST", "/v1/groups", request).await;
        ensure!(status < 300, "cannot create the group: {created}");
        let id = serde_json::from_value(created["conversation_id"].take())?;
        let group = Group { script: self, regions, tenant, id, origin, ann, bob, cid };
        if self != Self::Expiry {
            group.wait_until(REPLICATING).await;
        }
        group.send(&group.regions.home, "first", 1).await?;
        group.history(&group.regions.home, &group.bob).await?;
        match self {
            Self::MissingRow | Self::LostRow => group.read_lagging_replica().await,
            Self::Expiry => group.expire().await,
            Self::Receipt => group.read_on_both_sides().await,
            Self::LaterMember => group.join_before_salvage().await,
            Self::Edits => group.strand_edits().await,
            Self::Ban | Self::Removal => group.remove_next_owner().await,
            Self::StrandedFreeze => group.strand_freeze().await,
            Self::LaterFreeze => group.freeze_before_salvage().await,
            Self::Check => group.refuse_after_failover().await,
            Self::Creation => group.strand_creation().await,
        }
    }
}

struct Group {
    script: Script,
    regions: Regions,
    tenant: TenantId,
    id: ConversationId,
    /// The start of the load.
    origin: Instant,
    /// The owner, who sends all messages.
    ann: UserId,
    /// A member from the start.
    bob: UserId,
    /// Not a member at first.
    cid: UserId,
}

impl Group {
    async fn read_lagging_replica(&self) -> anyhow::Result<()> {
        let Regions { home, successor, third } = &self.regions;
        if self.script == Script::LostRow {
            self.wait_until(STRANDING).await;
            self.send(home, "lost", 2).await?;
            self.copy_rows(home, |kind| kind == Kind::Message).await?;
        }
        self.wait_until(FAILED_OVER).await;
        self.history(third, &self.bob).await?;
        self.wait_until(LAGGING).await;
        self.send(successor, "second", 2).await?;
        self.copy_rows(successor, |kind| kind != Kind::Message).await?;
        sleep(ANNOUNCEMENT_DELAY).await;
        let page = self.history(third, &self.bob).await?;
        ensure!(page == ["first", "second"], "an acknowledged message is missing from {page:?}");
        Ok(())
    }

    /// The sweep continues during the partition only if none of its tables is homed in the isolated
    /// region. Their homes depend on the name of the tenant and on the group's ID.
    async fn expire(&self) -> anyhow::Result<()> {
        let Regions { home, successor, .. } = &self.regions;
        let id = self.id.to_string();
        self.set_retention(json!({"conversations": {id: RETENTION.as_secs()}})).await?;
        // The expiry of the first message makes the owner learn that this one is replicated.
        self.wait_until(STRANDING.saturating_sub(RETENTION)).await;
        self.send(home, "second", 2).await?;
        self.wait_until(BEFORE_LOSS).await;
        let before = self.history(home, &self.bob).await?;
        ensure!(before.len() < 2, "the first message has not expired");
        // Otherwise the next sweep could hide that the message has returned.
        self.set_retention(json!({"keep_s": null})).await?;
        self.wait_until(FAILED_OVER).await;
        let after = self.history(successor, &self.bob).await?;
        ensure!(after.len() <= before.len(), "an expired message is readable after the failover");
        Ok(())
    }

    async fn read_on_both_sides(&self) -> anyhow::Result<()> {
        let Regions { home, successor, .. } = &self.regions;
        let path = format!("/v1/conversations/{}/receipts", self.id);
        self.wait_until(STRANDING).await;
        self.send(home, "lost-2", 2).await?;
        self.send(home, "lost-3", 3).await?;
        self.expect(home, &self.bob, "POST", &path, json!({"kind": "read", "seq": 3})).await?;
        self.wait_until(FAILED_OVER).await;
        self.send(successor, "second", 2).await?;
        self.expect(successor, &self.bob, "POST", &path, json!({"kind": "read", "seq": 2})).await?;
        self.wait_for_salvage("lost-3", &self.ann).await?;
        let receipts = self.expect(home, &self.bob, "GET", &path, Value::Null).await?;
        let members = receipts["members"].as_array().context("no members")?;
        let own = members.iter().find(|it| it["user_id"] == self.bob.as_str());
        ensure!(own.is_some_and(|it| it["read_seq"] == 2), "the cursor is not at 2: {receipts}");
        Ok(())
    }

    async fn join_before_salvage(&self) -> anyhow::Result<()> {
        let Regions { home, successor, third } = &self.regions;
        self.wait_until(STRANDING).await;
        self.send(home, "lost", 2).await?;
        self.wait_until(FAILED_OVER).await;
        self.change_members(successor, json!({"add": [self.cid]})).await?;
        self.send(successor, "second", 2).await?;
        self.wait_for_salvage("lost", &self.bob).await?;
        for site in [home, successor, third] {
            let page = self.history(site, &self.cid).await?;
            ensure!(page == ["second"], "a later member reads {page:?}");
        }
        Ok(())
    }

    async fn strand_edits(&self) -> anyhow::Result<()> {
        let Regions { home, successor, .. } = &self.regions;
        self.wait_until(STRANDING).await;
        for seq in 2..=4 {
            self.send(home, &format!("draft-{seq}"), seq).await?;
            let path = format!("/v1/conversations/{}/messages/{seq}", self.id);
            let text = format!("final-{seq}");
            let edit = json!({"client_msg_id": text, "body": text});
            self.expect(home, &self.ann, "PATCH", &path, edit).await?;
        }
        self.wait_until(FAILED_OVER).await;
        self.send(successor, "second", 2).await?;
        self.wait_for_salvage("final-4", &self.bob).await?;
        let changes = self.frames(home).await?.into_iter().flat_map(|frame| frame.changes);
        let own = changes.filter(|change| change.conversation == self.id);
        let log: Vec<_> = own.map(Recorded::into_change).collect();
        match check_republished(&log) {
            Some(detail) => bail!("{detail}"),
            None => Ok(()),
        }
    }

    async fn remove_next_owner(&self) -> anyhow::Result<()> {
        let Regions { home, successor, .. } = &self.regions;
        let Self { id, ann, bob, cid, .. } = self;
        // As the senior member, bob is the next owner.
        self.change_members(home, json!({"add": [cid]})).await?;
        self.wait_until(STRANDING).await;
        if self.script == Script::Ban {
            let path = format!("/v1/groups/{id}/bans/{bob}");
            self.expect(home, ann, "PUT", &path, json!({"kind": "ban"})).await?;
        } else {
            self.change_members(home, json!({"remove": [bob]})).await?;
        }
        self.send(home, "lost", 2).await?;
        self.wait_until(FAILED_OVER).await;
        self.send(successor, "second", 2).await?;
        self.expect(successor, ann, "POST", &format!("/v1/groups/{id}/leave"), json!({})).await?;
        self.wait_for_salvage("lost", cid).await?;
        ensure!(self.history(home, bob).await.is_err(), "{bob} is still a member");
        Ok(())
    }

    async fn wait_until(&self, time: Duration) {
        sleep_until(self.origin + time).await;
    }

    /// Waits for the failback, and until the reader sees the stranded message with this text.
    async fn wait_for_salvage(&self, text: &str, reader: &UserId) -> anyhow::Result<()> {
        let home = &self.regions.home;
        home.workload.wait_for(Phase::Quiesce).await;
        while !self.history(home, reader).await?.iter().any(|body| body == text) {
            sleep(ANNOUNCEMENT_DELAY).await;
        }
        Ok(())
    }

    /// Replicates some of the group's rows to the third region. A real store may deliver the rows
    /// of a frame separately, whereas the simulated one writes them together.
    async fn copy_rows(&self, from: &Site, includes: fn(Kind) -> bool) -> anyhow::Result<()> {
        let frames = self.frames(from).await?;
        let mut rows = project_all(&frames);
        rows.retain(|row| row.id.partition.conversation() == self.id && includes(row.id.kind));
        Ok(self.regions.third.store.project(self.id.shard, rows).await?)
    }

    async fn frames(&self, site: &Site) -> anyhow::Result<Vec<LogFrame>> {
        let rows = site.store.read_log(self.id.shard, Slot(0), FRAMES_MAX).await?;
        Ok(rows.iter().map(LogFrame::from_row).collect::<Result<Vec<_>, _>>()?)
    }

    fn message(&self, text: &str) -> Value {
        json!({"conversation_id": self.id, "client_msg_id": text, "body": text})
    }

    /// Sends a message. Its expected `seq` confirms which of the earlier ones are stranded.
    async fn send(&self, site: &Site, text: &str, seq: u64) -> anyhow::Result<()> {
        let ack = self.expect(site, &self.ann, "POST", "/v1/messages", self.message(text)).await?;
        ensure!(ack["seq"] == seq, "the script expects {text} at seq {seq}: {ack}");
        Ok(())
    }

    /// Returns the texts of the messages that the reader sees.
    async fn history(&self, site: &Site, reader: &UserId) -> anyhow::Result<Vec<String>> {
        let path = format!("/v1/conversations/{}/messages?after=0", self.id);
        let page = self.expect(site, reader, "GET", &path, Value::Null).await?;
        let messages = page["messages"].as_array().context("no messages")?;
        let texts = messages.iter().filter_map(|message| message["body"].as_str());
        Ok(texts.filter(|text| !text.is_empty()).map(str::to_owned).collect())
    }

    async fn change_members(&self, site: &Site, change: Value) -> anyhow::Result<()> {
        let path = format!("/v1/groups/{}/members", self.id);
        self.expect(site, &self.ann, "POST", &path, change).await.map(drop)
    }

    async fn set_retention(&self, policy: Value) -> anyhow::Result<()> {
        let roles = ["tenant_admin".to_owned()];
        let admin = (&self.tenant, &self.ann, &roles[..]);
        let workload = &self.regions.successor.workload;
        let (status, body) = workload.request(admin, "PUT", "/v1/retention", policy).await;
        ensure!(status < 300, "cannot set the retention policy: {body}");
        Ok(())
    }

    async fn expect(
        &self,
        site: &Site,
        by: &UserId,
        method: &str,
        path: &str,
        body: Value,
    ) -> anyhow::Result<Value> {
        let (status, body) =
            site.workload.request((&self.tenant, by, &[]), method, path, body).await;
        ensure!(status < 300, "{method} {path}: {body}");
        Ok(body)
    }
}
