//! Projects committed frames into the rows that readers query.
//!
//! Projection is pure, deterministic and idempotent, so any node may project any committed frame
//! any number of times. Each row type has its own file and implements [`Projection`], which defines
//! the key and the value of its rows. A store holds them as untyped [`StampedRow`]s. For each
//! [`RowId`], the row with the highest [`stamp`] wins. Stamps are ordered by epoch first, so a late
//! projection from a lost term never wins (R5). The stamp of a [receipt](stamp_of_receipt) is its
//! seq. Only scrubs remove rows: a member who leaves gets a row that records the departure. The rows
//! of one frame have distinct IDs.
//!
//! Several frames can be projected together with [`project_all`]. Each row keeps its own stamp, and
//! rows that a later frame overwrites are omitted.
//!
//! The rows of a conversation are only consistent once all of its committed frames have been
//! projected.

mod activity;
mod change;
mod cold;
mod consent;
mod dedupe;
mod facts;
mod floor;
mod following;
mod head;
mod home;
mod inbox;
mod invite;
mod last_message;
mod loaded;
mod loaded_message;
mod member;
mod mention;
mod message;
mod mls;
mod overlay;
mod person;
mod pins;
mod reaction;
mod read_cursor;
mod receipt;
mod restriction;
mod role;
mod row;
mod scrub_mark;
mod scrubbed;
mod setting;
mod summary;
mod table;
mod thread;
mod uncounted;
pub(crate) mod user_index;
mod value;

use std::borrow::Borrow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use wire::change::{
    Activity, Change, Created, Event, Invite, MembersChanged, Message, Reacted, Recorded, Revised,
    Role, SettingsChanged, TableEvent, UserEvent,
};
use wire::receipt::Receipt;
use wire::{ConversationId, ConversationKind, Position, UserId};

use crate::activity::note_on_joining;
use crate::dedupe::{DedupeEntry, fingerprint_of_message};
use crate::log::LogFrame;
use crate::moving::{Location, stamp};
use crate::redact::without_content;
use crate::roles;

pub use self::activity::ActivityRow;
pub use self::change::{
    ChangeContent, ChangeEntry, ChangeRow, Content, with_messages, with_unexpired_messages,
};
pub use self::cold::{ColdObjectRow, ColdState};
pub use self::consent::ConsentRow;
pub use self::dedupe::DedupeRow;
pub use self::facts::FactsRow;
pub use self::floor::FloorRow;
pub use self::following::{FollowerRow, NewestReplyRow, UserMentionRow, UserThreadRow};
pub use self::head::HeadRow;
pub use self::home::HomeRow;
pub use self::inbox::InboxRow;
pub use self::invite::InviteRow;
pub use self::last_message::LastMessageRow;
pub use self::loaded::{LoadedConversation, LoadedSegment};
pub use self::loaded_message::{LoadedMessage, RequiredMessage};
pub use self::member::MemberRow;
pub use self::mention::MentionRow;
pub use self::message::{MessageRow, is_from_before};
pub use self::mls::{HandshakeRow, MlsDeviceRow, MlsGroupRow};
pub use self::overlay::Overlay;
pub use self::person::{BlockRow, ConfiguredRow, ListedRow, ProfileRow};
pub use self::pins::PinsRow;
pub use self::reaction::{ReactionRow, ReactorIndexRow, ReactorRow};
pub use self::read_cursor::ReadCursorRow;
pub use self::receipt::{DeliveredRow, ReadReceiptRow, ReceiptVisibility, stamp_of_receipt};
pub use self::restriction::RestrictionRow;
pub use self::role::RoleRow;
pub(crate) use self::row::bucket_of;
pub use self::row::{ClusteringKey, Kind, Partition, Projection, RowId, StampedRow, WholeRow};
pub use self::scrub_mark::ScrubMarkRow;
pub use self::scrubbed::ClosedRow;
pub use self::setting::SettingRow;
pub use self::summary::{LastMentionRow, PreviewRow, SummaryRow, preview_of, replaces_preview};
pub use self::table::{EntryRow, SplitRow};
pub use self::thread::{ReplyRow, ThreadRow};
pub use self::uncounted::{DeletedReplyRow, LastDeletedRow, LastReplyRow};
pub use self::user_index::{IndexCache, IndexedPart, UserIndexRow};

