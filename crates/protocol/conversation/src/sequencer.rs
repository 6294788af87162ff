//! The state machine of one conversation: decides commands and applies the resulting changes.
//!
//! The shard's task holds a [`Conversation`] for each conversation in use. For every command it
//! calls [`Conversation::decide`], adds the changes to the open frame and immediately calls
//! [`Conversation::apply`], so that the next command is decided on top of them. This state is
//! speculative: **no response, not even a rejection or a duplicate acknowledgement, may be sent
//! until everything decided before it is acknowledged and the term has been confirmed.** All
//! speculative state is discarded when the term ends.

mod access;
mod amend;
mod closed;
mod conflicts;
mod decide;
mod direct;
mod directory;
mod draft;
mod expiry;
mod facts;
mod final_revisions;
mod footprint;
mod invites;
mod members;
mod mls;
mod open;
mod outcome;
mod person;
mod pins;
mod reactions;
mod receipts;
mod recover;
mod relocate;
mod removals;
mod reset_text;
mod restrictions;
mod scrub;
mod settings;
mod split;
mod table;
mod targets;
mod threads;
mod view;
mod withdraw;

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;
use wire::change::{
    Change, Created, Event, Home, MembersChanged, Message, Recorded, Role, TableEvent, UserEvent,
};
use wire::command::{Actor, Refusal};
use wire::timeline::Stretch;
use wire::{ConversationId, Epoch, ErrorCode, Position, ShardId, TenantId, UserId};

use crate::dedupe::{Dedupe, DedupeEntry, fingerprint_of_message};
use crate::directory::PeopleIndex;
use crate::inbox::{Inbox, Join};
use crate::moving::Location;
use crate::people::Person;
use crate::receipts::KnownCursors;
use crate::rights::Standing;
use crate::roles;
use crate::shard::Starts;
use invites::Invites;
use removals::Removals;
use restrictions::Restrictions;
use settings::Settings;
use table::Table;
use targets::Targets;

pub use crate::projection::{
    FactsRow, LoadedConversation, LoadedMessage, LoadedSegment, RequiredMessage,
};
pub use amend::check_amendment;
pub use conflicts::{Conflicts, StrandedMessages};
pub use direct::placed_direct;
pub use draft::{check_draft, check_stream};
pub use final_revisions::FinalRevisions;
pub use mls::MlsDecision;
pub use outcome::Outcome;
pub use person::check_profile;
pub use reactions::stored_reaction;
pub use scrub::handshake_removal;
pub use settings::check_external_id;

/// A conversation's state at its shard owner, including both committed and in-flight changes.
#[derive(Clone, Debug)]
pub struct Conversation {
    id: ConversationId,
    location: Location,
    /// The time of the last move, if it was automatic.
    followed_ms: Option<u64>,
    facts: Option<Facts>,
    /// The time of the creation or the last rename.
    named_ms: u64,
    is_closed: bool,
    members: BTreeMap<UserId, Member>,
    /// The messages before this seq have expired.
    first_seq: u64,
    /// The floor according to the log. It is below `first_seq` if an expiry is yet to be repeated.
    logged_first_seq: u64,
    head_seq: u64,
    head_ver: u64,
    last_epoch: Epoch,
    /// A seq, and the epoch that all messages from there on are known to have.
    newest_messages: (u64, Epoch),
    last_ts_ms: u64,
    /// A `ver`, and the stretch of the clock that has dated all later changes.
    newest_dates: (u64, Stretch),
    /// The inbox of a user stream. Shared with reads in progress.
    inbox: Arc<Inbox>,
    /// The profile, settings and blocks of a user stream, or the blocks of a direct conversation.
    person: Person,
    /// The index of a directory conversation.
    directory: PeopleIndex,
    /// The key-value table of a registry or user stream.
    table: Table,
    /// Whether new keys of the table or the directory go to the children of this part.
    is_split: bool,
    dedupe: Dedupe,
    targets: Targets,
    receipts: KnownCursors,
    settings: Settings,
    /// Seqs of the pinned messages, with the most recently pinned last.
    pins: Vec<u64>,
    invites: Invites,
    removals: Removals,
    restrictions: Restrictions,
    mls: mls::Mls,
    /// The conflicts of the last batch of stranded changes, if any were recovered.
    conflicts: Option<Box<Conflicts>>,
}

/// The attributes that a conversation was created with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    pub tenant: TenantId,
    pub name: Option<SmolStr>,
    pub by: UserId,
    /// See [`Created::follows_members`].
    pub follows_members: bool,
}

