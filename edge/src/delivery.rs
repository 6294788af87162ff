//! Fans the changes of conversations out to sessions. An [`Interest`] holds this edge's
//! subscriptions in one shard and produces the watches for that shard's link.
//!
//! It drives [`conversation::delivery`], which decides which session receives which change. There
//! is one lock per shard, never held across an await. Work that needs another lock or a task is
//! returned in [`Effects`].
//!
//! Only the home decides membership. A new session is attached once the owner has confirmed its
//! user as a member. When a user joins, their sessions are attached from the change that added
//! them, and the change that removes them detaches their sessions.

pub(crate) mod dispatcher;
pub(crate) mod effects;
pub(crate) mod encoder;
mod floors;
mod marks;
pub(crate) mod own_writes;
mod payloads;
mod reads;
pub(crate) mod receipts;
pub(crate) mod recipient;
mod relayed;
pub(crate) mod retractions;
mod seen;
mod settings;
mod signals;
mod stored_receipts;
mod threads;
mod watches;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use conversation::delivery::cursor::ChangeAt;
use conversation::delivery::{
    ChangePosition, Deliverable as _, Effect, Pause, Progress, RejoinOutcome, StartAt, Watched,
};
use tasks::clock::unix_ms;
use wire::change::{Change, Event, HistoryVisibility};
use wire::command::{Answer, Delivery, Refusal};
use wire::{ConversationId, ConversationKind, Epoch, UserId};

use crate::client::Session;
use crate::client::history_access::Access;
use crate::mutants;
use crate::route::feed::Watches as _;
use effects::{Backfill, Effects, Hole};
use encoder::{EncodedEvent, EventEncoder};
use marks::VersionMarks;
use recipient::{AttachGuard, Recipient};
use relayed::{Source, ToRelay};

#[derive(Default)]
pub(crate) struct Interest {
    conversations: HashMap<ConversationId, Entry>,
    /// Conversations whose watch must be sent or resent.
    dirty: Vec<ConversationId>,
    /// Watches that await a response on the current stream, by request ID.
    pending: HashMap<u64, ConversationId>,
    /// Conversations without sessions, and since when.
    idle: Vec<(ConversationId, Instant)>,
    unwatch: Vec<ConversationId>,
    recently_shown: seen::RecentlyShown,
    /// `None` while there is no feed relay.
    relay: Option<ToRelay>,
    /// The encoder of the delivered events, once there are any.
    encoder: Option<EventEncoder>,
    next_rid: u64,
    /// The number of streams opened so far, which identifies the current one.
    streams: u64,
}

/// A watched conversation.
#[derive(Default)]
pub(crate) struct Entry {
    watched: Watched<Recipient, EncodedEvent>,
    source: Source,
    /// Whether the conversation is in [`Interest::dirty`].
    dirty: bool,
    /// Whether to resend the watch at the next tick.
    retry: bool,
    /// Whether the owner has responded to a watch. No change from then on is missed.
    is_answered: bool,
    /// The two members of a direct conversation, as last reported by the owner.
    pair: Vec<UserId>,
    marks: VersionMarks,
    /// The seq of the last message, as last reported by the owner.
    head_seq: u64,
    /// The last change, as last reported by the owner. `None` after a fork.
    head: Option<ChangeAt>,
    /// An upper bound on the time of the last receipt, in Unix milliseconds.
    receipt_ms: Option<u64>,
    /// When the watch was started from a replica's position, until the owner responds.
    seeded_at: Option<tokio::time::Instant>,
}

impl Entry {
    /// Marks the sessions whose access a change reduces, which may be long before they receive it.
    fn note_restriction(&mut self, change: &Change) {
        let Change { conversation, ver, .. } = *change;
        let hides_history = matches!(&change.event, Event::SettingsChanged(it)
            if HistoryVisibility::find(&it.settings) == Some(HistoryVisibility::Joined));
        let is_removal =
            matches!(&change.event, Event::MembersChanged(it) if !it.removed.is_empty());
        if !hides_history && !is_removal {
            return;
        }
        self.marks.on_restriction(ver);
        for Recipient { session, .. } in self.watched.all() {
            if hides_history || change.removes(&session.actor.user) {
                session.history_access.mark_uncertain(conversation);
            }
        }
        for Recipient { session, .. } in self.watched.paused() {
            if change.removes(&session.actor.user) {
                encoder::note_removal(session, conversation, ver);
            }
        }
    }

