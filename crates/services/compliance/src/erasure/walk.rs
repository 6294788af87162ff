//! Finds the conversations that hold a user's data, and sends their owners the rate-limited
//! commands that erase it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conversation::sequencer::placed_direct;
use futures_util::future::join_all;
use service::succession::Succession;
use service::unexpected_answer;
use tokio::time::{Instant, sleep};
use wire::change::Event;
use wire::command::{Actor, Answer, MeshCommand, Query, Refusal, ScrubTarget};
use wire::limits::{CHANNEL_SEGMENTS, HISTORY_PAGE_MAX};
use wire::{ConversationId, ConversationKind, ShardId, TenantId, UserId};

use super::gate::StoreState;
use crate::Shared;
use crate::archive::found;
use crate::barrier::{Blocked, require_regions};
use crate::history::{Erasing, History};
use crate::mutants;

/// Number of conversations that a job processes between two saves of its position.
pub(super) const CONVERSATIONS_AT_ONCE: usize = 128;
const CHANGES_PER_READ: usize = 512;
const REPLICATION_POLL: Duration = Duration::from_millis(250);
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(60);

/// The cost of one request, measured in rewritten messages.
const STEP_COST: u64 = 2;
/// The cost of each request after the first [`SHORT_WALK_STEPS`], which reads a full page.
const PAGE_COST: u64 = 20;
const SHORT_WALK_STEPS: u64 = 8;

#[derive(Clone, Copy)]
pub(super) struct Walk<'a> {
    pub(super) shared: &'a Shared,
    pub(super) tenant: &'a TenantId,
}

