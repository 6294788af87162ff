//! The fields of the server's responses and events that the core reads. None of them is trusted.
//!
//! They are not the types of `wire`, so that the WebAssembly build stays small and changes only
//! with this crate.

use data_encoding::BASE32_NOPAD;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::bytes::Bytes;
use crate::context::{Context, encode};
use crate::host::Error;

/// The server's limit on the length of a page, and on the users in one request.
pub(crate) const PAGE_MAX: usize = 200;
/// Bounds the pages of one list, which a server could otherwise continue for ever.
pub(crate) const PAGES_MAX: usize = 5_000;
/// The id that replaces an erased user's.
pub(crate) const ERASED: &str = "erased:";
/// The name of the group that carries a user's backup. Applications should hide it.
pub const ARCHIVE_NAME: &str = "hearth:archive";

/// The properties that are part of a conversation's id, so that a server cannot change them.
#[derive(Clone, Copy)]
pub(crate) struct Class {
    pub(crate) is_direct: bool,
    /// Whether its durability is `region`, so that a failover can strand messages.
    pub(crate) may_fork: bool,
}

impl Class {
    /// Returns `None` unless `id` is that of an encrypted conversation.
    pub(crate) fn of(id: &str) -> Option<Self> {
        let digits = id.strip_prefix("cnv_").filter(|it| *it == it.to_ascii_lowercase())?;
        let bytes = BASE32_NOPAD.decode(digits.to_ascii_uppercase().as_bytes()).ok()?;
        let is_encrypted = bytes.len() == 23 && bytes[8..14] == *b"\xe2MLS\x00\x01";
        is_encrypted
            .then(|| Self { is_direct: bytes[0] & 0b1110 == 0b10, may_fork: bytes[0] & 1 == 0 })
    }
}

/// An event of a conversation. It deserializes from a frame of the protocol.
#[derive(Clone, Debug, Deserialize)]
pub struct Change {
    /// The type of the frame.
    #[serde(rename = "type")]
    pub kind: String,
    /// The payload of the frame.
    pub payload: Box<RawValue>,
}

pub(crate) enum Event {
    Message(Message),
    Edit(Message),
    Deletion(Message),
    Joined,
    Update(Update),
    Commit(Handshake),
    Welcome(Handshake),
    Proposal,
    Reset(Handshake),
    Lost(Handshake),
    Unreadable(Report),
    /// Only its position matters.
    Other,
}

impl Change {
    /// Returns `None` if the frame is not part of the conversation's log.
    pub(crate) fn position(&self) -> Option<Position> {
        // These have the position of another change.
        let is_logged = !["message.ack", "conversation.left", "sync.reset"].contains(&&*self.kind);
        self.parse().filter(|_| is_logged)
    }

    pub(crate) fn event(&self) -> Event {
        let event = match self.kind.as_str() {
            "message.new" => self.parse().map(Event::Message),
            "message.edited" => self.parse().map(Event::Edit),
            "message.deleted" => self.parse().map(Event::Deletion),
            "conversation.joined" => Some(Event::Joined),
            "conversation.updated" => self.parse().map(Event::Update),
            "mls.commit" => self.parse().map(Event::Commit),
            "mls.welcome" => self.parse().map(Event::Welcome),
            "mls.proposal" => Some(Event::Proposal),
            "mls.reset" => self.parse().map(Event::Reset),
            "mls.lost" => self.parse().map(Event::Lost),
            "mls.unreadable" => self.parse().map(Event::Unreadable),
            _ => None,
        };
        event.unwrap_or(Event::Other)
    }

    fn parse<'a, T: Deserialize<'a>>(&'a self) -> Option<T> {
        serde_json::from_str(self.payload.get()).ok()
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) ver: u64,
    /// The epoch of the log, which is unrelated to that of MLS.
    pub(crate) epoch: u64,
}

/// A message as the server presents it. It deserializes from an element of a history page.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Message {
    pub(crate) seq: u64,
    pub(crate) ver: u64,
    pub(crate) epoch: u64,
    pub(crate) sender: String,
    pub(crate) device_id: Option<String>,
    /// Absent in the event of an edit.
    pub(crate) client_msg_id: Option<String>,
    pub(crate) ts_ms: u64,
    pub(crate) ciphertext: Option<Bytes>,
    pub(crate) reply_to: Option<u64>,
    pub(crate) thread: Option<u64>,
    pub(crate) edited_ts_ms: Option<u64>,
    pub(crate) recovered: bool,
    pub(crate) deleted: bool,
    pub(crate) attachments: Vec<File>,
}