/// Returns the rows of a frame.
#[must_use]
pub fn project(frame: &LogFrame) -> Vec<StampedRow> {
    project_all(&[frame])
}

/// Returns the rows of several frames. If more than one frame writes the same row, such as a head,
/// last message, read cursor or member, only the version with the highest stamp is included.
#[must_use]
pub fn project_all<F: Borrow<LogFrame>>(frames: &[F]) -> Vec<StampedRow> {
    project_with_index(frames, user_index::all_rows(frames))
}

/// Like [`project_all`], with the index rows that an [`IndexCache`] has returned for the frames.
#[must_use]
pub fn project_with_index<F: Borrow<LogFrame>>(
    frames: &[F],
    index: Vec<StampedRow>,
) -> Vec<StampedRow> {
    let changes: usize = frames.iter().map(|frame| frame.borrow().changes.len()).sum();
    let mut rows = RowBuilder {
        position: Position::default(),
        rows: Vec::with_capacity(6 * changes + 4),
        index: HashMap::new(),
        has_scrubs: false,
    };
    // Only the newest preview of each conversation is encoded.
    let mut previews = BTreeMap::new();
    for frame in frames.iter().map(Borrow::borrow) {
        rows.position = frame.at();
        for change in &frame.changes {
            let at = stamp(change, frame.at());
            rows.change(change, at);
            if replaces_preview(&change.event) {
                let newest = previews.entry(change.conversation).or_insert((at, change));
                if newest.0 <= at {
                    *newest = (at, change);
                }
            }
        }
        frame.receipts.iter().for_each(|receipt| rows.receipt(receipt));
    }
    for (at, change) in previews.into_values() {
        let row = PreviewRow::after(change);
        rows.rows.push(StampedRow::new(&row, at));
    }
    rows.rows.extend(index);
    rows.finish()
}

/// Accumulates the rows of one or more frames.
struct RowBuilder {
    /// Log position of the frame being projected.
    position: Position,
    rows: Vec<StampedRow>,
    /// Indexes into `rows` of the rows that a later change may replace.
    index: HashMap<RowId, usize>,
    has_scrubs: bool,
}

impl RowBuilder {
    fn put<T: Projection>(&mut self, row: &T, at: Position) {
        let row = StampedRow::new(row, at);
        if T::KIND.is_write_once() {
            self.rows.push(row);
        } else {
            self.put_newest(row);
        }
    }

    /// Adds a row, keeping only the newest version for each ID.
    fn put_newest(&mut self, row: StampedRow) {
        match self.index.entry(row.id.clone()) {
            Entry::Occupied(existing) => {
                let existing = &mut self.rows[*existing.get()];
                // A conversation that moves out and back within one frame has changes from two
                // epochs.
                if existing.stamp <= row.stamp {
                    *existing = row;
                }
            }
            Entry::Vacant(vacant) => {
                vacant.insert(self.rows.len());
                self.rows.push(row);
            }
        }
    }

