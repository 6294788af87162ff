//! Messages, and the delivery status of the user's own messages.

use std::collections::BTreeSet;

use client::Ack;
use client::e2ee::Undecryptable;
use control_api::text::{sanitize, sanitize_lines};
use wire::client::event::MessagePayload;
use wire::client::http::HistoryResponse;
use wire::client::{AttachmentPayload, MessageContent};
use wire::{ClientMsgId, ConversationId, ConversationKind, Durability, MessageId};

use super::amendments::Amendments;
use super::blocks::FOLDED;
use super::members::direct_title;
use super::{Model, OutputLine, with_files};

/// Maximum number of messages kept per room.
const MESSAGES_MAX: usize = 5_000;

/// A message in a room's transcript.
pub(in super::super) struct DisplayedMessage {
    pub(in super::super) sender: String,
    pub(super) sender_id: String,
    /// Whether the sender is blocked, so that the text is not displayed.
    pub(super) is_folded: bool,
    pub(in super::super) time: String,
    /// The text, sanitised for the terminal.
    pub(in super::super) body: String,
    pub(super) files: Vec<AttachmentPayload>,
    /// Set only for the user's own messages.
    pub(in super::super) delivery: Option<Durability>,
    /// Seq of the first message of its thread.
    pub(super) thread: Option<u64>,
    /// A short quote of the message that it replies to.
    pub(in super::super) replies_to: Option<String>,
    pub(in super::super) amendments: Amendments,
}

/// A message in flight.
pub(in super::super) struct Pending {
    pub(super) message_id: String,
    pub(in super::super) body: String,
    pub(in super::super) state: Delivery,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) enum Delivery {
    Sending,
    Durable { seq: u64, durability: Durability },
}

impl Model {
    /// Adds a message received live or from history. Returns whether the room's details should be
    /// fetched, because the room is new or has a new shard owner.
    pub(in super::super) fn add_message(
        &mut self,
        id: ConversationId,
        message: &MessagePayload,
        live: bool,
    ) -> bool {
        let room_count = self.rooms.len();
        let n = self.ensure_room(id, id.kind, None);
        let is_current = self.current == Some(n);
        let time = self.format_time(message.ts_ms);
        let is_own = message.sender == self.me.as_str();
        let is_folded = self.folds(id, message.blocked_as());
        let room = &mut self.rooms[n];
        // The conversation's details may not have arrived yet. Only authentic messages count.
        let is_authentic = !id.is_encrypted() || (message.body_kind.is_none() && !message.deleted);
        if id.kind == ConversationKind::Direct && !is_own && is_authentic {
            room.title = direct_title(&message.sender);
        }
        let view_is_stale = live && message.epoch > room.epoch;
        room.epoch = room.epoch.max(message.epoch);
        if let Some(shown) = room.messages.get_mut(&message.seq) {
            // History contains the current version of each message.
            if !live {
                if id.is_encrypted() && !message.deleted && shown.body != body_of(message) {
                    let line = format!(
                        "message {} from {}: {}",
                        message.seq,
                        sender_of(message),
                        body_of(message)
                    );
                    self.output.extend(
                        (is_current && !is_folded).then(|| OutputLine::Status(sanitize(&line))),
                    );
                }
                // The sender of a message that could not be decrypted was only the server's claim.
                shown.sender = sender_of(message);
                message.blocked_as().clone_into(&mut shown.sender_id);
                (shown.body, shown.amendments) =
                    (body_of(message), Amendments::from_message(id, message));
                shown.files.clone_from(&message.content.attachments);
            }
            return view_is_stale;
        }
        let pending =
            room.pending.iter().position(|pending| pending.message_id == message.message_id);
        let pending = pending.map(|index| room.pending.remove(index));
        let shown = DisplayedMessage {
            sender: sender_of(message),
            sender_id: message.blocked_as().to_owned(),
            is_folded,
            files: message.content.attachments.clone(),
            time,
            body: body_of(message),
            delivery: is_own.then_some(room.durability),
            thread: message.content.thread,
            replies_to: message
                .content
                .reply_to
                .or(message.content.thread)
                .map(|to| room.quote(to)),
            amendments: Amendments::from_message(id, message),
        };
        room.drafts.on_message(message);
        room.typing_users.remove(&sanitize(&shown.sender_id));
        let is_muted = !is_current && message.ts_ms < room.muted_until_ms;
        // The user's own message has already been printed if its ack arrived first.
        if !is_muted && pending.as_ref().is_none_or(|pending| pending.state == Delivery::Sending) {
            let (time, sender) = (shown.time.clone(), shown.sender.clone());
            let summary = shown.amendments.summary().map(|summary| format!("({summary})"));
            let parts = [shown.replies_to.clone(), Some(shown.text().to_owned()), summary];
            let parts = parts.into_iter().flatten().filter(|part| !part.is_empty());
            let body = parts.collect::<Vec<_>>().join(" ");
            self.output.push_back(match pending {
                Some(_) => OutputLine::Delivered {
                    seq: message.seq,
                    time,
                    body,
                    durability: room.durability,
                },
                None => OutputLine::Message {
                    room: (!is_current).then(|| room.label()),
                    time,
                    sender,
                    body,
                },
            });
        }
        room.messages.insert(message.seq, shown);
        while room.messages.len() > MESSAGES_MAX {
            room.messages.pop_first();
        }
        if live && !is_current {
            self.count_message(n, message);
        }
        view_is_stale || self.rooms.len() > room_count
    }

