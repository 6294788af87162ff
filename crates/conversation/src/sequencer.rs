//! One conversation: its state, what a command does to it, and what a committed change makes of it.
//!
//! The shard's task holds one [`Conversation`] for each conversation in use. For every command it
//! calls [`Conversation::decide`], puts the changes into the open frame and
//! [`Conversation::apply`]s them at once, so that the next command is decided on top of them. That
//! is speculation: **no answer, not even a refusal or a duplicate, leaves before everything decided
//! before it is acknowledged.** When the term ends, all of it is thrown away.

mod amend;
mod decide;
mod draft;
mod facts;
mod footprint;
mod invites;
mod loaded;
mod person;
mod pins;
mod receipts;
mod recover;
mod relocate;
mod settings;
mod table;
mod targets;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;
use wire::change::{
    Change, Created, Event, Home, Invite, MembersChanged, Message, Recorded, Role, StreamPosition,
};
use wire::command::{Ack, Refusal};
use wire::{
    ConversationId, ConversationKind, Epoch, ErrorCode, Position, ShardId, TenantId, UserId,
};

use crate::dedupe::{Dedupe, Seen, fingerprint_of_message};
use crate::directory::PeopleIndex;
use crate::inbox::{Inbox, Join};
use crate::moving::Location;
use crate::people::Person;
use crate::receipts::Told;
use crate::roles;
use crate::shard::Starts;
use invites::Invites;
use settings::Settings;
use table::Table;
use targets::Targets;

pub use amend::{Needed, check_amendment};
pub use draft::check_draft;
pub use loaded::{LoadedConversation, LoadedSegment};
pub use targets::LoadedMessage;

/// A conversation as its owner knows it: everything committed, and what is in flight.
#[derive(Clone, Debug)]
pub struct Conversation {
    id: ConversationId,
    location: Location,
    facts: Option<Facts>,
    members: BTreeMap<UserId, Member>,
    head_seq: u64,
    head_ver: u64,
    last_epoch: Epoch,
    last_ts_ms: u64,
    /// For a user stream. Shared with reads that are under way.
    inbox: Arc<Inbox>,
    /// For a user stream; and, in a direct conversation, who is kept apart.
    person: Person,
    /// For a directory.
    directory: PeopleIndex,
    /// For a registry, and for a user stream.
    table: Table,
    dedupe: Dedupe,
    targets: Targets,
    receipts: Told,
    settings: Settings,
    /// Pinned messages, the one pinned last at the end.
    pins: Vec<u64>,
    invites: Invites,
}

/// What the conversation was created as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    pub tenant: TenantId,
    pub name: Option<SmolStr>,
    pub by: UserId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    pub role: Role,
    /// First seq that counts as unread for this member.
    pub joined_seq: u64,
}

/// The result of [`Conversation::replay`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// All of these changes count.
    All,
    /// The remaining changes do not count.
    Cut,
    /// The replay goes on when the starts of this shard are known, with the changes that follow on
    /// the state.
    Needs(ShardId),
}

/// What a command becomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// These changes, in this order, into one frame. (More than one when a note founds a user
    /// stream, or invites end with their maker.) The answer is [`Outcome::of`] the last.
    Commit(Vec<Change>),
    /// It was done before.
    Already(Outcome),
    Refuse(Refusal),
    /// The conversation is in another shard, or on its way there. The answer waits for
    /// [`crate::moving::Mover::may_tell`].
    Moved(Home),
    /// To an accept-transfer: memory may be older than the last change in the other shard. Read the
    /// conversation from the projections now, and [`Conversation::admit`] it.
    NeedsReload,
}

/// What the answer will be. [`Conversation::answer`] makes it, from the state right then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// To a send, or a change of a message.
    Ack(Ack),
    /// To a creation, or a change of members or settings.
    View { created: bool },
    /// To a note, and where nothing is to be said.
    Noted,
    /// To a new invite link.
    Invited { expires_at_ms: u64 },
    /// To a change of the profile.
    Person,
    /// To a block, or its end.
    Blocked(Option<StreamPosition>),
    /// To what a user wants of a conversation.
    Configured(ConversationId),
    /// To a move.
    Moving(Home),
    /// To an offer to take it in.
    TransferAccepted,
}

impl Outcome {
    fn acked(&Change { epoch, ts_ms, ver, .. }: &Change, seq: u64) -> Self {
        Self::Ack(Ack { seq, epoch, ts_ms, duplicate: false, ver })
    }

    /// The answer to the command whose effect this change is.
    #[must_use]
    pub fn of(change: &Change) -> Self {
        match &change.event {
            Event::Message(message) => Self::acked(change, message.seq),
            Event::Revised(revised) => Self::acked(change, revised.message.seq),
            Event::Reacted(reacted) => Self::acked(change, reacted.seq),
            Event::Created(_) => Self::View { created: true },
            Event::MembersChanged(_) | Event::SettingsChanged(_) | Event::Pinned(_) => {
                Self::View { created: false }
            }
            Event::InvitesChanged(changed) => match changed.invites.as_slice() {
                [Invite { revoked: false, expires_at_ms, .. }] => {
                    Self::Invited { expires_at_ms: *expires_at_ms }
                }
                _ => Self::Noted,
            },
            Event::MovedOut(out) => Self::Moving(out.to),
            Event::MovedIn(_) => Self::TransferAccepted,
            Event::ProfileChanged(_) => Self::Person,
            Event::Blocked(blocked) => Self::Blocked(Some(blocked.since)),
            Event::Configured(configured) => Self::Configured(configured.conversation),
            Event::Joined(_)
            | Event::Left(_)
            | Event::Active(_)
            | Event::Listed(_)
            | Event::Stored(_)
            | Event::Unknown(_) => Self::Noted,
        }
    }
}

