//! Last-writer-wins resolution between stranded changes and the changes made since the fork (R7).
//!
//! Edits, reactions, pins and memberships do not keep the position of their last change in the
//! conversation's state. Before a batch of stranded changes is recovered, the driver therefore
//! passes the changes since the fork to [`Conflicts::observe`].
//! The same pass finds the new seqs of stranded messages. All other state carries its own position
//! and needs none of this.

use std::collections::{BTreeMap, HashMap};

use smol_str::SmolStr;
use wire::change::{Authority, Change, Event, HistoryVisibility, Role, StreamPosition};
use wire::message::Message;
use wire::{ClientMsgId, Epoch, Position, UserId};

use super::Conversation;

/// Upper estimate of the size of one tracked subject or message, in bytes.
const ENTRY_BYTES: usize = 384;

/// The sender and `client_msg_id` of a message, which identify it on both sides of a fork.
type SendId = (UserId, ClientMsgId);

/// A part of a conversation's state that is replaced as a whole by each change to it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Subject {
    Content(SendId),
    Reaction(SendId, UserId, SmolStr),
    /// The latest addition of a reaction by anyone, which an older removal of all must not undo.
    ReactionAdded(SendId, SmolStr),
    /// The latest removal of everyone's reaction.
    ReactionsCleared(SendId, SmolStr),
    Pin(SendId),
    /// A user's membership and role.
    Member(UserId),
    /// All invites. Only the revocation of all of them replaces this.
    Invites,
}

/// The messages of one conversation that are stranded on the lost side of a fork, by their seq on
/// that side.
#[derive(Clone, Debug, Default)]
pub struct StrandedMessages(BTreeMap<u64, SendId>);

impl StrandedMessages {
    /// Returns the first seq that has been reassigned to another message, or `u64::MAX` if no
    /// message is stranded so far.
    #[must_use]
    pub fn first_seq(&self) -> u64 {
        self.0.first_key_value().map_or(u64::MAX, |(seq, _)| *seq)
    }
}

/// What has happened since the fork to the subjects of one batch of a conversation's stranded
/// changes. Its size is bounded by that of the batch and the number of users who have joined.
#[derive(Clone, Debug)]
pub struct Conflicts {
    /// The log position of the batch, which identifies it.
    batch: Position,
    /// The lowest epoch in the batch.
    epoch: Epoch,
    /// The original position of the latest change to each subject.
    latest: HashMap<Subject, StreamPosition>,
    /// The stranded messages that the batch replies to or follows, by their old seq.
    replied_to: HashMap<u64, SendId>,
    /// The current seq of each message that the batch refers to, once it is known.
    seqs: HashMap<SendId, Option<u64>>,
    /// The original position of each user's latest addition.
    joined: HashMap<UserId, StreamPosition>,
}

impl Conflicts {
    /// Starts the batch at this position of the lost log.
    #[must_use]
    pub fn new(batch: Position) -> Self {
        let (latest, replied_to, seqs) = (HashMap::new(), HashMap::new(), HashMap::new());
        Self { batch, epoch: Epoch(u64::MAX), latest, replied_to, seqs, joined: HashMap::new() }
    }

    /// Adds the next stranded change to the batch. `messages` collects the conversation's stranded
    /// messages across all batches of the fork.
    pub fn track(&mut self, stranded: &Change, messages: &mut StrandedMessages) {
        self.epoch = self.epoch.min(origin(stranded).epoch);
        if let Some(message) = stranded.event.message() {
            messages.0.insert(message.seq, send_id(message));
            for seq in [message.draft.thread, message.draft.reply_to].into_iter().flatten() {
                self.track_reference(seq, messages);
            }
        } else if let Event::Followed(followed) = &stranded.event {
            self.track_reference(followed.root, messages);
        }
        let creates_invites = matches!(stranded.event, Event::InvitesChanged(_));
        let invites = creates_invites.then_some(Subject::Invites);
        for subject in superseding(&stranded.event).into_iter().chain(invites) {
            if let Subject::Content(id) | Subject::ReactionsCleared(id, _) | Subject::Pin(id) =
                &subject
            {
                self.seqs.insert(id.clone(), None);
            }
            self.latest.insert(subject, StreamPosition::default());
        }
    }