    fn change(&mut self, change: &Recorded, at: Position) {
        let conversation = change.conversation;
        match &change.event {
            Event::Created(created) => self.created(change, created, at),
            Event::Message(message) => {
                self.put(
                    &MessageRow { conversation, seq: message.seq, change: change.bytes().clone() },
                    at,
                );
                self.message(change, message, at);
            }
            Event::MembersChanged(changed) => self.members_changed(change, changed, at),
            Event::User(event) => self.user_event(change, event, at),
            Event::MovedOut(out) => {
                self.home(conversation, Location::after_move_out(change, out), out.followed_ms, at)
            }
            Event::MovedIn(moved) => {
                self.home(conversation, Location::after_move_in(moved), moved.followed_ms, at)
            }
            Event::Revised(revised) => self.revised(change, revised, at),
            Event::Reacted(reacted) => self.reacted(change, reacted, at),
            Event::SettingsChanged(changed) => self.settings(change, changed, at),
            Event::Pinned(pinned) => self.pins(conversation, &pinned.pins, at),
            Event::InvitesChanged(changed) => {
                changed.invites.iter().for_each(|invite| self.invite(conversation, invite, at));
            }
            Event::Followed(followed) => self.followed(conversation, followed, at),
            Event::Blocked(blocked) => self.put(&BlockRow::new(conversation, blocked, at), at),
            Event::Table(TableEvent::Stored(stored)) => {
                self.put(&EntryRow { conversation, stored: stored.clone(), at }, at);
            }
            Event::Table(TableEvent::Listed(listed)) => {
                self.put(&ListedRow::new(conversation, listed, at), at)
            }
            Event::Table(TableEvent::Split(_)) => self.put(&SplitRow { conversation, at }, at),
            Event::Scrubbed(scrubbed) => self.scrubbed(conversation, scrubbed, at),
            Event::Closed(closed) => self.put(&ClosedRow::new(conversation, closed, at), at),
            Event::Expired(expired) => self.expired(conversation, expired, at),
            Event::Mls(changed) => self.mls(change, changed, at),
            // An event from a newer node. It is stored for readers that catch up by `ver`, and it
            // advances the head.
            Event::Unknown(_) => {}
        }
        // A frame that was rebuilt from rows has placeholders, which still advance the head seq.
        if let Some(seq) = change.event.expired_seq() {
            self.put(&LastMessageRow { conversation, seq, ts_ms: change.ts_ms, at }, at);
        }
        let content = change_content(change);
        self.put(&ChangeRow { conversation, ver: change.ver, at: self.position, content }, at);
        let (epoch, ts_ms) = (change.epoch, change.ts_ms);
        self.put(&HeadRow { conversation, head_ver: change.ver, epoch, ts_ms, at }, at);
    }

    fn user_event(&mut self, change: &Change, event: &UserEvent, at: Position) {
        let conversation = change.conversation;
        match event {
            UserEvent::Joined(joined) => {
                let row = InboxRow {
                    stream: conversation,
                    conversation: joined.conversation,
                    name: joined.name.clone(),
                    joined_seq: joined.joined_seq,
                    at_ver: joined.at_ver,
                    left: false,
                    at,
                    joined_ms: change.ts_ms,
                    since: joined.since,
                };
                self.put(&row, at);
                self.activity(conversation, note_on_joining(joined, change.ts_ms), at);
            }
            UserEvent::Left(left) => self.put(&InboxRow::left(change, left, at), at),
            UserEvent::Consented(consented) => {
                self.put(&ConsentRow { stream: conversation, consented: *consented, at }, at);
            }
            UserEvent::ThreadChanged(changed) => {
                let (index, state) = (changed.index, changed.state);
                self.put(&UserThreadRow { stream: conversation, index, state }, at);
            }
            UserEvent::Mentioned(mention) => {
                self.put(&UserMentionRow { stream: conversation, mention: *mention }, at);
            }
            UserEvent::Active(active) => {
                for last in &active.conversations {
                    self.activity(conversation, last.clone(), at);
                }
            }
            UserEvent::ProfileChanged(changed) => {
                self.put(&ProfileRow::new(conversation, changed, at), at);
            }
            UserEvent::Configured(configured) => {
                self.put(&ConfiguredRow::new(conversation, configured, at), at);
            }
        }
    }

    fn created(&mut self, change: &Change, created: &Created, at: Position) {
        let conversation = change.conversation;
        let facts = FactsRow {
            conversation,
            tenant: created.tenant.clone(),
            name: created.name.clone(),
            by: created.by.clone(),
            ts_ms: change.ts_ms,
            at,
            follows_members: created.follows_members,
        };
        self.put(&facts, at);
        let is_direct = conversation.kind == ConversationKind::Direct;
        let pair = created.members.iter().filter(|_| is_direct).map(|(user, _)| user.clone());
        self.put(&SummaryRow { conversation, pair: pair.collect() }, at);
        for (user, role) in created.members.iter().filter(|(user, _)| !user.is_erased()) {
            self.member(conversation, user, 1, at);
            self.role(conversation, user, *role, at);
        }
    }