    /// Subscribes the sessions of a direct conversation to the presence of the other member.
    fn add_direct_peer(&self, effects: &mut Effects) {
        for Recipient { session, .. } in self.watched.all().filter(|_| !self.pair.is_empty()) {
            let other = self.pair.iter().find(|user| **user != session.actor.user);
            effects.direct_peers.extend(other.map(|user| (session.clone(), user.clone())));
        }
    }
}

/// Applies the decisions of the delivery rules that are safe under the lock, and records the rest
/// in `effects`.
fn apply_decisions(
    conversation: ConversationId,
    stream: u64,
    decisions: Vec<Effect<Recipient>>,
    effects: &mut Effects,
) {
    for effect in decisions {
        match effect {
            Effect::Backfill { to: Recipient { session, .. }, position: have, overflow } => {
                if let Some(to_seq) = overflow {
                    encoder::notify_behind(&session, conversation, have.seq, to_seq);
                }
                let slow = overflow.is_some();
                effects.backfills.push(Backfill { session, conversation, have, slow });
            }
            Effect::Detached(recipient) => recipient.session.mark_detached(&conversation),
            Effect::Hole { after_ver } => {
                effects.holes.push(Hole { conversation, after_ver, stream })
            }
            Effect::Forked { after_ver } => {
                metrics::counter!("hearth_edge_forks_total").increment(1);
                tracing::info!(%conversation, after_ver, "history forked, delivering the newer one");
            }
        }
    }
}

impl Interest {
    /// Subscribes a session to a conversation, starting at `from`.
    pub(crate) fn attach(
        &mut self,
        session: &Arc<Session>,
        conversation: ConversationId,
        from: StartAt,
        guard: Option<AttachGuard>,
        effects: &mut Effects,
    ) {
        let Some(is_new) = session.mark_attached(conversation) else { return };
        let entry = self.conversations.entry(conversation).or_default();
        if let StartAt::After(ver) = from
            && matches!(conversation.kind, ConversationKind::Group | ConversationKind::Channel)
            && (entry.head.is_none() || entry.marks.may_be_restricted_after(ver))
        {
            // The feed may already be past the end of this membership.
            session.history_access.mark_uncertain(conversation);
        }
        let watched = &mut entry.watched;
        let recipient = || Recipient::new(session.clone(), guard);
        match from {
            // The notice that the user was added again may arrive before the change that removed
            // them.
            StartAt::After(ver) if !is_new => {
                let decisions = watched.record_readd(session.id(), ver);
                apply_decisions(conversation, self.streams, decisions, effects);
            }
            StartAt::Now { .. } if !is_new => {}
            StartAt::After(ver) => {
                let decisions = watched.join(recipient(), ver);
                let is_unwatched = watched.is_unwatched();
                apply_decisions(conversation, self.streams, decisions, effects);
                if is_unwatched {
                    self.mark_dirty(conversation);
                } else if let Some(entry) = self.conversations.get(&conversation) {
                    entry.add_direct_peer(effects);
                }
            }
            StartAt::Now { at_ver } => {
                watched.add_pending(recipient(), at_ver);
                self.mark_dirty(conversation);
            }
        }
    }

    /// Watches a conversation without a session, so that its retractions reach the events that wait
    /// for a former member. Returns whether it has started: a page that is read earlier could miss one.
    pub(crate) fn watch_retractions(
        &mut self,
        conversation: ConversationId,
        encoder: &EventEncoder,
    ) -> bool {
        self.encoder.get_or_insert_with(|| encoder.clone());
        if let Some(entry) = self.conversations.get(&conversation) {
            return entry.is_answered;
        }
        self.conversations.entry(conversation).or_default();
        self.mark_dirty(conversation);
        self.note_if_idle(&conversation);
        false
    }