impl From<FactsRow> for Facts {
    fn from(FactsRow { tenant, name, by, follows_members, .. }: FactsRow) -> Self {
        Self { tenant, name, by, follows_members }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    pub role: Role,
    /// First seq that counts as unread for this member.
    pub joined_seq: u64,
}

/// Returns the members of a segment who have not left.
fn current_members(segment: LoadedSegment) -> impl Iterator<Item = (UserId, Member)> {
    let elevated = segment.roles.into_iter().filter(|row| row.role != Role::Member);
    let role_of: BTreeMap<UserId, Role> = elevated.map(|row| (row.user, row.role)).collect();
    segment.members.into_iter().filter(|row| !row.gone).map(move |row| {
        let role = role_of.get(&row.user).copied().unwrap_or(Role::Member);
        (row.user, Member { role, joined_seq: row.joined_seq })
    })
}

/// The result of [`Conversation::replay`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// All of the changes were valid and have been applied.
    All,
    /// The remaining changes are invalid and were not applied.
    Truncated,
    /// The epoch starts of this shard are required. Load them and call `replay` again to apply the
    /// remaining changes.
    NeedsStarts(ShardId),
}

/// The result of deciding a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Commit these changes, in order, in a single frame. The response is [`Outcome::from_change`]
    /// the last one. There are several changes if a note creates a user stream, if a new group has
    /// settings, or if invites are revoked because their creator is removed.
    Commit(Vec<Change>),
    /// The command has already taken effect.
    AlreadyApplied(Outcome),
    Reject(Refusal),
    /// The conversation is in another shard or is moving there. The response must wait for
    /// [`crate::moving::Mover::may_redirect`].
    Moved(Home),
    /// For an accept-transfer command: the in-memory state may be older than the last change in the
    /// source shard. Reload the conversation from the projections, then call
    /// [`Conversation::admit`].
    NeedsReload,
}

/// The error returned for a change that does not directly follow the current state. Either an
/// intermediate change was lost, or the state was loaded too early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{conversation}: ver {found} after ver {head}")]
pub struct Gap {
    pub conversation: ConversationId,
    /// The last `ver` in the state.
    pub head: u64,
    /// The `ver` of the change.
    pub found: u64,
}

/// The actor of a command, and the rights with which it acts.
#[derive(Clone, Copy)]
struct Caller<'a> {
    actor: &'a Actor,
    standing: Standing,
}

impl Conversation {
    /// Creates a conversation with no committed changes.
    #[must_use]
    pub fn empty(id: ConversationId) -> Self {
        Self {
            id,
            location: Location::initial(id.shard),
            followed_ms: None,
            facts: None,
            named_ms: 0,
            is_closed: false,
            members: BTreeMap::new(),
            first_seq: 1,
            logged_first_seq: 1,
            head_seq: 0,
            head_ver: 0,
            last_epoch: Epoch(0),
            newest_messages: (0, Epoch(0)),
            last_ts_ms: 0,
            newest_dates: (0, Stretch::UNKNOWN),
            inbox: Arc::default(),
            person: Person::default(),
            directory: PeopleIndex::default(),
            table: Table::default(),
            is_split: false,
            dedupe: Dedupe::complete(),
            targets: Targets::default(),
            receipts: KnownCursors::default(),
            settings: Settings::load(id.kind, Vec::new()),
            pins: Vec::new(),
            invites: Invites::default(),
            removals: Removals::default(),
            restrictions: Restrictions::default(),
            mls: mls::Mls::default(),
            conflicts: None,
        }
    }

    /// Loads a conversation from its projection.
    #[must_use]
    pub fn load(id: ConversationId, rows: LoadedConversation) -> Self {
        let Some(head) = rows.head else { return Self::empty(id) };
        let named_ms = rows.named_ms();
        let mut removals = Removals::default();
        removals.load(&rows.members);
        let members = current_members(LoadedSegment { members: rows.members, roles: rows.roles });
        let head_seq = rows.last_message.map_or(0, |last| last.seq);
        // Without messages or commits, the store has no dedupe rows, so the cache is complete.
        let is_empty = head_seq == 0 && rows.mls_group.is_none();
        let dedupe = if is_empty { Dedupe::complete() } else { Dedupe::partial(head.head_ver) };
        let mut inbox = Inbox::load(rows.inbox, &rows.activity, &rows.configured, &rows.consents);
        inbox.notify = rows.profile.as_ref().map(|row| row.settings.notify).unwrap_or_default();
        rows.threads.iter().for_each(|row| inbox.put_thread(row.index, row.state));
        rows.mentions.iter().for_each(|row| inbox.put_mention(row.mention));
        Self {
            id,
            followed_ms: rows.placement.as_ref().and_then(|row| row.followed_ms),
            location: rows
                .placement
                .map_or_else(|| Location::initial(id.shard), |row| row.location),
            facts: rows.facts.map(Facts::from),
            named_ms,
            is_closed: rows.closed.is_some(),
            members: members.collect(),
            first_seq: rows.floor.map_or(1, |row| row.first_seq),
            logged_first_seq: rows.floor.map_or(1, |row| row.first_seq),
            head_seq,
            head_ver: head.head_ver,
            last_epoch: head.epoch,
            newest_messages: (head_seq, rows.last_message.map_or(Epoch(0), |last| last.at.epoch)),
            last_ts_ms: head.ts_ms,
            newest_dates: (0, Stretch::UNKNOWN),
            inbox: Arc::new(inbox),
            person: match rows.closed {
                Some(_) => Person::default(),
                None => person::load(rows.profile, rows.blocks),
            },
            directory: PeopleIndex::load(rows.listed.iter().map(|row| &row.listed)),
            table: Table::load(rows.entries.into_iter().map(|row| row.stored), head.ts_ms),
            is_split: rows.split.is_some(),
            dedupe,
            targets: Targets::default(),
            receipts: KnownCursors::default(),
            settings: Settings::load(id.kind, rows.settings),
            pins: rows.pins.map(|row| row.pins).unwrap_or_default(),
            invites: Invites::load(rows.invites),
            removals,
            restrictions: Restrictions::load(rows.restrictions),
            mls: mls::Mls::load(rows.mls_group, rows.mls_devices),
            conflicts: None,
        }
    }