/// A change that does not follow on the state: a change in between was lost, or the state was
/// loaded too early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{conversation}: ver {found} after ver {head}")]
pub struct Gap {
    pub conversation: ConversationId,
    /// The last `ver` in the state.
    pub head: u64,
    /// The `ver` of the change.
    pub found: u64,
}

impl Conversation {
    /// A conversation of which nothing is committed.
    #[must_use]
    pub fn empty(id: ConversationId) -> Self {
        Self {
            id,
            location: Location::born_in(id.shard),
            facts: None,
            members: BTreeMap::new(),
            head_seq: 0,
            head_ver: 0,
            last_epoch: Epoch(0),
            last_ts_ms: 0,
            inbox: Arc::default(),
            person: Person::default(),
            directory: PeopleIndex::default(),
            table: Table::default(),
            dedupe: Dedupe::complete(),
            targets: Targets::default(),
            receipts: Told::default(),
            settings: Settings::load(id.kind, Vec::new()),
            pins: Vec::new(),
            invites: Invites::default(),
        }
    }

    /// Loads a conversation from its projection.
    #[must_use]
    pub fn load(id: ConversationId, rows: LoadedConversation) -> Self {
        let Some(head) = rows.head else { return Self::empty(id) };
        let members = LoadedSegment { members: rows.members, roles: rows.roles }.present();
        let head_seq = rows.last_message.map_or(0, |last| last.seq);
        // Nothing was ever sent, so what is not in memory was never sent either.
        let dedupe = if head_seq == 0 { Dedupe::complete() } else { Dedupe::partial() };
        Self {
            id,
            location: rows
                .placement
                .map_or_else(|| Location::born_in(id.shard), |row| row.location),
            facts: rows.facts.map(|row| Facts { tenant: row.tenant, name: row.name, by: row.by }),
            members: members.collect(),
            head_seq,
            head_ver: head.head_ver,
            last_epoch: head.epoch,
            last_ts_ms: head.ts_ms,
            inbox: Arc::new(Inbox::load(rows.inbox, &rows.activity, &rows.configured)),
            person: person::load(rows.profile, rows.blocks),
            directory: PeopleIndex::load(rows.listed.iter().map(|row| &row.listed)),
            table: Table::load(rows.entries.into_iter().map(|row| row.stored)),
            dedupe,
            targets: Targets::default(),
            receipts: Told::default(),
            settings: Settings::load(id.kind, rows.settings),
            pins: rows.pins.map(|row| row.pins).unwrap_or_default(),
            invites: Invites::load(rows.invites),
        }
    }

    /// Adds members to a channel that is being loaded. It decides nothing before it has them all.
    pub fn load_segment(&mut self, segment: LoadedSegment) {
        self.members.extend(segment.present());
    }

    /// What these changes make of a conversation. They follow on `self` without a hole, and each
    /// counts by the starts of the shard that decided it.
    ///
    /// For single-region durability. A change that was lost with a region stands after all that
    /// count: whatever was decided later in its place has the same `ver` and a higher stamp.
    pub fn replay(
        &mut self,
        changes: &[(Position, Recorded)],
        starts: &BTreeMap<ShardId, Starts>,
    ) -> Replayed {
        let head_ver = self.head_ver;
        for (at, change) in changes.iter().filter(|(_, change)| change.ver > head_ver) {
            let comes = matches!(change.event, Event::MovedIn(_));
            let shard = self.location.placement.shard;
            if *at != Position::default() {
                let Some(starts) = starts.get(&shard) else { return Replayed::Needs(shard) };
                if !starts.is_current_or_newer(*at) {
                    return Replayed::Cut;
                }
            }
            if comes == self.location.arrived || self.apply(change, *at).is_err() {
                return Replayed::Cut;
            }
        }
        Replayed::All
    }