    /// Records that an attached session has ended.
    pub(crate) fn detach(&mut self, conversation: &ConversationId) {
        let Some(entry) = self.conversations.get_mut(conversation) else { return };
        entry.watched.record_ended();
        self.note_if_idle(conversation);
    }

    fn note_if_idle(&mut self, conversation: &ConversationId) {
        if self.conversations.get(conversation).is_some_and(|entry| entry.watched.is_unused()) {
            self.idle.push((*conversation, Instant::now()));
        }
    }

    /// Handles the owner's response to a watch.
    pub(crate) fn on_watch_response(
        &mut self,
        rid: u64,
        result: Result<Answer, Refusal>,
        effects: &mut Effects,
    ) {
        let Some(conversation) = self.pending.remove(&rid) else { return };
        let Some(entry) = self.conversations.get_mut(&conversation) else { return };
        entry.is_answered |= !result.as_ref().is_err_and(|refusal| refusal.code.is_retryable());
        let watched = &mut entry.watched;
        match result {
            Ok(Answer::Watching {
                head_ver,
                head_seq,
                members,
                head_epoch,
                pair,
                head_ts_ms,
                joined_seqs,
                visibility,
                restore,
                receipt_age_ms,
                head_age_ms,
            }) => {
                effects.restore = Some((conversation.shard.zone, restore));
                // `members` is sorted, because it keeps the order of the request.
                let joined_seq = |user: &UserId| {
                    let index = members.binary_search(user).ok()?;
                    Some(joined_seqs.get(index).copied().unwrap_or(1))
                };
                let head = ChangePosition { ver: head_ver, seq: head_seq };
                // Without a timestamp, assume that the change is recent.
                let ts_ms = head_ts_ms.unwrap_or(u64::MAX);
                let head_at =
                    ChangeAt { ver: head_ver, epoch: head_epoch.unwrap_or_default(), ts_ms };
                for recipient in watched.waiting_for(rid) {
                    let session = &recipient.session;
                    let Some(joined_seq) = joined_seq(&session.actor.user) else { continue };
                    let access = Access { joined_seq, visibility: Some(visibility), ver: head_ver };
                    session.history_access.record(conversation, access);
                    recipient.report(conversation, head_at);
                }
                if mutants::is_active("gap-skipped") {
                    watched.skip_to(head, head_epoch);
                }
                // The response took some time to arrive, so this errs towards a replay.
                let head_age = Duration::from_millis(head_age_ms);
                let is_earlier = entry.seeded_at.take().is_some_and(|at| at.elapsed() < head_age);
                watched.confirm_floors(rid, (head, head_epoch), is_earlier, joined_seq);
                let is_member = |user: &UserId| joined_seq(user).is_some();
                let decisions = watched.on_response(rid, head, head_epoch, is_member);
                apply_decisions(conversation, self.streams, decisions, effects);
                entry.pair = pair;
                entry.head_seq = head_seq;
                if entry.head.replace(head_at).is_none() {
                    // Any change before the first response may have reduced someone's access.
                    entry.marks.on_restriction(head_ver);
                }
                entry.marks.on_watch_response(head_ver);
                let receipt_ms = receipt_age_ms.map(|age_ms| unix_ms().saturating_sub(age_ms));
                entry.receipt_ms = entry.receipt_ms.max(receipt_ms);
                entry.add_direct_peer(effects);
                self.queue_relay_watch(conversation);
            }
            Err(refusal) if refusal.code.is_retryable() => {
                watched.retry_later(rid);
                entry.retry = true;
            }
            Ok(_) | Err(_) => {
                apply_decisions(conversation, self.streams, watched.on_not_found(rid), effects)
            }
        }
        self.note_if_idle(&conversation);
    }

    /// Returns the epoch of a conversation's last delivered change, if known.
    pub(crate) fn epoch(&self, conversation: &ConversationId) -> Option<Epoch> {
        self.conversations.get(conversation)?.watched.epoch()
    }

