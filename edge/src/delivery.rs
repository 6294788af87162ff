//! The interest of this edge in the conversations of one shard: which of them have sessions here,
//! and what the owner is told of that. From sessions that start and users who join; to the shard's
//! [link](crate::route::link).
//!
//! It drives [`conversation::delivery`], which decides who gets what: one lock a shard, never held
//! across an await. Effects that need another lock or a task are handed back, in [`Effects`].
//!
//! The home alone decides who is a member. A session that starts is attached after the owner has
//! named its user among the members, and one whose user joins, from the change on that made them
//! one. The change that removes them detaches it.

pub(crate) mod dispatcher;
pub(crate) mod effects;
pub(crate) mod encoder;
mod reads;
pub(crate) mod recipient;
mod relayed;
mod seen;
mod settings;
mod signals;
mod watches;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use conversation::delivery::cursor::ChangeAt;
use conversation::delivery::{Effect, Pause, Place, Progress, Rejoined, StartAt, Watched};
use wire::command::{Answer, Delivery, Refusal};
use wire::{ConversationId, Epoch, UserId};

use crate::client::Session;
use crate::route::feed::Watches as _;
use effects::{Backfill, Effects, Hole};
use encoder::{EncodedEvent, EventEncoder};
use recipient::{AttachGuard, Recipient};
use relayed::{Source, ToRelay};

/// See the module.
#[derive(Default)]
pub(crate) struct Interest {
    conversations: HashMap<ConversationId, Entry>,
    /// To be watched, or watched again, with the next frames.
    dirty: Vec<ConversationId>,
    /// Watches without an answer on the current stream.
    pending: HashMap<u64, ConversationId>,
    /// Without sessions, and since when.
    idle: Vec<(ConversationId, Instant)>,
    unwatch: Vec<ConversationId>,
    /// None while there is no feed relay.
    relay: Option<ToRelay>,
    next_rid: u64,
    /// Streams to owners, so far.
    streams: u64,
}

/// A conversation that is watched.
#[derive(Default)]
pub(crate) struct Entry {
    watched: Watched<Recipient, EncodedEvent>,
    source: Source,
    /// It stands in the list of those to be watched.
    dirty: bool,
    /// To be watched again at the next tick.
    retry: bool,
    /// Both members of a direct conversation, as its owner said last.
    pair: Vec<UserId>,
    /// The last change that an answer of the owner has shown to anybody here.
    shown_ver: u64,
}

impl Entry {
    /// All who get a direct conversation hear of its other member.
    fn add_direct_peer(&self, effects: &mut Effects) {
        for Recipient { session, .. } in self.watched.live().filter(|_| !self.pair.is_empty()) {
            let other = self.pair.iter().find(|user| **user != session.actor.user);
            effects.direct_peers.extend(other.map(|user| (session.clone(), user.clone())));
        }
    }
}

