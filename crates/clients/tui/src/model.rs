//! The displayed state: rooms, their messages and members, and the delivery status of the user's
//! own messages. It performs no I/O.
//!
//! | module | state |
//! |---|---|
//! | [`members`] | rooms and their members |
//! | [`messages`] | messages and delivery status |
//! | [`receipts`] | read and delivery receipts |
//! | [`settings`] | group settings and pinned messages |
//! | [`presence`] | presence of other users |
//! | [`amendments`] | edits, deletions, reactions and typing indicators |
//! | [`blocks`] | blocked users, whose messages are folded |
//! | [`files`], [`search`], [`bell`] | attachments, search results and the terminal bell |
//!
//! To display something new about a room, add a module beside these, with its fields of [`Room`]
//! and the methods of [`Model`] that update them.

mod amendments;
mod bell;
mod blocks;
mod files;
mod members;
mod messages;
mod presence;
mod receipts;
mod search;
mod settings;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use control_api::text::sanitize;
use time::{OffsetDateTime, UtcOffset};
use wire::client::event::{MemberPayload, PresenceState};
use wire::{ConversationId, Durability, TenantId, UserId};

pub(super) use self::files::with_files;
pub(super) use self::messages::{Delivery, DisplayedMessage, Pending, explain};
pub(super) use self::receipts::{ReadState, ReceiptStatus};

/// Maximum number of status lines kept per room, and outside any room.
const STATUS_LINES_MAX: usize = 200;

pub(super) struct Model {
    pub(super) me: UserId,
    pub(super) tenant: TenantId,
    offset: UtcOffset,
    /// Whether a name means only the encrypted room, and new rooms are encrypted.
    pub(super) prefers_encrypted: bool,
    /// Whether the user has requested keys, so that the client exits if they are unusable.
    pub(super) requires_keys: bool,
    pub(super) link: Link,
    /// The user's rooms, in the order in which they appeared.
    pub(super) rooms: Vec<Room>,
    pub(super) current: Option<usize>,
    /// Status lines that belong to no room.
    pub(super) status_lines: VecDeque<String>,
    /// Input queued for the room that is being opened.
    pub(super) typed_ahead: VecDeque<String>,
    /// Progress text of the current file transfer.
    pub(super) transfer: Option<String>,
    pub(super) bell: bell::Bell,
    /// Output that line mode and pipe mode have not yet printed.
    output: VecDeque<OutputLine>,
    /// Presence of the current room's members and of the user's direct contacts.
    presences: BTreeMap<String, PresenceState>,
    /// The users whom the user has blocked. Their messages are folded and do not count as unread.
    blocked: BTreeSet<String>,
}

/// The state of the connection.
pub(super) enum Link {
    Connecting,
    Up { region: String },
    Down { reason: String },
}

/// A conversation.
pub(super) struct Room {
    pub(super) id: ConversationId,
    /// The display title, such as `#plans` or `@bob`.
    pub(super) title: String,
    pub(super) members: BTreeMap<String, MemberPayload>,
    /// Total number of members. In a channel or a large group, this exceeds the number in
    /// `members`.
    pub(super) member_count: u32,
    pub(super) acting_region: String,
    /// The highest epoch seen. A higher epoch may mean that the acting region has changed.
    epoch: u64,
    pub(super) durability: Durability,
    /// Messages by seq.
    pub(super) messages: BTreeMap<u64, DisplayedMessage>,
    /// The user's own messages that have not yet been delivered back to this client.
    pub(super) pending: Vec<Pending>,
    /// Status lines, each with the seq of the message that it follows.
    pub(super) status_lines: VecDeque<(u64, String)>,
    pub(super) unread: u64,
    /// Messages sent before this time are not announced while another room is open.
    muted_until_ms: u64,
    read_state: ReadState,
    pub(super) topic: Option<String>,
    /// Seqs of the pinned messages.
    pins: Vec<u64>,
    /// Users who are typing, with the time at which each indicator expires.
    typing_users: BTreeMap<String, Instant>,
    drafts: client::Drafts,
    /// Whether the members and the newest page of history have been requested.
    pub(super) opened: bool,
}

/// A line of output in line mode and pipe mode.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OutputLine {
    Message { room: Option<String>, time: String, sender: String, body: String },
    Delivered { seq: u64, time: String, body: String, durability: Durability },
    Status(String),
    Warning(String),
}

impl Model {
    pub(super) fn new(me: UserId, tenant: TenantId, offset: UtcOffset) -> Self {
        Self {
            me,
            tenant,
            offset,
            prefers_encrypted: false,
            requires_keys: false,
            link: Link::Connecting,
            rooms: Vec::new(),
            current: None,
            status_lines: VecDeque::new(),
            typed_ahead: VecDeque::new(),
            transfer: None,
            bell: bell::Bell::default(),
            output: VecDeque::new(),
            presences: BTreeMap::new(),
            blocked: BTreeSet::new(),
        }
    }