    fn track_reference(&mut self, seq: u64, messages: &StrandedMessages) {
        if let Some(id) = messages.0.get(&seq) {
            self.replied_to.insert(seq, id.clone());
            self.seqs.insert(id.clone(), None);
        }
    }

    /// Returns whether this change, and therefore every earlier one, is too old to matter.
    #[must_use]
    pub fn is_before_fork(&self, change: &Change) -> bool {
        change.epoch <= self.epoch
    }

    /// Takes a change on the surviving side into account. Changes may be observed in any order.
    pub fn observe(&mut self, change: &Change) {
        if let Some(message) = change.event.message()
            && let Some(seq) = self.seqs.get_mut(&send_id(message))
        {
            *seq = (*seq).max(Some(message.seq));
        }
        if let Event::MembersChanged(changed) = &change.event {
            for (user, _) in &changed.added {
                let joined = self.joined.entry(user.clone()).or_default();
                *joined = origin(change).max(*joined);
            }
        }
        let successor = successor(&change.event).cloned().map(Subject::Member);
        let mut subjects = subjects(&change.event);
        subjects.retain(|subject| Some(subject) != successor.as_ref());
        for subject in subjects {
            if let Some(latest) = self.latest.get_mut(&subject) {
                *latest = origin(change).max(*latest);
            }
        }
    }

    /// Returns the current seq of a message that the batch refers to.
    pub(super) fn seq_of(&self, sender: &UserId, client_msg_id: &ClientMsgId) -> Option<u64> {
        *self.seqs.get(&(sender.clone(), client_msg_id.clone()))?
    }

    pub(super) fn estimated_bytes(&self) -> usize {
        (self.latest.len() + self.replied_to.len() + self.seqs.len() + self.joined.len())
            * ENTRY_BYTES
    }
}

impl Conversation {
    /// Returns whether [`Conversation::load_conflicts`] must be called before the changes of this
    /// batch can be recovered.
    #[must_use]
    pub fn needs_conflicts(&self, batch: &Conflicts) -> bool {
        let is_empty = batch.latest.is_empty()
            && batch.seqs.is_empty()
            && self.history_visibility() == HistoryVisibility::All;
        !is_empty && self.conflicts.as_ref().is_none_or(|loaded| loaded.batch != batch.batch)
    }

    /// Replaces the previous batch with one that has observed every change since the fork, up to
    /// the current head. The conversation keeps it up to date from then on.
    pub fn load_conflicts(&mut self, conflicts: Conflicts) {
        self.conflicts = Some(Box::new(conflicts));
    }

    /// Returns whether the subject was last changed by `stranded` itself or by a newer change.
    pub(super) fn is_superseded(&self, stranded: &Change, subject: &Subject) -> bool {
        let latest = self.conflicts.as_ref().and_then(|conflicts| conflicts.latest.get(subject));
        latest.is_some_and(|latest| *latest >= origin(stranded))
    }

    /// Returns the members who may not see a stranded message, because they joined after it.
    pub(super) fn later_members(&self, stranded: &Change) -> Vec<&UserId> {
        if self.history_visibility() == HistoryVisibility::All {
            return Vec::new();
        }
        let joined = self.conflicts.iter().flat_map(|conflicts| &conflicts.joined);
        let later = joined.filter(|(_, at)| **at > origin(stranded)).map(|(user, _)| user);
        later.filter(|user| self.members.contains_key(*user)).collect()
    }

    /// Returns whether any subject of `stranded` is superseded.
    pub(super) fn is_any_superseded(&self, stranded: &Change) -> bool {
        superseding(&stranded.event).iter().any(|subject| self.is_superseded(stranded, subject))
    }

