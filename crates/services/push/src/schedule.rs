//! Collects the events of each conversation in a shard and determines when a round is due. Performs
//! no I/O: the caller passes in the time as a tick. Message bodies are not stored.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::mem::take;

use wire::change::{Event, ThreadChanged, UserEvent};
use wire::message::{Body, Message};
use wire::receipt::Receipt;
use wire::{ConversationId, ConversationKind, UserId};

use crate::budget::Class;

/// Number of messages per tick that are kept as candidates. Only the newest ones, and messages with
/// mentions, can become a notification.
const CANDIDATES_PER_TICK: usize = 8;
/// Maximum number of candidates per conversation. At the limit, a new message replaces the previous
/// one.
const CANDIDATES_MAX: usize = 2_048;

/// A message that may become a notification.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) seq: u64,
    pub(crate) sender: UserId,
    pub(crate) mentions: Vec<UserId>,
    /// Whether the sender's read cursor stays, as it does for a thread reply or recovered message.
    pub(crate) keeps_cursor: bool,
    /// The seq of the root, if the message is a reply.
    pub(crate) thread: Option<u64>,
    /// Whether the message is end-to-end encrypted, so that it may mention any member.
    pub(crate) hides_mentions: bool,
    /// The recipient's [`added_by`](wire::command::MessageNote::added_by), once they are selected.
    pub(crate) added_by: Option<UserId>,
    /// Whether this is a reply in a thread that the recipient follows, once their state is known.
    pub(crate) is_followed: bool,
}

impl Candidate {
    pub(crate) fn new(message: &Message) -> Self {
        let (sender, mentions) = (message.blocked_as().clone(), message.draft.mentions.clone());
        let keeps_cursor = message.draft.thread.is_some() || message.recovered;
        Self {
            seq: message.seq,
            sender,
            mentions,
            keeps_cursor,
            thread: message.draft.thread,
            hides_mentions: matches!(message.draft.body, Body::Opaque(_)),
            added_by: None,
            is_followed: false,
        }
    }

    pub(crate) fn class(&self, conversation: ConversationId, user: &UserId) -> Class {
        if conversation.kind == ConversationKind::Direct {
            Class::Direct
        } else if user.is_mentioned_in(&self.mentions) {
            Class::Mention
        } else {
            Class::Other
        }
    }
}

/// The possible followers of the threads in a round, by root.
pub(crate) type Followers = HashMap<u64, BTreeMap<UserId, Option<UserId>>>;

/// The due work of one conversation.
#[derive(Default)]
pub(crate) struct Round {
    /// The messages whose grace period has ended, oldest first.
    pub(crate) candidates: Vec<Candidate>,
    /// The highest seq that each member has read, or received on an attended device.
    pub(crate) delivered: HashMap<UserId, u64>,
    /// Like `delivered`, for replies. Reading or writing in the conversation does not advance it.
    pub(crate) received: HashMap<UserId, u64>,
    /// For a user stream, the last change of each thread that was read or unfollowed.
    pub(crate) threads: HashMap<(ConversationId, u64), ThreadChanged>,
    /// The highest seq of each member's read receipts.
    pub(crate) seen: HashMap<UserId, u64>,
    /// The lowest seq that has been deleted or has expired since the last round.
    pub(crate) deleted_seq: Option<u64>,
    /// The seqs that have been edited since the last round. The send rates bound their number.
    pub(crate) edited: BTreeSet<u64>,
    /// The messages past their grace period to which edits have added mentions, with only those.
    pub(crate) late_mentions: BTreeMap<u64, Candidate>,
    /// Whether the conversation was erased, after which its members cannot be loaded.
    pub(crate) is_closed: bool,
    /// The read cursors that have advanced since the last round. Sending a message outside a
    /// thread advances the sender's cursor.
    pub(crate) reads: HashMap<UserId, u64>,
    /// Membership changes since the last round: the first seq of a member who joined, or `None` for
    /// one who left.
    pub(crate) members: HashMap<UserId, Option<u64>>,
    /// Whether the conversation has moved here from another shard, which makes its cached member
    /// list stale.
    pub(crate) has_moved: bool,
}

/// The pending work of a shard. `H` is a guard that holds back the consumer's cursor until it is
/// dropped.
pub(crate) struct Schedule<H> {
    grace_ticks: u64,
    conversations: HashMap<ConversationId, Pending<H>>,
}

