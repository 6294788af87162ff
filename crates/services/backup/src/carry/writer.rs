//! Stands in for the owners of a restored zone's shards, which have no terms yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use compliance::decisions::is_restored_epoch;
use conversation::log::LogFrame;
use conversation::moving::{DecisionContext, Offer};
use conversation::projection::project_all;
use conversation::sequencer::{Conversation, Decision, Outcome, Replayed};
use conversation::shard::{Acting, FenceMode, Starts};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use store::Store;
use tasks::clock::unix_ms;
use tokio::sync::Mutex;
use wire::change::Change;
use wire::command::{Actor, Command};
use wire::limits::CHANNEL_SEGMENTS;
use wire::{
    ConversationId, ConversationKind, Durability, Era, Position, ShardId, Slot, TenantId, UserId,
};

use super::tally::Effect;
use crate::logs::{quorums, settle};
use crate::manifest::{Backup, ShardState};
use crate::zone::{CONCURRENT_SHARDS_MAX, ZoneAccess, retry};

const CHANGES_PER_READ: usize = 1_024;
/// A slot has at most one row from each attempt of a restore.
const ROWS_PER_SLOT_MAX: usize = Era::MAX.0 as usize;

pub(super) struct Writer<'a> {
    zone: &'a ZoneAccess,
    /// Decrypts, and reads cold history.
    pub(super) store: Arc<dyn Store>,
    era: Era,
    /// The starts of each shard's epochs, without the one that this writer adds.
    starts: BTreeMap<ShardId, Starts>,
    logs: BTreeMap<ShardId, Mutex<ShardState>>,
}

impl<'a> Writer<'a> {
    pub(super) async fn open(
        zone: &'a ZoneAccess,
        backup: &Backup,
        era: Era,
    ) -> anyhow::Result<Self> {
        let store = zone.with_cold_history(zone.unlocked().await?);
        let mut writer = Self { zone, store, era, starts: BTreeMap::new(), logs: BTreeMap::new() };
        let ends = backup.ends().await?;
        let end_of = |shard| ends.get(&shard).copied().unwrap_or_default();
        let logs = zone.shards().into_iter().map(|shard| writer.open_log(shard, end_of(shard)));
        let logs = stream::iter(Vec::from_iter(logs)).buffered(CONCURRENT_SHARDS_MAX);
        for log in logs.try_collect::<Vec<_>>().await? {
            writer.starts.insert(log.shard, log.lease.starts.clone());
            writer.logs.insert(log.shard, Mutex::new(log));
        }
        Ok(writer)
    }

    /// Adopts the frames that an interrupted restore has added after `end`.
    async fn open_log(&self, shard: ShardId, end: Position) -> anyhow::Result<ShardState> {
        let lease = retry(|| self.zone.raw.lease(shard)).await?;
        // With these, settling the log neither trims it nor moves a consumer.
        let (first, cursors) = (Slot(0), Vec::new());
        let mut log = ShardState { shard, lease, first, projected: end.slot, end, cursors };
        loop {
            let slot = log.end.slot;
            let rows = retry(|| self.store.read_log(shard, slot, ROWS_PER_SLOT_MAX)).await?;
            let row =
                rows.iter().rfind(|row| row.at.slot == slot && is_restored_epoch(row.at.epoch));
            let Some(row) = row else { return Ok(log) };
            self.append(&mut log, &LogFrame::from_row(row)?).await?;
        }
    }

    async fn append(&self, log: &mut ShardState, frame: &LogFrame) -> anyhow::Result<()> {
        let (shard, bytes) = (log.shard, frame.to_bytes());
        let rows = project_all(std::slice::from_ref(frame));
        let stores = quorums(self.zone, &self.store, shard);
        // No row may exist without its frame, which a repeated restore would not find.
        for store in &stores {
            retry(|| store.append(shard, frame.at(), bytes.clone())).await?;
        }
        for store in &stores {
            retry(|| store.project(shard, rows.clone())).await?;
        }
        let lease = &mut log.lease;
        if lease.starts.get(frame.epoch).is_none() {
            lease.starts.insert(frame.epoch, frame.slot);
        }
        (lease.epoch, lease.sealed) = (lease.epoch.max(frame.epoch), true);
        lease.acting.get_or_insert(Acting { region: shard.home, fence_mode: FenceMode::Read });
        log.end = Position { epoch: frame.epoch, slot: frame.slot.next() };
        Ok(())
    }

    /// Records the new ends of the logs.
    pub(super) async fn finish(&self) -> anyhow::Result<()> {
        for log in self.logs.values() {
            let log = log.lock().await;
            if log.end.slot > log.projected {
                Box::pin(settle(self.zone, &log)).await?;
            }
        }
        Ok(())
    }