    fn message(&mut self, change: &Change, message: &Message, at: Position) {
        let conversation = change.conversation;
        let (seq, ts_ms) = (message.seq, change.ts_ms);
        self.put(&LastMessageRow { conversation, seq, ts_ms, at }, at);
        self.dedupe(change, seq, fingerprint_of_message(message), at);
        self.sent(conversation, message, at);
        self.mentions(conversation, message, at);
        if let (Some(root), Some(replies)) = (message.draft.thread, message.reply_no) {
            self.put(&ThreadRow { conversation, root, replies, last_seq: seq, at }, at);
            self.put(&ReplyRow { conversation, root, seq, reply_no: replies, at }, at);
            self.put(&NewestReplyRow { conversation, seq }, at);
            let involved = message.draft.mentions.iter().chain([&message.sender]);
            self.followers(conversation, message, involved, at);
        } else {
            self.followers(conversation, message, message.draft.mentions.iter(), at);
        }
    }

    /// Adds the dedupe row from which retries of this change's request are answered.
    fn dedupe(&mut self, change: &Change, seq: u64, fingerprint: u64, at: Position) {
        let Change { conversation, ver, epoch, ts_ms, .. } = *change;
        if let Some((user, client_msg_id)) = change.event.request() {
            let entry = DedupeEntry { seq, epoch, ts_ms, fingerprint, at: self.position, ver };
            let (sender, client_msg_id) = (user.clone(), client_msg_id.clone());
            self.put(&DedupeRow { conversation, sender, client_msg_id, entry }, at);
        }
    }

    fn mentions(&mut self, conversation: ConversationId, message: &Message, at: Position) {
        for user in &message.draft.mentions {
            self.put(&MentionRow { conversation, user: user.clone(), seq: message.seq }, at);
            let last = LastMentionRow { conversation, user: user.clone(), seq: message.seq };
            self.put(&last, stamp_of_receipt(last.seq));
        }
    }

    /// Rewrites the row of an edited or deleted message, keeping the `ver`, epoch and time of the
    /// original send.
    fn revised(&mut self, change: &Change, revised: &Revised, at: Position) {
        let (conversation, seq) = (change.conversation, revised.message.seq);
        let sent = Change {
            conversation,
            ver: revised.sent_ver,
            epoch: revised.sent_epoch,
            ts_ms: revised.sent_ts_ms,
            event: Event::Message(revised.message.clone()),
        };
        let row = MessageRow { conversation, seq, change: sent.to_bytes().into() };
        // A message may be edited twice in one frame. Its original row is always in an earlier
        // frame.
        self.put_newest(StampedRow::new(&row, at));
        self.mentions(conversation, &revised.message, at);
        self.followers(conversation, &revised.message, revised.newly_mentioned(), at);
        if revised.message.is_deleted() {
            self.deleted(conversation, &revised.message, at);
        }
        if let Some(pins) = &revised.pins {
            self.pins(conversation, pins, at);
        }
        self.dedupe(change, seq, revised.fingerprint, at);
    }

    fn reacted(&mut self, change: &Change, reacted: &Reacted, at: Position) {
        let conversation = change.conversation;
        let Reacted { seq, active, count, generation, .. } = *reacted;
        let emoji = reacted.emoji.clone();
        self.put(
            &ReactionRow { conversation, seq, emoji: emoji.clone(), count, generation, at },
            at,
        );
        if let Some(user) = reacted.reactor().cloned() {
            let row = ReactorRow { conversation, seq, emoji, user, active, generation, at };
            self.put(&row, at);
            self.put(&ReactorIndexRow(row), at);
        }
        self.dedupe(change, seq, reacted.fingerprint, at);
    }

    fn pins(&mut self, conversation: ConversationId, pins: &[u64], at: Position) {
        self.put(&PinsRow { conversation, pins: pins.to_vec(), at }, at);
    }

    fn invite(&mut self, conversation: ConversationId, invite: &Invite, at: Position) {
        self.put(&InviteRow { conversation, invite: invite.clone(), at }, at);
    }