    /// Returns the current seq of the message that a stranded reply or follow refers to as `seq`.
    pub(super) fn replied_seq(&self, seq: Option<u64>, first_seq: u64) -> Option<u64> {
        let seq = seq?;
        if seq < first_seq {
            return Some(seq);
        }
        let (sender, client_msg_id) = self.conflicts.as_ref()?.replied_to.get(&seq)?;
        self.current_seq(seq, sender, client_msg_id, first_seq)
    }
}

/// Returns the position at which a change was first committed. Every change made after a fork has a
/// higher epoch than the stranded ones, so the order of origins is the order in real time.
pub(super) fn origin(change: &Change) -> StreamPosition {
    let recovered_from = if let Event::Revised(revised) = &change.event {
        revised.recovered_from
    } else if let Event::Reacted(reacted) = &change.event {
        reacted.recovered_from
    } else if let Event::Pinned(pinned) = &change.event {
        pinned.recovered_from
    } else if let Event::MembersChanged(changed) = &change.event {
        changed.recovered_from
    } else {
        None
    };
    recovered_from.unwrap_or(StreamPosition { epoch: change.epoch, ver: change.ver })
}

/// Returns the member who became the owner because the last one has gone. That is no
/// decision to keep this member, so it does not supersede their stranded removal.
fn successor(event: &Event) -> Option<&UserId> {
    let Event::MembersChanged(changed) = event else { return None };
    let (user, _) = changed.roles.iter().find(|(_, role)| *role == Role::Owner)?;
    (changed.authority == Authority::Succession && changed.recovered_from.is_none()).then_some(user)
}

fn send_id(message: &Message) -> SendId {
    (message.sender.clone(), message.draft.client_msg_id.clone())
}

/// Returns the subjects to which a newer change supersedes a stranded event.
fn superseding(event: &Event) -> Vec<Subject> {
    let Event::Reacted(reacted) = event else { return subjects(event) };
    let (message, emoji) =
        ((reacted.author.clone(), reacted.sent_as.clone()), reacted.emoji.clone());
    let cleared = Subject::ReactionsCleared(message.clone(), emoji.clone());
    match reacted.reactor() {
        Some(user) => vec![cleared, Subject::Reaction(message, user.clone(), emoji)],
        None => vec![cleared, Subject::ReactionAdded(message, emoji)],
    }
}

/// Returns the subjects that an event replaces.
fn subjects(event: &Event) -> Vec<Subject> {
    match event {
        Event::Revised(revised) => vec![Subject::Content(send_id(&revised.message))],
        Event::Reacted(reacted) => {
            let message = (reacted.author.clone(), reacted.sent_as.clone());
            let emoji = reacted.emoji.clone();
            let Some(user) = reacted.reactor() else {
                return vec![Subject::ReactionsCleared(message, emoji)];
            };
            let added =
                reacted.active.then(|| Subject::ReactionAdded(message.clone(), emoji.clone()));
            added.into_iter().chain([Subject::Reaction(message, user.clone(), emoji)]).collect()
        }
        Event::Pinned(pinned) => {
            vec![Subject::Pin((pinned.author.clone(), pinned.sent_as.clone()))]
        }
        Event::MembersChanged(changed) => {
            let assigned = changed.added.iter().chain(&changed.roles).map(|(user, _)| user);
            let restated = changed.restated.iter().map(|(user, _)| user);
            let users = assigned.chain(&changed.removed).chain(restated);
            users.cloned().map(Subject::Member).collect()
        }
        Event::InvitesChanged(changed) => {
            changed.revokes_all.then_some(Subject::Invites).into_iter().collect()
        }
        // These add to the state or carry a position of their own.
        Event::Created(_)
        | Event::Followed(_)
        | Event::Message(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::SettingsChanged(_)
        | Event::Blocked(_)
        | Event::Scrubbed(_)
        | Event::Closed(_)
        | Event::Expired(_)
        | Event::Mls(_)
        | Event::User(_)
        | Event::Table(_)
        | Event::Unknown(_) => Vec::new(),
    }
}