    /// Loads a conversation without the rows of frames that a failover has discarded.
    pub(super) async fn load(&self, id: ConversationId) -> anyhow::Result<Conversation> {
        let Some(rows) = retry(|| self.store.conversation(id)).await? else {
            return Ok(Conversation::empty(id));
        };
        let starts = self.starts.get(&rows.location(id).validating_shard());
        let starts = starts.filter(|_| id.shard.durability == Durability::Region);
        let (floor, mut is_valid) =
            (rows.first_seq(), starts.is_none_or(|it| rows.is_valid(id, it)));
        let mut state = Conversation::load(id, rows);
        for n in (0..CHANNEL_SEGMENTS).filter(|_| id.kind == ConversationKind::Channel) {
            let segment = retry(|| self.store.segment(id, n)).await?;
            is_valid &= starts.is_none_or(|it| segment.is_valid(state.location(), it));
            state.load_segment(segment);
        }
        if is_valid {
            return Ok(state);
        }
        let mut state = Conversation::empty(id);
        loop {
            let after = state.head_ver();
            let read = || cold_history::outline(&self.store, id, after, CHANGES_PER_READ);
            let changes = retry(read).await?;
            let replayed = state.replay(&changes, &self.starts);
            if replayed != Replayed::All || changes.len() < CHANGES_PER_READ {
                state.keep_floor(floor);
                return Ok(state);
            }
        }
    }

    /// Returns the context for a change that was first made at this time.
    pub(super) fn context(
        &self,
        state: &Conversation,
        ts_ms: u64,
    ) -> anyhow::Result<DecisionContext<'_>> {
        let shard = state.location().placement.shard;
        Ok(DecisionContext {
            now_ms: ts_ms.min(unix_ms()),
            shard,
            epoch: self.era.floor(),
            starts: self.starts.get(&shard).with_context(|| format!("no shard {shard}"))?,
            edit_window_ms: None,
            custom_reactions: &[],
            has_forks: false,
            timeline: &wire::timeline::UNREAD,
            era: self.era,
        })
    }

    /// Completes a move that the restored point has interrupted, because only then can a shard
    /// change the conversation.
    pub(super) async fn complete_move(&self, state: &mut Conversation) -> anyhow::Result<()> {
        let location = state.location();
        if location.arrived {
            return Ok(());
        }
        let offer = Offer {
            conversation: state.id(),
            generation: location.placement.generation,
            ver: state.head_ver(),
            from: location.validating_shard(),
            to: location.placement.shard,
        };
        let context = self.context(state, state.last_ts_ms())?;
        let Decision::Commit(changes) = state.admit(context, offer) else {
            bail!("the move of {} cannot be completed", state.id());
        };
        self.commit(state, changes).await.map(drop)
    }

    pub(super) async fn decide(
        &self,
        state: &mut Conversation,
        actor: &Actor,
        command: impl Into<Command>,
        ts_ms: u64,
    ) -> anyhow::Result<Effect> {
        match state.decide(self.context(state, ts_ms)?, actor, command, None) {
            Decision::Commit(changes) => Box::pin(self.commit(state, changes)).await,
            Decision::AlreadyApplied(Outcome::Split(child)) => Ok(Effect::Redirected(child)),
            Decision::AlreadyApplied(_) => Ok(Effect::Unchanged),
            Decision::Reject(refusal) => Ok(Effect::of_refusal(&refusal)),
            Decision::Moved(_) | Decision::NeedsReload => bail!("{} is moving", state.id()),
        }
    }

    /// Writes decided changes in one frame, and applies them.
    pub(super) async fn commit(
        &self,
        state: &mut Conversation,
        mut changes: Vec<Change>,
    ) -> anyhow::Result<Effect> {
        let Some(outcome) = changes.last().map(Outcome::from_change) else {
            return Ok(Effect::Unchanged);
        };
        changes.extend(state.mls_proposals_after(&changes));
        let log = self.logs.get(&state.location().placement.shard).context("no such shard")?;
        let mut log = log.lock().await;
        let frame = LogFrame {
            epoch: self.era.floor(),
            slot: log.end.slot,
            ts_ms: unix_ms(),
            changes: changes.into_iter().map(Into::into).collect(),
            receipts: Vec::new(),
        };
        Box::pin(self.append(&mut log, &frame)).await?;
        frame.changes.iter().try_for_each(|change| state.apply(change, frame.at()))?;
        Ok(if let Outcome::Split(id) = outcome { Effect::Redirected(id) } else { Effect::Changed })
    }

    pub(super) async fn exists(&self, id: ConversationId) -> anyhow::Result<bool> {
        let rows = retry(|| self.store.conversation(id)).await?;
        Ok(rows.is_some_and(|rows| rows.facts.is_some()))
    }

    /// Returns whether a user is a built-in account that was registered after the restored point.
    pub(super) async fn is_lost_account(
        &self,
        tenant: &TenantId,
        user: &UserId,
    ) -> anyhow::Result<bool> {
        match self.zone.world.user_stream_id(tenant, user).filter(|_| user.is_account()) {
            Some(stream) => Ok(!self.exists(stream).await?),
            None => Ok(false),
        }
    }
}