/// An attachment as the server stores it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct File {
    pub(crate) media_id: String,
    pub(crate) bytes: u64,
}

#[derive(Deserialize)]
pub(crate) struct HistoryPage {
    pub(crate) messages: Vec<Message>,
    #[serde(default)]
    pub(crate) first_seq: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Update {
    pub(crate) added: Vec<Entry>,
    pub(crate) removed: Vec<String>,
    pub(crate) first_seq: Option<u64>,
    pub(crate) rewritten: bool,
}

/// The payload of an `mls.*` event, or a response with one of its messages.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Handshake {
    pub(crate) ver: u64,
    pub(crate) generation: u64,
    pub(crate) mls_epoch: u64,
    pub(crate) sender: String,
    pub(crate) device_id: String,
    pub(crate) client_msg_id: String,
    pub(crate) devices: Vec<Entry>,
    pub(crate) commit: Option<Bytes>,
    pub(crate) sealed_commit: Option<Bytes>,
    pub(crate) welcome: Option<Bytes>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) user_id: String,
    pub(crate) from_seq: u64,
    pub(crate) to_seq: u64,
    pub(crate) read_seq: u64,
    pub(crate) withdrawn: bool,
}

/// An element of a list of members, devices, proposals or claimed key packages.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub(crate) user_id: String,
    pub(crate) device_id: String,
    /// Absent in the proposal of a removal.
    pub(crate) key_package: Option<Bytes>,
}

#[derive(Deserialize)]
pub(crate) struct Changes {
    pub(crate) changes: Vec<Change>,
    pub(crate) ver: u64,
    pub(crate) has_more: bool,
}

/// The response to `GET /v1/conversations/{id}/mls`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct GroupView {
    pub(crate) mls_epoch: u64,
    pub(crate) generation: u64,
    pub(crate) ver: u64,
    pub(crate) head_seq: u64,
    pub(crate) group_info: Option<Bytes>,
    pub(crate) welcome: Option<Bytes>,
    pub(crate) welcome_ver: Option<u64>,
    pub(crate) devices: Vec<Entry>,
    pub(crate) proposals: Vec<Entry>,
    pub(crate) needs_commit: bool,
    pub(crate) needs_reset: bool,
}

impl GroupView {
    /// Returns whether the removal of a device is pending.
    pub(crate) fn removes(&self, user: &str, device: &str) -> bool {
        let mut removals = self.proposals.iter().filter(|it| it.key_package.is_none());
        removals.any(|it| it.user_id == user && it.device_id == device)
    }
}

#[derive(Deserialize)]
pub(crate) struct Conversation {
    pub(crate) conversation_id: String,
    name: Option<String>,
    pub(crate) head_seq: Option<u64>,
    /// The `ver` of the last message, edit or deletion.
    pub(crate) message_ver: Option<u64>,
}

impl Conversation {
    pub(crate) fn is_archive(&self) -> bool {
        self.name.as_deref() == Some(ARCHIVE_NAME)
    }
}

/// Lists the user's encrypted conversations, and remembers those that may carry a backup.
pub(crate) async fn inbox(context: &Context) -> Result<Vec<Conversation>, Error> {
    #[derive(Deserialize)]
    struct Page {
        conversations: Vec<Conversation>,
        next: Option<String>,
    }
    let (mut all, mut query) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let page: Page = context.get(format!("/v1/inbox?limit={PAGE_MAX}{query}")).await?;
        for row in
            page.conversations.into_iter().filter(|it| Class::of(&it.conversation_id).is_some())
        {
            context
                .session()
                .archives
                .extend(row.is_archive().then(|| row.conversation_id.clone()));
            all.push(row);
        }
        let Some(next) = page.next else { return Ok(all) };
        query = format!("&cursor={}", encode(&next));
    }
    Err(endless_list())
}

/// Lists the members of a conversation.
pub(crate) async fn members(context: &Context, id: &str) -> Result<Vec<String>, Error> {
    #[derive(Deserialize)]
    struct Page {
        members: Vec<Entry>,
        members_next: Option<String>,
    }
    let (mut all, mut query) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let page: Page = context.get(format!("/v1/groups/{id}{query}")).await?;
        all.extend(page.members.into_iter().map(|it| it.user_id).filter(|user| user != ERASED));
        let Some(next) = page.members_next else { return Ok(all) };
        query = format!("?members_after={}", encode(&next));
    }
    Err(endless_list())
}

pub(crate) fn endless_list() -> Error {
    Error::new("internal", "malformed response: the list does not end")
}