    /// Delivers a change from the feed, or from a query that fills a hole.
    pub(crate) fn deliver(
        &mut self,
        delivery: Delivery,
        encoder: &EventEncoder,
        effects: &mut Effects,
    ) {
        encoder.retract(&delivery.change);
        self.encoder.get_or_insert_with(|| encoder.clone());
        let conversation = delivery.change.conversation;
        let Some(entry) = self.conversations.get_mut(&conversation) else { return };
        let ver = delivery.change.ver;
        entry.marks.on_delivered(ver, &delivery.change.event);
        entry.note_restriction(&delivery.change);
        let event = if entry.marks.may_be_replayed(ver) {
            encoder.encode_replayed(delivery)
        } else {
            encoder.encode(delivery)
        };
        let decisions = entry.watched.offer(event, effects);
        if decisions.iter().any(|effect| matches!(effect, Effect::Forked { .. })) {
            entry.marks.on_fork(ver);
            entry.head_seq = 0;
            entry.head = None;
            self.recently_shown.forget(&conversation);
        }
        if !decisions.is_empty() {
            apply_decisions(conversation, self.streams, decisions, effects);
            self.note_if_idle(&conversation);
        }
        self.leave_owner(&conversation);
    }

    /// Handles the result of a query for a hole. `changes` is empty if the query failed.
    pub(crate) fn on_hole_response(
        &mut self,
        hole: Hole,
        changes: Vec<Delivery>,
        head_ver: u64,
        encoder: &EventEncoder,
        effects: &mut Effects,
    ) {
        let Hole { conversation, stream, .. } = hole;
        if stream != self.streams {
            // A new owner may have a different history. The new watch delivers the missing changes
            // from the fork onwards.
            return;
        }
        if changes.is_empty() {
            return self.rewatch(&conversation);
        }
        if let Some(entry) = self.conversations.get_mut(&conversation) {
            entry.marks.on_hole_response(head_ver);
        }
        for delivery in changes {
            self.deliver(delivery, encoder, effects);
        }
        let entry = self.conversations.get_mut(&conversation);
        if let Some(after_ver) = entry.and_then(|entry| entry.watched.retry_hole()) {
            effects.holes.push(Hole { conversation, after_ver, stream });
        }
    }

    /// Takes a session off the live feed of a conversation for a backfill. Returns `None` if the
    /// session is not attached.
    pub(crate) fn pause(
        &mut self,
        session: &Session,
        conversation: &ConversationId,
    ) -> Option<Pause> {
        self.conversations.get_mut(conversation)?.watched.pause(session.id())
    }

    /// Tries to return a paused session to the live feed.
    pub(crate) fn rejoin(
        &mut self,
        session: &Session,
        conversation: &ConversationId,
        progress: &mut Progress,
        effects: &mut Effects,
    ) -> RejoinOutcome {
        let entry = self.conversations.get_mut(conversation);
        let rejoined = entry.map_or(RejoinOutcome::Gone, |entry| {
            entry.watched.rejoin(session.id(), progress, effects)
        });
        if rejoined == RejoinOutcome::Gone {
            session.mark_detached(conversation);
            self.note_if_idle(conversation);
        }
        rejoined
    }

    /// Detaches a session whose user was removed by the change `ver`. If the user has been added
    /// again, returns the position to continue from instead.
    pub(crate) fn remove(
        &mut self,
        session: &Session,
        conversation: &ConversationId,
        ver: u64,
    ) -> Option<ChangePosition> {
        let entry = self.conversations.get_mut(conversation)?;
        let readd = entry.watched.remove(session.id(), ver);
        if readd.is_none() {
            session.mark_detached(conversation);
            self.note_if_idle(conversation);
        }
        readd
    }

    fn mark_dirty(&mut self, conversation: ConversationId) {
        if let Some(entry) = self.conversations.get_mut(&conversation) {
            entry.retry = false;
            if !entry.dirty {
                entry.dirty = true;
                self.dirty.push(conversation);
            }
        }
    }
}

#[cfg(test)]
impl Interest {
    /// Creates an interest with no watches and one pending unwatch.
    pub(crate) fn with_unwatch(shard: wire::ShardId) -> Self {
        let conversation =
            ConversationId { kind: wire::ConversationKind::Group, shard, unique: [7; 16] };
        Self { unwatch: vec![conversation], ..Self::default() }
    }
}