    /// Takes a change that was decided, or is replayed. A change that it already has is ignored.
    ///
    /// # Errors
    /// When there is a gap before it. The state stays as it was.
    pub fn apply(&mut self, change: &Change, at: Position) -> Result<(), Gap> {
        if change.ver <= self.head_ver {
            return Ok(());
        }
        if change.ver != self.head_ver + 1 {
            return Err(Gap { conversation: self.id, head: self.head_ver, found: change.ver });
        }
        self.head_ver = change.ver;
        self.last_epoch = self.last_epoch.max(change.epoch);
        self.last_ts_ms = self.last_ts_ms.max(change.ts_ms);
        match &change.event {
            Event::Created(created) => self.apply_created(created),
            Event::Message(message) => self.apply_message(change, message, at),
            Event::MembersChanged(changed) => self.apply_members(changed),
            Event::Joined(joined) => {
                let join = Join::joined(joined, change.ts_ms);
                Arc::make_mut(&mut self.inbox).put(joined.conversation, join);
            }
            Event::Left(left) => {
                Arc::make_mut(&mut self.inbox).put(left.conversation, Join::left(left));
            }
            Event::Active(active) => {
                let inbox = Arc::make_mut(&mut self.inbox);
                active.conversations.iter().for_each(|told| inbox.note(told));
            }
            Event::MovedOut(out) => self.location = Location::left(change, out),
            Event::MovedIn(moved) => self.location = Location::came(moved),
            Event::Revised(revised) => {
                self.remember(change, (revised.message.seq, revised.fingerprint), at);
                self.targets.revised(change, revised);
                if let Some(pins) = &revised.pins {
                    self.pins.clone_from(pins);
                }
            }
            Event::Reacted(reacted) => {
                self.remember(change, (reacted.seq, reacted.fingerprint), at);
                self.targets.reacted(change, reacted);
            }
            Event::SettingsChanged(changed) => self.settings.apply(change, changed),
            Event::Pinned(pinned) => self.pins.clone_from(&pinned.pins),
            Event::InvitesChanged(changed) => {
                changed.invites.iter().for_each(|invite| self.invites.apply(invite));
            }
            Event::ProfileChanged(changed) => self.person.change(changed),
            Event::Blocked(blocked) => self.person.block(blocked),
            Event::Configured(configured) => {
                Arc::make_mut(&mut self.inbox).configure(configured);
            }
            Event::Listed(listed) => self.directory.list(listed),
            Event::Stored(stored) => self.table.apply(stored.clone()),
            // From a newer node: it counts, whatever it is.
            Event::Unknown(_) => {}
        }
        Ok(())
    }

    fn apply_created(&mut self, created: &Created) {
        self.facts = Some(Facts {
            tenant: created.tenant.clone(),
            name: created.name.clone(),
            by: created.by.clone(),
        });
        let members = created
            .members
            .iter()
            .map(|(user, role)| (user.clone(), Member { role: *role, joined_seq: 1 }));
        self.members = members.collect();
    }

    fn apply_message(&mut self, change: &Change, message: &Message, at: Position) {
        self.head_seq = message.seq;
        self.remember(change, (message.seq, fingerprint_of_message(message)), at);
        if let (Some(root), Some(reply_no)) = (message.draft.thread, message.reply_no) {
            self.targets.replied(change, root, reply_no);
        }
    }

    /// What a retry of the request behind this change is answered.
    fn remember(&mut self, change: &Change, (seq, fingerprint): (u64, u64), at: Position) {
        let Change { epoch, ts_ms, ver, .. } = *change;
        if let Some((user, client_msg_id)) = change.event.request() {
            let seen = Seen { seq, epoch, ts_ms, fingerprint, at, ver };
            self.dedupe.remember(user, client_msg_id, seen);
        }
    }

    fn apply_members(&mut self, changed: &MembersChanged) {
        for user in &changed.removed {
            self.members.remove(user);
        }
        for (user, role) in &changed.added {
            self.members
                .insert(user.clone(), Member { role: *role, joined_seq: changed.head_seq + 1 });
        }
        for (user, role) in &changed.roles {
            if let Some(member) = self.members.get_mut(user) {
                member.role = *role;
            }
        }
        if let Some(invite) = &changed.invite {
            self.invites.apply(invite);
        }
    }

    /// Whether this user of this tenant may read it. A user may read their own stream even before
    /// anything is in it.
    ///
    /// # Errors
    /// `not_found` when nothing is there, or it is another tenant's or another user's stream;
    /// `not_a_member`.
    pub fn readable_by(&self, tenant: &TenantId, user: &UserId) -> Result<(), Refusal> {
        if self.id.kind == ConversationKind::User {
            let own = self.id.unique == ConversationId::user_key(tenant, user);
            return if own { Ok(()) } else { Err(not_found()) };
        }
        self.facts_for(tenant)?;
        if self.members.contains_key(user) { Ok(()) } else { Err(roles::not_a_member()) }
    }

    fn facts_for(&self, tenant: &TenantId) -> Result<&Facts, Refusal> {
        self.facts.as_ref().filter(|facts| facts.tenant == *tenant).ok_or_else(not_found)
    }

    /// Whether the owner of this shard answers for it.
    ///
    /// # Errors
    /// The home that it has, or is on its way to.
    pub fn served_from(&self, shard: ShardId) -> Result<(), Home> {
        if self.location.serves(shard) { Ok(()) } else { Err(self.location.placement) }
    }

    #[must_use]
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Whether what the store remembers of a send is of a frame that counts (R4). `starts` are
    /// those of its present shard.
    #[must_use]
    pub fn counts(&self, seen: &Seen, starts: &Starts) -> bool {
        self.location.counts(seen, starts)
    }
}

fn not_found() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such conversation")
}

#[cfg(test)]
mod tests;