    fn settings(&mut self, change: &Change, changed: &SettingsChanged, at: Position) {
        let (conversation, epoch) =
            (change.conversation, changed.recovered_from.unwrap_or(change.epoch));
        for setting in &changed.settings {
            let (setting, ts_ms) = (setting.clone(), change.ts_ms);
            self.put(&SettingRow { conversation, setting, epoch, at, ts_ms }, at);
        }
    }

    fn members_changed(&mut self, change: &Change, changed: &MembersChanged, at: Position) {
        let conversation = change.conversation;
        for (user, role) in changed.added.iter().filter(|(user, _)| !user.is_erased()) {
            self.member(conversation, user, changed.head_seq + 1, at);
            self.role(conversation, user, *role, at);
        }
        for (user, removed_ver) in roles::departures(changed, change.ver) {
            let user = user.clone();
            let row = MemberRow { conversation, user, joined_seq: 0, gone: true, at, removed_ver };
            self.put(&row, at);
        }
        for (user, role) in &changed.roles {
            self.role(conversation, user, *role, at);
        }
        if let Some(invite) = &changed.invite {
            self.invite(conversation, invite, at);
        }
        if let Some(restriction) = changed.restriction.as_deref().cloned() {
            self.put(&RestrictionRow { conversation, restriction, at }, at);
        }
    }

    fn member(
        &mut self,
        conversation: ConversationId,
        user: &UserId,
        joined_seq: u64,
        at: Position,
    ) {
        let user = user.clone();
        self.put(
            &MemberRow { conversation, user, joined_seq, gone: false, at, removed_ver: 0 },
            at,
        );
    }

    fn role(&mut self, conversation: ConversationId, user: &UserId, role: Role, at: Position) {
        self.put(&RoleRow { conversation, user: user.clone(), role, at }, at);
    }

    fn receipt(&mut self, receipt: &Receipt) {
        let Receipt { conversation, user, read, device, seq, private, away, epoch } =
            receipt.clone();
        let at = receipt::stamp_across_forks(receipt);
        if read {
            let visibility =
                if private { ReceiptVisibility::Private } else { ReceiptVisibility::Shared };
            self.put(&ReadReceiptRow { conversation, user, seq, visibility, epoch }, at);
        } else {
            self.put(
                &DeliveredRow { conversation, user, device, seq, epoch, is_attended: !away },
                at,
            );
        }
    }

    fn activity(&mut self, stream: ConversationId, last: Activity, at: Position) {
        self.put(&ActivityRow { stream, last, at }, at);
    }

    fn home(
        &mut self,
        conversation: ConversationId,
        location: Location,
        followed_ms: Option<u64>,
        at: Position,
    ) {
        self.put(&HomeRow { conversation, location, at, followed_ms }, at);
    }
}

/// Returns what the row of a change stores.
pub(crate) fn change_content(change: &Recorded) -> Content {
    match &change.event {
        Event::Message(message) => Content::Message(message.seq),
        Event::Scrubbed(_) | Event::Mls(_) => {
            Content::Change(change.bare().as_ref().unwrap_or(change).to_bytes().into())
        }
        Event::Revised(revised) => {
            Content::Revised(revised.message.seq, encode_without_content(change, revised))
        }
        Event::Created(_)
        | Event::MembersChanged(_)
        | Event::MovedOut(_)
        | Event::MovedIn(_)
        | Event::Reacted(_)
        | Event::SettingsChanged(_)
        | Event::Pinned(_)
        | Event::InvitesChanged(_)
        | Event::Followed(_)
        | Event::Blocked(_)
        | Event::Closed(_)
        | Event::Expired(_)
        | Event::User(_)
        | Event::Table(_)
        | Event::Unknown(_) => Content::Change(change.bytes().clone()),
    }
}

/// Encodes the change without the message content, which is stored in the message's own row.
fn encode_without_content(change: &Change, revised: &Revised) -> Bytes {
    let message = without_content(revised.message.clone());
    let event = Event::Revised(Revised { message, ..revised.clone() });
    Change { event, ..change.clone() }.to_bytes().into()
}

#[cfg(test)]
mod tests;
