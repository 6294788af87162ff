//! What there is to show: rooms, their messages and members, the delivery of one's own. Pure.
//!
//! | module | what it knows |
//! |---|---|
//! | [`members`] | which rooms there are, and who is in them |
//! | [`messages`] | what was said, and what became of one's own |
//! | [`receipts`] | who has read what |
//! | [`settings`] | what its members agree on, and what they have pinned |
//! | [`presence`] | who is there |
//! | [`amendments`] | edits, deletions, reactions, and who writes |
//! | [`files`], [`search`], [`bell`] | attachments; hits; when to ring |
//!
//! Something else that is shown of a room is a file beside these: its part of [`Room`], and the
//! methods of [`Model`] that change it.

mod amendments;
mod bell;
mod files;
mod members;
mod messages;
mod presence;
mod receipts;
mod search;
mod settings;

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use cli_io::text::sanitize;
use time::{OffsetDateTime, UtcOffset};
use wire::client::event::{MemberPayload, PresenceState};
use wire::{ConversationId, Durability, TenantId, UserId};

pub(super) use self::files::with_files;
pub(super) use self::messages::{Delivery, DisplayedMessage, Pending};
pub(super) use self::receipts::{ReadState, ReceiptStatus};

/// Lines about this and that kept of one room, and of none.
const ASIDES_MAX: usize = 200;

pub(super) struct Model {
    pub(super) me: UserId,
    pub(super) tenant: TenantId,
    offset: UtcOffset,
    pub(super) link: Link,
    /// In the order in which they appeared.
    pub(super) rooms: Vec<Room>,
    pub(super) current: Option<usize>,
    /// What belongs to no room.
    pub(super) asides: VecDeque<String>,
    /// Entered while a room opens, and meant for it.
    pub(super) typed_ahead: VecDeque<String>,
    /// How far a file has come, in words.
    pub(super) transfer: Option<String>,
    pub(super) bell: bell::Bell,
    /// What happened since it was last taken, for those who show one line at a time.
    news: VecDeque<OutputLine>,
    /// Who is there, of those in the room that is open and of those with whom the user talks alone.
    presences: BTreeMap<String, PresenceState>,
}

/// How the connection is.
pub(super) enum Link {
    Connecting,
    Up { region: String },
    Down { why: String },
}

/// One conversation.
pub(super) struct Room {
    pub(super) id: ConversationId,
    /// As it is called here: `#plans`, `@bob`.
    pub(super) title: String,
    pub(super) members: BTreeMap<String, MemberPayload>,
    /// More than are listed in a channel, and in a large group.
    pub(super) member_count: u32,
    pub(super) acting_region: String,
    /// The highest that was seen. A higher one may mean another acting region.
    epoch: u64,
    pub(super) durability: Durability,
    /// By seq.
    pub(super) messages: BTreeMap<u64, DisplayedMessage>,
    /// One's own that nobody has shown back yet.
    pub(super) pending: Vec<Pending>,
    /// Each after the message of that seq.
    pub(super) asides: VecDeque<(u64, String)>,
    pub(super) unread: u64,
    /// Of what is said before, the user hears nothing while they are in another room.
    muted_until_ms: u64,
    reading: ReadState,
    /// What it is about.
    pub(super) topic: Option<String>,
    /// The messages that are pinned.
    pins: Vec<u64>,
    /// Who writes, and until when that holds.
    writers: BTreeMap<String, Instant>,
    /// Whether members and the newest page of history were asked for.
    pub(super) opened: bool,
}

/// For those who show one line at a time.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OutputLine {
    Message { room: Option<String>, time: String, sender: String, body: String },
    Delivered { seq: u64, time: String, body: String, durability: Durability },
    Aside(String),
}

impl Model {
    pub(super) fn new(me: UserId, tenant: TenantId, offset: UtcOffset) -> Self {
        Self {
            me,
            tenant,
            offset,
            link: Link::Connecting,
            rooms: Vec::new(),
            current: None,
            asides: VecDeque::new(),
            typed_ahead: VecDeque::new(),
            transfer: None,
            bell: bell::Bell::default(),
            news: VecDeque::new(),
            presences: BTreeMap::new(),
        }
    }

    /// What happened since the last call.
    pub(super) fn news(&mut self) -> impl Iterator<Item = OutputLine> + use<> {
        std::mem::take(&mut self.news).into_iter()
    }

    pub(super) fn room(&self) -> Option<&Room> {
        self.rooms.get(self.current?)
    }

    fn room_mut(&mut self, id: ConversationId) -> Option<&mut Room> {
        self.rooms.iter_mut().find(|room| room.id == id)
    }

    /// The number of the room called so, or numbered so from 1.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        let by_number = name
            .parse::<usize>()
            .ok()
            .and_then(|n| n.checked_sub(1))
            .filter(|n| *n < self.rooms.len());
        let named = |room: &Room| {
            room.title == name || room.title[1..] == *name || room.id.to_string() == name
        };
        by_number.or_else(|| self.rooms.iter().position(named))
    }

    pub(super) fn connected(&mut self, region: &str) {
        let again = matches!(self.link, Link::Down { .. });
        let region = sanitize(region);
        if again {
            self.aside(format!("connected again, to {region}"));
        } else if matches!(self.link, Link::Connecting) {
            self.aside(format!("connected to {region} as {}", sanitize(self.me.as_str())));
        }
        self.link = Link::Up { region };
    }

    pub(super) fn disconnected(&mut self, why: &str) {
        let why = sanitize(why);
        self.aside(format!("connection lost ({why}); looking for another edge"));
        self.link = Link::Down { why };
    }

    /// A line about this and that, where the user looks.
    pub(super) fn aside(&mut self, text: String) {
        self.news.push_back(OutputLine::Aside(text.clone()));
        match self.current {
            Some(n) => self.rooms[n].aside(text),
            None => push_bounded(&mut self.asides, text, ASIDES_MAX),
        }
    }

    /// Goes to a room.
    pub(super) fn switch(&mut self, n: usize) {
        self.current = Some(n);
        self.rooms[n].unread = 0;
    }

    fn local(&self, ts_ms: u64) -> Option<OffsetDateTime> {
        let at = OffsetDateTime::from_unix_timestamp(i64::try_from(ts_ms / 1000).ok()?).ok()?;
        at.checked_to_offset(self.offset)
    }

    /// `12:30`, where the user is.
    fn clock(&self, ts_ms: u64) -> String {
        self.local(ts_ms)
            .map_or_else(|| "--:--".to_owned(), |at| format!("{:02}:{:02}", at.hour(), at.minute()))
    }
}

impl Room {
    fn aside(&mut self, text: String) {
        let after = self.last_seq().unwrap_or_default();
        push_bounded(&mut self.asides, (after, text), ASIDES_MAX);
    }

    /// The oldest message that is here.
    pub(super) fn first_seq(&self) -> Option<u64> {
        self.messages.first_key_value().map(|(seq, _)| *seq)
    }

    /// The newest.
    pub(super) fn last_seq(&self) -> Option<u64> {
        self.messages.last_key_value().map(|(seq, _)| *seq)
    }
}

fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    queue.push_back(item);
    if queue.len() > max {
        queue.pop_front();
    }
}

#[cfg(test)]
mod tests;