/// Interprets what the rules have decided for a conversation, as far as that is done under the
/// lock.
fn collect(
    conversation: ConversationId,
    stream: u64,
    decided: Vec<Effect<Recipient>>,
    effects: &mut Effects,
) {
    for effect in decided {
        match effect {
            Effect::Backfill { to: Recipient { session, .. }, have, overflow } => {
                if let Some(to_seq) = overflow {
                    encoder::notify_behind(&session, conversation, have.seq, to_seq);
                }
                let slow = overflow.is_some();
                effects.backfills.push(Backfill { session, conversation, have, slow });
            }
            Effect::Detached(who) => who.session.note_detached(&conversation),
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
    /// A session is to get the events of a conversation from `from` on.
    pub(crate) fn attach(
        &mut self,
        session: &Arc<Session>,
        conversation: ConversationId,
        from: StartAt,
        guard: Option<AttachGuard>,
        effects: &mut Effects,
    ) {
        let Some(is_new) = session.note_attached(conversation) else { return };
        let watched = &mut self.conversations.entry(conversation).or_default().watched;
        let who = || Recipient::new(session.clone(), guard);
        match from {
            // The news that the user is in again may be here before the change that removes them.
            StartAt::After(ver) if !is_new => watched.note_readd(session.id(), ver),
            StartAt::Now { .. } if !is_new => {}
            StartAt::After(ver) => {
                let decided = watched.join(who(), ver);
                let is_unwatched = watched.is_unwatched();
                collect(conversation, self.streams, decided, effects);
                if is_unwatched {
                    self.mark_dirty(conversation);
                } else if let Some(entry) = self.conversations.get(&conversation) {
                    entry.add_direct_peer(effects);
                }
            }
            StartAt::Now { at_ver } => {
                watched.ask_for(who(), at_ver);
                self.mark_dirty(conversation);
            }
        }
    }

    /// A session that was attached has ended.
    pub(crate) fn detach(&mut self, conversation: &ConversationId) {
        let Some(entry) = self.conversations.get_mut(conversation) else { return };
        entry.watched.note_ended();
        self.note_if_idle(conversation);
    }

    fn note_if_idle(&mut self, conversation: &ConversationId) {
        if self.conversations.get(conversation).is_some_and(|entry| entry.watched.is_unused()) {
            self.idle.push((*conversation, Instant::now()));
        }
    }

    /// The owner's answer to a watch.
    pub(crate) fn watching(
        &mut self,
        rid: u64,
        result: Result<Answer, Refusal>,
        effects: &mut Effects,
    ) {
        let Some(conversation) = self.pending.remove(&rid) else { return };
        let Some(entry) = self.conversations.get_mut(&conversation) else { return };
        let watched = &mut entry.watched;
        match result {
            Ok(Answer::Watching { head_ver, head_seq, members, head_epoch, pair, head_ts_ms }) => {
                // In the order of the question, which was sorted.
                let is_member = |user: &UserId| members.binary_search(user).is_ok();
                let head = Place { ver: head_ver, seq: head_seq };
                // An older owner does not say when: then it may have been right now.
                let ts_ms = head_ts_ms.unwrap_or(u64::MAX);
                let at = ChangeAt { ver: head_ver, epoch: head_epoch.unwrap_or_default(), ts_ms };
                let pending =
                    watched.asked_by(rid).filter(|who| is_member(&who.session.actor.user));
                pending.for_each(|who| who.report(conversation, at));
                if skips_gaps() {
                    watched.skip_to(head, head_epoch);
                }
                let decided = watched.answered(rid, head, head_epoch, is_member);
                collect(conversation, self.streams, decided, effects);
                entry.pair = pair;
                entry.add_direct_peer(effects);
                self.want_relay(conversation);
            }
            Err(refusal) if refusal.code.is_retryable() => {
                watched.put_off(rid);
                entry.retry = true;
            }
            Ok(_) | Err(_) => collect(conversation, self.streams, watched.refused(rid), effects),
        }
        self.note_if_idle(&conversation);
    }

    /// The term of the last change of a conversation that was delivered, if known.
    pub(crate) fn epoch(&self, conversation: &ConversationId) -> Option<Epoch> {
        self.conversations.get(conversation)?.watched.epoch()
    }

    /// A change came from the owner, by feed or in answer to a question for a hole.
    pub(crate) fn delivered(
        &mut self,
        delivery: Delivery,
        encoder: &EventEncoder,
        effects: &mut Effects,
    ) {
        let conversation = delivery.change.conversation;
        let Some(entry) = self.conversations.get_mut(&conversation) else { return };
        let decided = entry.watched.offer(encoder.encode(delivery), effects);
        if decided.iter().any(|effect| matches!(effect, Effect::Forked { .. })) {
            entry.shown_ver = 0;
        }
        if !decided.is_empty() {
            collect(conversation, self.streams, decided, effects);
            self.note_if_idle(&conversation);
        }
        self.leave_owner(&conversation);
    }

    /// The question for a hole was answered, with changes or with a failure.
    pub(crate) fn hole_answered(
        &mut self,
        hole: Hole,
        changes: Vec<Delivery>,
        encoder: &EventEncoder,
        effects: &mut Effects,
    ) {
        let Hole { conversation, stream, .. } = hole;
        if stream != self.streams {
            // Another owner may have another history. Its watch brings what is missing, from the
            // fork on.
            return;
        }
        if changes.is_empty() {
            return self.lagged(&conversation);
        }
        for delivery in changes {
            self.delivered(delivery, encoder, effects);
        }
        let entry = self.conversations.get_mut(&conversation);
        if let Some(after_ver) = entry.and_then(|entry| entry.watched.retry_hole()) {
            effects.holes.push(Hole { conversation, after_ver, stream });
        }
    }

    /// Takes a session off the live events of a conversation, because it is to be brought what it
    /// missed. None when it is not attached.
    pub(crate) fn pause(
        &mut self,
        session: &Session,
        conversation: &ConversationId,
    ) -> Option<Pause> {
        self.conversations.get_mut(conversation)?.watched.pause(session.id())
    }

    /// A session that was paused asks to be live again.
    pub(crate) fn rejoin(
        &mut self,
        session: &Session,
        conversation: &ConversationId,
        progress: &mut Progress,
        effects: &mut Effects,
    ) -> Rejoined {
        let entry = self.conversations.get_mut(conversation);
        let rejoined = entry
            .map_or(Rejoined::Gone, |entry| entry.watched.rejoin(session.id(), progress, effects));
        if rejoined == Rejoined::Gone {
            session.note_detached(conversation);
            self.note_if_idle(conversation);
        }
        rejoined
    }

    /// The change `ver` removed a session's user: the session gets no more of the conversation. If
    /// the user is in again, the place is returned after which they get everything.
    pub(crate) fn remove(
        &mut self,
        session: &Session,
        conversation: &ConversationId,
        ver: u64,
    ) -> Option<Place> {
        let entry = self.conversations.get_mut(conversation)?;
        let readd = entry.watched.remove(session.id(), ver);
        if readd.is_none() {
            session.note_detached(conversation);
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

/// As [`loses_interest`].
fn skips_gaps() -> bool {
    fail::fail_point!("gap-skipped", |_| true);
    false
}

#[cfg(test)]
impl Interest {
    /// Nothing is watched, and something still to be unwatched.
    pub(crate) fn to_unwatch(shard: wire::ShardId) -> Self {
        let conversation =
            ConversationId { kind: wire::ConversationKind::Group, shard, unique: [7; 16] };
        Self { unwatch: vec![conversation], ..Self::default() }
    }
}