    /// Adds a segment of members to a channel that is being loaded. No command may be decided until
    /// all segments are loaded.
    pub fn load_segment(&mut self, segment: LoadedSegment) {
        self.removals.load(&segment.members);
        self.members.extend(current_members(segment));
    }

    /// Applies changes that follow the current state without gaps, validating each against the
    /// epoch starts of the shard that sequenced it.
    ///
    /// Used for single-region durability. Changes that were lost with a region come after all valid
    /// ones, because any change that replaced one has the same `ver` and a higher stamp.
    pub fn replay(
        &mut self,
        changes: &[(Position, Recorded)],
        starts: &BTreeMap<ShardId, Starts>,
    ) -> Replayed {
        let head_ver = self.head_ver;
        for (at, change) in changes.iter().filter(|(_, change)| change.ver > head_ver) {
            let is_move_in = matches!(change.event, Event::MovedIn(_));
            let shard = self.location.placement.shard;
            let Some(starts) = starts.get(&shard) else { return Replayed::NeedsStarts(shard) };
            if !starts.is_current_or_newer(*at) {
                return Replayed::Truncated;
            }
            if is_move_in == self.location.arrived || self.apply(change, *at).is_err() {
                return Replayed::Truncated;
            }
        }
        Replayed::All
    }

    /// Records the stretch of the clock that dates the next changes, for their edit windows.
    pub fn enter_stretch(&mut self, stretch: Stretch) {
        if self.newest_dates.1 != stretch {
            self.newest_dates = (self.head_ver, stretch);
        }
    }

    /// Applies a decided or replayed change. Ignores a change that has already been applied.
    ///
    /// # Errors
    /// Fails without modifying the state if there is a gap before the change.
    pub fn apply(&mut self, change: &Change, at: Position) -> Result<(), Gap> {
        if change.ver <= self.head_ver {
            return Ok(());
        }
        if change.ver != self.head_ver + 1 {
            return Err(Gap { conversation: self.id, head: self.head_ver, found: change.ver });
        }
        self.head_ver = change.ver;
        self.apply_placeholder(&change.event);
        self.last_epoch = self.last_epoch.max(change.epoch);
        self.table.advance(self.last_ts_ms, change.ts_ms);
        self.last_ts_ms = crate::dates::after(self.last_ts_ms, change.ts_ms);
        if let Some(conflicts) = &mut self.conflicts {
            conflicts.observe(change);
        }
        match &change.event {
            Event::Created(created) => self.apply_created(created, change.ts_ms),
            Event::Message(message) => self.apply_message(change, message, at),
            Event::MembersChanged(changed) => self.apply_members(changed, change.ver),
            Event::User(event) => self.apply_user_event(change, event),
            Event::MovedOut(out) => {
                self.location = Location::after_move_out(change, out);
                self.followed_ms = out.followed_ms;
            }
            Event::MovedIn(moved) => {
                self.location = Location::after_move_in(moved);
                self.followed_ms = moved.followed_ms;
            }
            Event::Revised(revised) => {
                self.record_dedupe(change, revised.message.seq, revised.fingerprint, at);
                self.targets.on_revised(change, revised);
                if let Some(pins) = &revised.pins {
                    self.pins.clone_from(pins);
                }
            }
            Event::Reacted(reacted) => {
                self.record_dedupe(change, reacted.seq, reacted.fingerprint, at);
                self.targets.on_reacted(change, reacted);
            }
            Event::SettingsChanged(changed) => self.apply_settings(change, changed),
            Event::Pinned(pinned) => self.pins.clone_from(&pinned.pins),
            Event::InvitesChanged(changed) => {
                changed.invites.iter().for_each(|invite| self.invites.apply(invite));
            }
            Event::Blocked(blocked) => self.person.apply_block(blocked),
            Event::Table(TableEvent::Listed(listed)) => self.directory.insert(listed),
            Event::Table(TableEvent::Stored(stored)) => self.table.apply(stored.clone()),
            Event::Table(TableEvent::Split(_)) => self.is_split = true,
            Event::Scrubbed(scrubbed) => self.apply_scrubbed(scrubbed),
            Event::Closed(_) => self.close(),
            Event::Expired(expired) => self.apply_expired(expired),
            Event::Mls(changed) => {
                if let Some(request) = &changed.request {
                    self.record_dedupe(change, request.seq, request.fingerprint, at);
                }
                self.mls.apply(changed);
            }
            // An event from a newer node still advances `ver`. Followers are only projected.
            Event::Unknown(_) | Event::Followed(_) => {}
        }
        Ok(())
    }