pub(crate) struct Pending<H> {
    tick: u64,
    /// The holds, each with the last tick that it covers.
    holds: VecDeque<(u64, H)>,
    candidates: VecDeque<(u64, Candidate)>,
    next: Round,
    /// Whether a round is running. Rounds of one conversation never overlap.
    is_running: bool,
}

impl<H: Clone + PartialEq> Schedule<H> {
    pub(crate) fn new(grace_ticks: u64) -> Self {
        Self { grace_ticks, conversations: HashMap::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.conversations.len()
    }

    pub(crate) fn entry(&mut self, id: ConversationId, tick: u64, hold: &H) -> &mut Pending<H> {
        let pending = self.conversations.entry(id).or_insert_with(|| Pending {
            tick,
            holds: VecDeque::new(),
            candidates: VecDeque::new(),
            next: Round::default(),
            is_running: false,
        });
        pending.tick = tick;
        match pending.holds.back_mut() {
            Some((covered, last)) if last == hold => *covered = tick,
            Some(_) | None => pending.holds.push_back((tick, hold.clone())),
        }
        pending
    }

    /// Starts and returns the rounds that are due. Each must be [finished](Self::finish).
    pub(crate) fn due(&mut self, tick: u64) -> Vec<(ConversationId, Round, H)> {
        let before_tick = tick.saturating_sub(self.grace_ticks);
        let mut rounds = Vec::new();
        self.conversations.retain(|id, pending| {
            rounds.extend(pending.start(before_tick).map(|(round, hold)| (*id, round, hold)));
            pending.is_running || !pending.holds.is_empty()
        });
        rounds
    }

    pub(crate) fn finish(&mut self, id: ConversationId) {
        if let Some(pending) = self.conversations.get_mut(&id) {
            pending.is_running = false;
        }
    }
}

impl<H: Clone> Pending<H> {
    pub(crate) fn event(&mut self, event: &Event) {
        if let Event::Message(message) = event {
            self.message(Candidate::new(message));
        } else if let Event::Revised(revised) = event
            && revised.message.is_deleted()
        {
            let seq = revised.message.seq;
            self.candidates.retain(|(_, candidate)| candidate.seq != seq);
            self.next.deleted_seq = Some(self.next.deleted_seq.map_or(seq, |it| it.min(seq)));
            self.next.edited.remove(&seq);
            self.next.late_mentions.remove(&seq);
        } else if let Event::Revised(revised) = event {
            self.edit(
                Candidate::new(&revised.message),
                revised.newly_mentioned().cloned().collect(),
            );
        } else if let Event::Expired(_) | Event::Closed(_) = event {
            self.next.deleted_seq = Some(1);
            self.next.is_closed |= matches!(event, Event::Closed(_));
        } else if let Event::MembersChanged(changed) = event {
            let joined_seq = Some(changed.head_seq + 1);
            let members = &mut self.next.members;
            members.extend(changed.added.iter().map(|(user, _)| (user.clone(), joined_seq)));
            members.extend(changed.removed.iter().map(|user| (user.clone(), None)));
        } else if let Event::MovedIn(_) = event {
            self.next.has_moved = true;
        } else if let Event::User(UserEvent::ThreadChanged(changed)) = event {
            let key = (changed.state.conversation, changed.state.root);
            self.next.threads.insert(key, changed.clone());
        }
    }

    pub(crate) fn receipt(&mut self, receipt: &Receipt) {
        if !receipt.away {
            advance(&mut self.next.delivered, &receipt.user, receipt.seq);
        }
        if receipt.read {
            advance(&mut self.next.seen, &receipt.user, receipt.seq);
            advance(&mut self.next.reads, &receipt.user, receipt.seq);
        } else if !receipt.away && self.next.seen.get(&receipt.user) < Some(&receipt.seq) {
            // A read receipt precedes the delivery receipt that it implies.
            advance(&mut self.next.received, &receipt.user, receipt.seq);
        }
    }

    fn message(&mut self, candidate: Candidate) {
        advance(&mut self.next.delivered, &candidate.sender, candidate.seq);
        let is_evictable = |index: &usize| {
            let (tick, older) = &self.candidates[*index];
            *tick == self.tick && older.mentions.is_empty() && older.thread == candidate.thread
        };
        if let Some(index) =
            self.candidates.len().checked_sub(CANDIDATES_PER_TICK).filter(is_evictable)
        {
            self.candidates.remove(index);
        }
        self.candidates.truncate(CANDIDATES_MAX - 1);
        self.candidates.push_back((self.tick, candidate));
    }