    /// Takes the output produced since the last call.
    pub(super) fn take_output(&mut self) -> impl Iterator<Item = OutputLine> + use<> {
        std::mem::take(&mut self.output).into_iter()
    }

    pub(super) fn room(&self) -> Option<&Room> {
        self.rooms.get(self.current?)
    }

    fn room_mut(&mut self, id: ConversationId) -> Option<&mut Room> {
        self.rooms.iter_mut().find(|room| room.id == id)
    }

    /// Returns the index of the room with this name, ID or number. Numbers start at 1.
    pub(super) fn find(&self, name: &str) -> Option<usize> {
        let by_number = name
            .parse::<usize>()
            .ok()
            .and_then(|n| n.checked_sub(1))
            .filter(|n| *n < self.rooms.len());
        let named = |room: &Room| {
            room.title == name || room.title[1..] == *name || room.id.to_string() == name
        };
        let preferred =
            |room: &Room| named(room) && room.id.is_encrypted() == self.prefers_encrypted;
        // The server could otherwise put a plain room in the place of an encrypted one.
        let allowed =
            |room: &Room| named(room) && (!self.prefers_encrypted || room.id.to_string() == name);
        by_number
            .or_else(|| self.rooms.iter().position(preferred))
            .or_else(|| self.rooms.iter().position(allowed))
    }

    pub(super) fn on_connected(&mut self, region: &str) {
        let is_reconnect = matches!(self.link, Link::Down { .. });
        let region = sanitize(region);
        if is_reconnect {
            self.show_status(format!("reconnected to {region}"));
        } else if matches!(self.link, Link::Connecting) {
            self.show_status(format!("connected to {region} as {}", sanitize(self.me.as_str())));
        }
        self.link = Link::Up { region };
    }

    pub(super) fn on_restored(&mut self) {
        self.current = None;
        self.rooms.clear();
        self.blocked.clear();
        self.show_status(
            "the server was restored from a backup; recent messages may be lost".into(),
        );
    }

    pub(super) fn on_disconnected(&mut self, reason: &str) {
        let reason = sanitize(reason);
        self.show_status(format!("connection lost ({reason}); trying another edge"));
        self.link = Link::Down { reason };
    }

    /// Shows a status line in the current room, or outside any room if none is open.
    pub(super) fn show_status(&mut self, text: String) {
        self.output.push_back(OutputLine::Status(text.clone()));
        self.record_status(text);
    }

    /// Like [`Self::show_status`], but a line that starts with `⚠` is printed to stderr. One that
    /// concerns another room is shown there too.
    pub(super) fn show_notice(&mut self, about: Option<ConversationId>, line: &str) {
        let mut text = sanitize(line);
        let elsewhere = about.filter(|id| self.room().is_none_or(|room| room.id != *id));
        if let Some(room) = elsewhere.and_then(|id| self.room_mut(id)) {
            room.show_status(text.clone());
            text = format!("[{}] {text}", room.label());
        }
        let output = if line.starts_with('⚠') { OutputLine::Warning } else { OutputLine::Status };
        self.output.push_back(output(text.clone()));
        self.record_status(text);
    }

    fn record_status(&mut self, text: String) {
        match self.current {
            Some(n) => self.rooms[n].show_status(text),
            None => push_bounded(&mut self.status_lines, text, STATUS_LINES_MAX),
        }
    }

    /// Switches to room `n` and clears its unread count.
    pub(super) fn switch(&mut self, n: usize) {
        self.current = Some(n);
        self.rooms[n].unread = 0;
    }

    fn local_time(&self, ts_ms: u64) -> Option<OffsetDateTime> {
        let at = OffsetDateTime::from_unix_timestamp(i64::try_from(ts_ms / 1000).ok()?).ok()?;
        at.checked_to_offset(self.offset)
    }

    /// Formats a timestamp as local time, such as `12:30`.
    fn format_time(&self, ts_ms: u64) -> String {
        self.local_time(ts_ms)
            .map_or_else(|| "--:--".to_owned(), |at| format!("{:02}:{:02}", at.hour(), at.minute()))
    }
}

impl Room {
    /// Returns the title, after a lock if the room is encrypted. A name cannot imitate the lock,
    /// because titles start with `#` or `@`.
    pub(super) fn label(&self) -> String {
        format!("{}{}", if self.id.is_encrypted() { "🔒" } else { "" }, self.title)
    }

    fn show_status(&mut self, text: String) {
        let after = self.last_seq().unwrap_or_default();
        push_bounded(&mut self.status_lines, (after, text), STATUS_LINES_MAX);
    }

    /// Returns the seq of the oldest loaded message.
    pub(super) fn first_seq(&self) -> Option<u64> {
        self.messages.first_key_value().map(|(seq, _)| *seq)
    }

    /// Returns the seq of the newest loaded message.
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