impl Walk<'_> {
    /// Returns the conversations that a user is or was in, as far as this region knows.
    pub(super) async fn chats(
        self,
        stream: ConversationId,
    ) -> Result<BTreeSet<ConversationId>, Blocked> {
        let mut rows = self.shared.context.store.inbox(stream).await?;
        if mutants::is_active("erasure-skips-left") {
            rows.retain(|row| !row.left);
        }
        Ok(rows.into_iter().map(|row| row.conversation).collect())
    }

    /// Finds the user of a stream. The stream itself lacks the id if it was closed while its
    /// creation was stranded, but the user's conversations have it.
    pub(super) async fn user_of(self, stream: ConversationId) -> Result<Option<UserId>, Blocked> {
        let (world, store) = (&self.shared.context.world, &self.shared.context.store);
        for id in [stream].into_iter().chain(self.chats(stream).await?) {
            let rows = store.conversation(id).await?.unwrap_or_default();
            let mut members = rows.members;
            if id.kind == ConversationKind::Channel {
                for segment in 0..CHANNEL_SEGMENTS {
                    members.extend(store.segment(id, segment).await?.members);
                }
            }
            let mut users = members.into_iter().map(|it| it.user).chain(rows.facts.map(|it| it.by));
            let user = users.find(|user| world.user_stream_id(self.tenant, user) == Some(stream));
            if user.is_some() {
                return Ok(user);
            }
        }
        Ok(None)
    }

    /// Returns the parts of the directory that may list a user, and the pair records and direct
    /// conversations that may have recorded a block by or of them.
    pub(super) async fn side_effects(
        self,
        stream: ConversationId,
        user: &UserId,
    ) -> Result<BTreeSet<ConversationId>, Blocked> {
        let (world, store) = (&self.shared.context.world, &self.shared.context.store);
        let blocks = store.conversation(stream).await?.unwrap_or_default().blocks;
        let mut blocked: BTreeSet<UserId> = blocks.into_iter().map(|row| row.user).collect();
        let mut after_ver = 0;
        loop {
            let changes = store.changes(stream, after_ver, CHANGES_PER_READ).await?;
            let Some(last) = changes.last() else { break };
            after_ver = last.ver;
            for change in &changes {
                if let Event::Blocked(block) = &change.event {
                    blocked.insert(block.user.clone());
                }
            }
        }
        let mut places = BTreeSet::from_iter(self.directory_parts(user).await?);
        for record in blocked.iter().filter_map(|other| world.direct_id(self.tenant, user, other)) {
            // An opening may have been interrupted after it had placed the conversation.
            let entries = store.conversation(record).await?.unwrap_or_default().entries;
            places.extend(entries.iter().filter_map(|row| placed_direct(&row.stored)));
            places.insert(record);
        }
        let chats = self.chats(stream).await?;
        places.extend(chats.into_iter().filter_map(|id| world.pair_record_of(self.tenant, id)));
        Ok(places)
    }

    async fn directory_parts(self, user: &UserId) -> Result<Vec<ConversationId>, Refusal> {
        let (context, key) = (&self.shared.context, user.as_str());
        let root = context.world.directory_id(self.tenant, user).ok_or_else(crate::no_tenant)?;
        // A directory has no table entries, so this lookup ends at a leaf. Unlike a search, it is
        // never stale.
        let (_, leaf) =
            service::parts::find(root, key, |id, query| context.query(id, None, query)).await?;
        Ok(std::iter::successors(Some(root), |id| (*id != leaf).then(|| id.child(key))).collect())
    }

    pub(super) async fn close(self, id: ConversationId) -> Result<(), Blocked> {
        Ok(self.command(id, MeshCommand::Close).await.map(drop)?)
    }

    /// Removes a user and their contributions. Returns the number of erased messages.
    pub(super) async fn delete(self, id: ConversationId, user: &UserId) -> Result<u64, Blocked> {
        self.scrub(id, ScrubTarget::Contributions(user.clone())).await?;
        // The scrub's own count would omit the deletions of an interrupted attempt.
        let erasing = Arc::new(Erasing::none(self.tenant));
        let (mut history, mut count) = (History::of_author(id, user.clone(), erasing), 0);
        while let Some(page) = history.next_page(&self.shared.context).await? {
            count += page.iter().filter(|change| is_counted(&change.event, user)).count() as u64;
            if !history.is_at_end() {
                self.spend(STEP_COST).await;
            }
        }
        Ok(count)
    }

    /// Removes a user's contributions from the conversations that are not in `visited` and whose
    /// shards respond, and adds these to `visited`.
    pub(super) async fn delete_reachable(
        self,
        stream: ConversationId,
        user: &UserId,
        visited: &mut BTreeSet<ConversationId>,
    ) -> Result<(), Blocked> {
        let mut shards = BTreeMap::<ShardId, Vec<ConversationId>>::new();
        for id in self.chats(stream).await?.difference(visited) {
            shards.entry(id.shard).or_default().push(*id);
        }
        let visit = |ids: Vec<ConversationId>| async move {
            let mut done = Vec::new();
            for id in ids {
                if self.scrub(id, ScrubTarget::Contributions(user.clone())).await.is_err() {
                    break;
                }
                done.push(id);
            }
            done
        };
        visited.extend(join_all(shards.into_values().map(visit)).await.into_iter().flatten());
        Ok(())
    }

    /// Replaces a user's id. `messages` estimates how many of the messages are theirs.
    pub(super) async fn anonymize(
        self,
        id: ConversationId,
        user: &UserId,
        messages: u64,
    ) -> Result<(), Blocked> {
        self.spend(messages).await;
        self.scrub(id, ScrubTarget::User(user.clone())).await
    }

    /// Runs a scrub to its end.
    pub(super) async fn scrub(
        self,
        id: ConversationId,
        target: ScrubTarget,
    ) -> Result<(), Blocked> {
        let (mut cursor, mut steps, mut advanced) = (Bytes::new(), 0, Instant::now());
        self.spend(STEP_COST).await;
        let mut barred = Vec::new();
        if let ScrubTarget::Contributions(user) = &target {
            let succession = Succession::new(&self.shared.context, self.tenant, user);
            barred = succession.barred(id).await?.unwrap_or_default();
        }
        loop {
            let command =
                MeshCommand::Scrub { target: target.clone(), cursor, barred: barred.clone() };
            let Some(answer) = self.command(id, command).await? else { return Ok(()) };
            let Answer::Scrubbed { next, deleted, is_waiting } = answer else {
                return Err(unexpected_answer().into());
            };
            if is_waiting {
                require_regions(&self.shared.context, id.shard.zone)?;
                if advanced.elapsed() > REPLICATION_TIMEOUT {
                    return Err(Blocked::by(None, "a conversation is not replicated yet"));
                }
                sleep(REPLICATION_POLL).await;
            } else {
                steps += 1;
                let cost = if steps > SHORT_WALK_STEPS { PAGE_COST } else { STEP_COST };
                self.spend(cost + u64::from(deleted)).await;
                advanced = Instant::now();
            }
            let Some(next) = next else { return Ok(()) };
            cursor = next;
        }
    }

    /// Counts the messages that are not deleted.
    pub(super) async fn count(self, id: ConversationId) -> Result<u64, Blocked> {
        let (mut count, mut after) = (0, Some(0));
        loop {
            let limit = HISTORY_PAGE_MAX;
            let query = Query::History { before: None, after, limit, notes: false };
            let answer = found(self.shared.context.query(id, None, query).await)?;
            let Some(answer) = answer else { return Ok(count) };
            let Answer::History { messages, has_more, .. } = answer else {
                return Err(unexpected_answer().into());
            };
            for change in &messages {
                if let Event::Message(message) = &change.event {
                    count += u64::from(!message.is_deleted());
                    after = Some(message.seq);
                }
            }
            if !has_more || messages.is_empty() {
                return Ok(count);
            }
            self.spend(STEP_COST).await;
        }
    }

    /// Returns `None` if the conversation does not exist, which a restore can cause.
    async fn command(
        self,
        id: ConversationId,
        command: MeshCommand,
    ) -> Result<Option<Answer>, Refusal> {
        let actor = Actor { tenant: self.tenant.clone(), user: UserId::erased(), device: None };
        found(self.shared.context.command(id, actor, command).await)
    }

    /// Waits for the node's budget. There is no limit while the tenant's clients wait for a restore.
    async fn spend(self, cost: u64) {
        let erasures = &self.shared.erasures;
        if erasures.gate.state(self.tenant) == StoreState::Restored {
            return;
        }
        let rate = u64::from(self.shared.config.erasure_rewrites_per_second);
        let units = usize::try_from(cost).unwrap_or(usize::MAX);
        let backlog = erasures.pacer.reserve((), units, rate, Instant::now().into_std());
        let reserved = Duration::from_secs_f64(cost as f64 / rate as f64);
        sleep(backlog.unwrap_or_default() + reserved).await;
    }
}

/// Returns whether the event sends a message of this user that no user has deleted.
fn is_counted(event: &Event, sender: &UserId) -> bool {
    let Event::Message(message) = event else { return false };
    let deleted_by = message.revision.as_ref().filter(|it| it.deleted).map(|it| &it.by);
    message.sender == *sender && deleted_by.is_none_or(UserId::is_erased)
}