    fn edit(&mut self, mut edited: Candidate, mut added: Vec<UserId>) {
        let seq = edited.seq;
        self.next.edited.insert(seq);
        if let Some((_, waiting)) = self.candidates.iter_mut().find(|(_, it)| it.seq == seq) {
            waiting.mentions = edited.mentions;
            return;
        }
        if let Some(earlier) = self.next.late_mentions.remove(&seq) {
            added.extend(earlier.mentions);
        }
        edited.mentions.retain(|user| added.contains(user));
        if !edited.mentions.is_empty() && self.next.late_mentions.len() < CANDIDATES_MAX {
            self.next.late_mentions.insert(seq, edited);
        }
    }

    fn start(&mut self, before_tick: u64) -> Option<(Round, H)> {
        if self.is_running {
            return None;
        }
        // The oldest hold covers all later frames too.
        let (_, hold) = self.holds.front()?.clone();
        self.holds.retain(|(tick, _)| *tick >= before_tick);
        let due = self.candidates.partition_point(|(tick, _)| *tick < before_tick);
        let Round { reads, members, has_moved, .. } = &self.next;
        if due == 0
            && reads.is_empty()
            && members.is_empty()
            && !has_moved
            && self.next.threads.is_empty()
            && !self.next.has_revisions()
        {
            return None;
        }
        let mut round = take(&mut self.next);
        for (_, candidate) in self.candidates.drain(..due) {
            if !candidate.keeps_cursor {
                advance(&mut round.reads, &candidate.sender, candidate.seq);
            }
            round.candidates.push(candidate);
        }
        if let Some((_, waiting)) = self.candidates.front() {
            let ahead = |cursors: &HashMap<UserId, u64>| -> HashMap<UserId, u64> {
                let ahead = cursors.iter().filter(|(_, seq)| **seq >= waiting.seq);
                ahead.map(|(user, seq)| (user.clone(), *seq)).collect()
            };
            (self.next.delivered, self.next.seen) = (ahead(&round.delivered), ahead(&round.seen));
            self.next.received = ahead(&round.received);
        }
        self.is_running = true;
        Some((round, hold))
    }
}

fn advance(cursors: &mut HashMap<UserId, u64>, user: &UserId, seq: u64) {
    let cursor = cursors.entry(user.clone()).or_default();
    *cursor = seq.max(*cursor);
}

impl Round {
    /// Returns whether messages were edited or deleted, or have expired.
    pub(crate) fn has_revisions(&self) -> bool {
        self.deleted_seq.is_some() || !self.edited.is_empty()
    }

    /// Returns the messages of a group or channel that edits have made mention this member.
    pub(crate) fn late_mentions_of(&self, id: ConversationId, user: &UserId) -> Vec<Candidate> {
        let of_others = self.late_mentions.values().filter(|it| it.sender != *user);
        of_others.filter(|it| it.class(id, user) == Class::Mention).cloned().collect()
    }

    /// Returns the unread messages for a user's digest: direct messages, mentions, and those that
    /// `is_included` selects.
    pub(crate) fn digest_seqs(
        &self,
        id: ConversationId,
        user: &UserId,
        is_included: impl Fn(&Candidate) -> bool,
    ) -> Vec<u64> {
        let seen_seq = self.seen.get(user).copied().unwrap_or(0);
        let late = self.late_mentions_of(id, user);
        let unread = late
            .iter()
            .chain(&self.candidates)
            .filter(|it| (it.seq > seen_seq || it.thread.is_some()) && it.sender != *user);
        unread
            .filter(|it| it.class(id, user) != Class::Other || is_included(it))
            .map(|it| it.seq)
            .collect()
    }