    fn apply_user_event(&mut self, change: &Change, event: &UserEvent) {
        match event {
            UserEvent::Joined(joined) => {
                let join = Join::joined(joined, change.ts_ms);
                Arc::make_mut(&mut self.inbox).put(joined.conversation, join);
            }
            UserEvent::Left(left) => {
                Arc::make_mut(&mut self.inbox)
                    .put(left.conversation, Join::left(left, change.ts_ms));
            }
            UserEvent::Consented(consented) => Arc::make_mut(&mut self.inbox).consent(consented),
            UserEvent::Active(active) => {
                let inbox = Arc::make_mut(&mut self.inbox);
                active.conversations.iter().for_each(|reported| inbox.apply_note(reported));
            }
            UserEvent::ProfileChanged(changed) => {
                self.person.apply_profile(changed);
                Arc::make_mut(&mut self.inbox).notify = changed.settings.notify;
            }
            UserEvent::ThreadChanged(changed) => {
                Arc::make_mut(&mut self.inbox).put_thread(changed.index, changed.state);
            }
            UserEvent::Mentioned(mention) => Arc::make_mut(&mut self.inbox).put_mention(*mention),
            UserEvent::Configured(configured) => {
                Arc::make_mut(&mut self.inbox).configure(configured);
            }
        }
    }

    fn apply_created(&mut self, created: &Created, ts_ms: u64) {
        self.named_ms = ts_ms;
        self.facts = Some(Facts {
            tenant: created.tenant.clone(),
            name: created.name.clone(),
            by: created.by.clone(),
            follows_members: created.follows_members,
        });
        let members = created
            .members
            .iter()
            .filter(|(user, _)| !user.is_erased())
            .map(|(user, role)| (user.clone(), Member { role: *role, joined_seq: 1 }));
        self.members = members.collect();
    }

    fn apply_message(&mut self, change: &Change, message: &Message, at: Position) {
        self.head_seq = message.seq;
        if self.newest_messages.1 != change.epoch {
            self.newest_messages = (message.seq, change.epoch);
        }
        self.record_dedupe(change, message.seq, fingerprint_of_message(message), at);
        if let (Some(root), Some(reply_no)) = (message.draft.thread, message.reply_no) {
            self.targets.on_reply(change, root, reply_no);
        }
    }

    /// Records the dedupe entry used to respond to a retry of the request that produced `change`.
    fn record_dedupe(&mut self, change: &Change, seq: u64, fingerprint: u64, at: Position) {
        let Change { epoch, ts_ms, ver, .. } = *change;
        if let Some((user, client_msg_id)) = change.event.request() {
            let entry = DedupeEntry { seq, epoch, ts_ms, fingerprint, at, ver };
            self.dedupe.insert(user, client_msg_id, entry);
        }
    }

    fn apply_members(&mut self, changed: &MembersChanged, ver: u64) {
        for (user, removed_ver) in roles::departures(changed, ver) {
            self.members.remove(user);
            self.removals.set(user, removed_ver);
        }
        for (user, role) in changed.added.iter().filter(|(user, _)| !user.is_erased()) {
            self.removals.set(user, 0);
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
        if let Some(restriction) = &changed.restriction {
            self.restrictions.apply(restriction);
        }
    }

    fn facts_for(&self, tenant: &TenantId) -> Result<&Facts, Refusal> {
        self.check_open()?;
        self.facts.as_ref().filter(|facts| facts.tenant == *tenant).ok_or_else(not_found)
    }

    #[must_use]
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Returns whether a dedupe entry from the store belongs to a valid frame (R4). `starts`
    /// belongs to the conversation's current shard.
    #[must_use]
    pub fn is_entry_valid(&self, entry: &DedupeEntry, starts: &Starts) -> bool {
        self.location.is_entry_valid(entry, starts)
    }
}

fn not_found() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such conversation")
}

#[cfg(test)]
mod tests;