    /// Shows the messages of a thread.
    pub(in super::super) fn show_thread(&mut self, page: &HistoryResponse) {
        for message in &page.messages {
            let (time, sender) = (self.format_time(message.ts_ms), sanitize(&message.sender));
            let prefix = if message.content.thread.is_none() { "thread" } else { "     ↳" };
            let is_folded =
                self.room().is_some_and(|room| self.folds(room.id, message.blocked_as()));
            let body = if is_folded { FOLDED.to_owned() } else { body_of(message) };
            self.show_status(format!("{prefix} {time} {sender}: {body}"));
        }
        if page.has_more {
            self.show_status("(older messages not shown)".into());
        }
    }

    /// Returns the members of the current room that `body` mentions, such as `@bob`.
    pub(in super::super) fn find_mentions(&self, body: &str) -> Vec<String> {
        let Some(room) = self.room() else { return Vec::new() };
        let names = body.split_whitespace().filter_map(|word| word.strip_prefix('@'));
        let named = names.filter_map(|name| {
            let trimmed = name.trim_end_matches(|c: char| c.is_ascii_punctuation());
            [name, trimmed].into_iter().find(|name| room.members.contains_key(*name))
        });
        named.map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Records the user's own message as in flight. Returns its message ID.
    pub(in super::super) fn add_pending(
        &mut self,
        id: ConversationId,
        client_msg_id: &ClientMsgId,
        body: &str,
    ) -> String {
        let message_id = MessageId::derive(&id, &self.me, client_msg_id).to_string();
        let pending = Pending {
            message_id: message_id.clone(),
            body: sanitize_lines(body),
            state: Delivery::Sending,
        };
        if let Some(room) = self.room_mut(id) {
            room.pending.push(pending);
        }
        message_id
    }

    /// Records the ack or error for the user's own message.
    pub(in super::super) fn on_send_result(
        &mut self,
        id: ConversationId,
        message_id: &str,
        outcome: Result<&Ack, String>,
    ) {
        let time = outcome.as_ref().ok().map(|ack| self.format_time(ack.ts_ms)).unwrap_or_default();
        let Some(room) = self.rooms.iter_mut().find(|room| room.id == id) else { return };
        // The message may have been delivered back to this client before its ack.
        let index = room.pending.iter().position(|pending| pending.message_id == message_id);
        let Some(index) = index else { return };
        match outcome {
            Ok(ack) => {
                let pending = &mut room.pending[index];
                let (seq, durability) = (ack.seq, ack.durability);
                pending.state = Delivery::Durable { seq, durability };
                self.output.push_back(OutputLine::Delivered {
                    seq,
                    time,
                    body: pending.body.clone(),
                    durability,
                });
            }
            Err(reason) => {
                let body = sanitize(&room.pending.remove(index).body);
                let text = format!("✗ not sent: {body} ({})", sanitize(&reason));
                room.show_status(text.clone());
                self.output.push_back(OutputLine::Status(text));
            }
        }
    }
}

/// Returns the sender's display name. A webhook can choose any name, so the bot marker comes first.
pub(super) fn sender_of(message: &MessagePayload) -> String {
    let name = sanitize(message.username.as_ref().unwrap_or(&message.sender));
    if message.bot { format!("[bot] {name}") } else { name }
}

pub(super) fn body_of(message: &MessagePayload) -> String {
    text_of(&message.content, message.body_kind.as_deref(), &message.content.attachments)
}

pub(super) fn text_of(
    content: &MessageContent,
    body_kind: Option<&str>,
    files: &[AttachmentPayload],
) -> String {
    match body_kind {
        _ if content.ciphertext.is_some() => {
            "(encrypted message; use --encrypted to read it)".into()
        }
        Some(kind) => format!("({})", explain(kind)),
        None => with_files(&content.body, files),
    }
}

/// Describes a message that has a `body_kind` instead of text.
pub(in super::super) fn explain(kind: &str) -> String {
    match Undecryptable::from_kind(kind) {
        Some(reason) => format!("cannot be decrypted: {reason}"),
        None => format!("{} message", sanitize(kind)),
    }
}