    /// Returns the candidates that none of this member's attended devices has received, without the
    /// replies that cannot concern them.
    pub(crate) fn missed_by(
        &self,
        user: &UserId,
        joined_seq: u64,
        followers: &Followers,
    ) -> impl DoubleEndedIterator<Item = Candidate> {
        let (delivered, received) = (self.delivered.get(user), self.received.get(user));
        let missed = move |it: &Candidate| {
            let Some(root) = it.thread else {
                return (delivered < Some(&it.seq)).then(|| it.clone());
            };
            let follower = followers.get(&root).and_then(|users| users.get(user));
            let is_concerned =
                follower.is_some() || it.hides_mentions || user.is_mentioned_in(&it.mentions);
            (is_concerned && it.sender != *user && received < Some(&it.seq))
                .then(|| Candidate { added_by: follower.cloned().flatten(), ..it.clone() })
        };
        self.candidates.iter().filter(move |it| it.seq >= joined_seq).filter_map(missed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{candidate, conversation, user};

    fn missed(round: &Round, name: &str) -> Vec<u64> {
        round.missed_by(&user(name), 1, &Followers::new()).map(|it| it.seq).collect()
    }

    #[test]
    fn a_reply_in_a_thread_is_not_a_read() {
        let (mut schedule, id) = (Schedule::new(1), conversation(1));
        schedule.entry(id, 0, &()).message(candidate(1, "ann", &[]));
        let reply = Candidate { keeps_cursor: true, ..candidate(2, "bob", &[]) };
        schedule.entry(id, 0, &()).message(reply);
        let (_, round, ()) = schedule.due(9).remove(0);
        assert_eq!(round.reads, HashMap::from([(user("ann"), 1)]));
    }

    #[test]
    fn a_message_is_due_after_the_grace_period_for_members_without_an_attended_device() {
        let (mut schedule, id) = (Schedule::new(10), conversation(1));
        schedule.entry(id, 0, &'a').message(candidate(1, "ann", &[]));
        schedule.entry(id, 4, &'b').message(candidate(2, "ann", &[]));
        let receipt = Receipt {
            conversation: id,
            user: user("bob"),
            read: false,
            device: None,
            seq: 2,
            private: false,
            away: false,
            epoch: wire::Epoch(1),
        };
        schedule.entry(id, 5, &'c').receipt(&receipt);
        schedule.entry(id, 5, &'c').receipt(&Receipt { user: user("eve"), away: true, ..receipt });
        assert!(schedule.due(10).is_empty());
        for (tick, seq, oldest) in [(11, 1, 'a'), (15, 2, 'b')] {
            let (_, round, hold) = schedule.due(tick).remove(0);
            assert_eq!(hold, oldest);
            assert_eq!(
                ["ann", "bob", "eve"].map(|it| missed(&round, it)),
                [vec![], vec![], vec![seq]]
            );
            assert!(round.missed_by(&user("newcomer"), 3, &Followers::new()).next().is_none());
            assert!(schedule.due(99).is_empty(), "rounds do not overlap");
            schedule.finish(id);
        }
        assert!(schedule.due(16).is_empty());
        assert_eq!(schedule.len(), 0);
    }

    #[test]
    fn edits_update_waiting_messages_and_report_only_the_mentions_that_they_add() {
        let (mut schedule, id) = (Schedule::new(1), conversation(1));
        let pending = schedule.entry(id, 0, &());
        pending.message(candidate(2, "ann", &["bob"]));
        pending.edit(candidate(2, "ann", &["eve"]), vec![user("eve")]);
        pending.edit(candidate(1, "ann", &["old", "cat", "dan"]), vec![user("cat"), user("dan")]);
        pending.edit(candidate(1, "ann", &["old", "cat"]), Vec::new());
        let (_, round, ()) = schedule.due(9).remove(0);
        assert_eq!(round.candidates[0].mentions, [user("eve")]);
        assert_eq!(round.late_mentions[&1].mentions, [user("cat")]);
        assert_eq!((round.edited.len(), round.late_mentions.len()), (2, 1));
    }

    #[test]
    fn a_flood_keeps_its_newest_messages_and_its_mentions() {
        let (mut schedule, id) = (Schedule::new(0), conversation(1));
        for seq in 1..=5_000 {
            let mentions: &[&str] = if seq == 7 { &["bob"] } else { &[] };
            schedule.entry(id, 0, &()).message(candidate(seq, "ann", mentions));
        }
        let kept: Vec<u64> = [7].into_iter().chain(4_993..=5_000).collect();
        assert_eq!(missed(&schedule.due(1)[0].1, "bob"), kept);
    }

    #[test]
    fn a_digest_has_the_direct_messages_of_the_other_member() {
        let (mut schedule, id) = (Schedule::new(0), conversation(1));
        for (seq, sender) in [(1, "ann"), (2, "bob"), (3, "ann")] {
            schedule.entry(id, 0, &()).message(candidate(seq, sender, &[]));
        }
        let (_, round, ()) = schedule.due(1).remove(0);
        assert_eq!(round.digest_seqs(id, &user("bob"), |_| false), [1, 3]);
    }
}
