//! Handles frames received from the edge.

use std::borrow::Cow;
use std::time::Duration;

use tokio::time::Instant;
use tokio_tungstenite::tungstenite::{self, Message};
use wire::client::event::{
    self, Envelope, ErrorPayload, JoinedPayload, LeftPayload, MessagePayload,
};
use wire::client::{Event as Frame, close};
use wire::{ConversationId, ErrorCode};

use super::{SessionEnd, SessionState, describe_error};
use crate::Ack;
use crate::SendError;
use crate::changes::ChangeVersion;
use crate::events::Event;
use crate::options::Read;
use crate::outbox::RejectOutcome;
use crate::service::Service;

impl Service {
    /// Handles one item from the WebSocket stream.
    pub(super) fn receive(
        &mut self,
        message: Option<tungstenite::Result<Message>>,
        state: &mut SessionState,
    ) -> Result<(), SessionEnd> {
        state.liveness.record_received(Instant::now());
        match message {
            Some(Ok(Message::Text(text))) => {
                self.receive_frame(&text, state);
                Ok(())
            }
            Some(Ok(Message::Close(frame))) => {
                let (code, reason) =
                    frame.map_or((1005, String::new()), |f| (f.code.into(), f.reason.to_string()));
                let detail =
                    format!("the edge closed the session: {code} {reason}").trim_end().to_owned();
                Err(if code == close::SESSION_MOVED {
                    SessionEnd::Final(detail)
                } else {
                    SessionEnd::Lost(detail)
                })
            }
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) => Err(SessionEnd::Lost(describe_error(&error))),
            None => Err(SessionEnd::Lost("the edge hung up".into())),
        }
    }

    fn receive_frame(&mut self, text: &str, state: &mut SessionState) {
        if self.options.read == Read::Acks && is_message(text) {
            return;
        }
        let (envelope, frame) = match event::parse(text) {
            Ok(parsed) => parsed,
            Err(error) => {
                tracing::warn!(%error, "skipping a malformed frame from the edge");
                return;
            }
        };
        match frame {
            Frame::Ack(ack) => self.receive_ack(&envelope, ack, state),
            Frame::Message(message) => self.receive_message(&envelope, message, state),
            Frame::Edited(edit) => {
                let at = ChangeVersion { epoch: edit.epoch, ver: edit.ver };
                let edit = Box::new(edit);
                self.on_change(&envelope, at, |conversation| Event::Edited { conversation, edit });
            }
            Frame::Deleted(deletion) => {
                let at = ChangeVersion { epoch: deletion.epoch, ver: deletion.ver };
                self.on_change(&envelope, at, |conversation| Event::Deleted {
                    conversation,
                    deletion,
                });
            }
            Frame::Reaction(reaction) => {
                let at = ChangeVersion { epoch: reaction.epoch, ver: reaction.ver };
                self.on_change(&envelope, at, |conversation| Event::Reaction {
                    conversation,
                    reaction,
                });
            }
            Frame::Mls(event) => {
                let ((ver, epoch), handshake) = (event.position(), Box::new(event));
                self.on_change(&envelope, ChangeVersion { epoch, ver }, |conversation| {
                    Event::Handshake { conversation, handshake }
                });
            }
            Frame::Typing(typing) => {
                self.emit_for(&envelope, |conversation| Event::Typing { conversation, typing });
            }
            Frame::Receipt(receipt) => {
                self.emit_for(&envelope, |conversation| match receipt.thread {
                    Some(root) => Event::ThreadRead { conversation, root, seq: receipt.seq },
                    None => Event::Receipt { conversation, receipt },
                });
            }
            Frame::Thread(thread) => {
                self.emit_for(&envelope, |conversation| Event::Thread { conversation, thread });
            }
            Frame::Settings(settings) => {
                self.emit_for(&envelope, |conversation| Event::Settings { conversation, settings });
            }
            Frame::Me(me) => self.emit(Event::Me(Box::new(me))),
            Frame::User(user) => self.emit(Event::User(Box::new(user))),
            Frame::Blocked(blocked) => self.emit(Event::Blocked(blocked)),
            Frame::Presence(presence) => self.emit(Event::Presence(presence)),
            Frame::Joined(joined) => self.receive_joined(joined),
            Frame::Updated(update) => self.receive_update(&envelope, Box::new(update)),
            Frame::Left(left) => self.receive_left(&envelope, left),
            Frame::SyncReset(reset) => {
                conversation_of(&envelope)
                    .into_iter()
                    .for_each(|id| self.on_sync_reset(id, &reset));
            }
            Frame::SyncDone(done) => {
                self.on_sync_done(request_number(&envelope, 's'), &done, state)
            }
            Frame::Error(error) => self.receive_error(&envelope, error, state),
            Frame::Goaway(goaway) => {
                let at = Instant::now() + Duration::from_millis(goaway.reconnect_after_ms);
                state.goaway.get_or_insert((at, goaway));
            }
            // `hello` was read while dialing. `behind` announces messages that follow in order.
            // `pong` only proves that the edge is alive. Frames of later protocol versions are
            // skipped. The expiry of a renewed token is already known from the token itself.
            Frame::Hello(_)
            | Frame::Behind(_)
            | Frame::Pong(_)
            | Frame::TokenRenewed(_)
            | Frame::Unknown(_) => {}
        }
    }

    /// Emits an unordered event for the conversation in the envelope.
    fn emit_for(&mut self, envelope: &Envelope<()>, event: impl FnOnce(ConversationId) -> Event) {
        if let Some(conversation) = conversation_of(envelope) {
            self.emit(event(conversation));
        }
    }

    fn receive_ack(&mut self, envelope: &Envelope<()>, ack: Ack, state: &mut SessionState) {
        self.stalls = 0;
        state.liveness.record_ack(self.options.stall_max);
        if let Some(waiter) = request_number(envelope, 'm').and_then(|id| self.outbox.on_ack(id)) {
            waiter.complete(Ok(ack));
        }
    }

    fn receive_message(
        &mut self,
        envelope: &Envelope<()>,
        message: MessagePayload,
        state: &mut SessionState,
    ) {
        let Some(conversation) = conversation_of(envelope) else { return };
        if !self.orders.contains_key(&conversation) {
            // A cursor set by the application takes precedence over the first message to arrive.
            self.follow();
            if self.events.position().awaits_start(conversation, state.syncs.is_listed) {
                // This message is requested again once the start is known.
                return state.syncs.list_soon();
            }
            self.follow_if_missed(conversation, message.ver);
            let known = self.events.position().seq(conversation).unwrap_or(u64::MAX);
            self.order_after(conversation, known.min(message.seq.saturating_sub(1)));
        }
        let version = ChangeVersion { epoch: message.epoch, ver: message.ver };
        self.changes.entry(conversation).or_default().record_message(version, message.seq);
        self.update_order(conversation, |order| {
            order.receive(message.seq, message.epoch, Box::new(message))
        });
        self.save_changes(conversation);
    }

    fn receive_update(&mut self, envelope: &Envelope<()>, update: Box<event::UpdatedPayload>) {
        if let Some(first_seq) = update.first_seq {
            self.emit_for(envelope, |conversation| Event::Expired { conversation, first_seq });
        }
        let at = ChangeVersion { epoch: update.epoch, ver: update.ver };
        self.on_change(envelope, at, |conversation| Event::Updated { conversation, update });
    }

    /// Handles a change other than a new message.
    fn on_change(
        &mut self,
        envelope: &Envelope<()>,
        version: ChangeVersion,
        event: impl FnOnce(ConversationId) -> Event,
    ) {
        let Some(conversation) = conversation_of(envelope) else { return };
        self.follow_if_missed(conversation, version.ver);
        let changes = self.changes.entry(conversation).or_default();
        if let Some(event) = changes.on_change(version, event(conversation)) {
            self.emit(event);
        }
        self.save_changes(conversation);
    }

    /// Follows a quiet conversation from the stored position if its first live event comes after
    /// it. The event may arrive before a listing has shown that earlier ones are missing.
    fn follow_if_missed(&mut self, conversation: ConversationId, ver: u64) {
        if self.orders.contains_key(&conversation) {
            return;
        }
        let position = self.events.position();
        let stored = position.seq(conversation).zip(position.changes(conversation));
        drop(position);
        let Some((seq, changes)) = stored else { return };
        if ver > changes.ver + 1 {
            self.inputs.follows.add(conversation, seq);
            self.follow();
        } else if ver > changes.ver {
            self.order_after(conversation, seq);
        }
    }

    /// Advances the position past the changes that have been emitted.
    pub(super) fn save_changes(&self, conversation: ConversationId) {
        if let Some(checkpoint) = self.changes.get(&conversation).and_then(|it| it.checkpoint()) {
            self.events.position().set_changes(conversation, checkpoint);
        }
    }

    /// Handles a join. Delivery of a new conversation starts at the point where the user joined.
    fn receive_joined(&mut self, joined: JoinedPayload) {
        let conversation = joined.conversation_id;
        if !self.is_new_membership_change(conversation, joined.ver) {
            return;
        }
        self.before_join(conversation, joined.ver);
        if self.events.position().is_stale(conversation) {
            return self.emit(Event::Joined(Box::new(joined)));
        }
        let joined_after = joined.joined_seq.saturating_sub(1);
        self.follow();
        let order = self.order_after(conversation, joined_after);
        // The edge sends the messages since the join, even if the user has been removed again.
        if order.last().is_some_and(|last| last < joined_after) {
            order.retry_repair();
            self.pending_syncs.insert(conversation);
        }
        self.emit(Event::Joined(Box::new(joined)));
    }

    fn receive_left(&mut self, envelope: &Envelope<()>, left: LeftPayload) {
        let Some(conversation) = conversation_of(envelope) else { return };
        if self.is_new_membership_change(conversation, left.ver)
            || self.endings.requested.contains_key(&conversation)
        {
            self.on_left(conversation, left);
        }
    }

    /// Records a join or leave at `ver`, and returns whether it is newer than the last one
    /// delivered.
    fn is_new_membership_change(&mut self, conversation: ConversationId, ver: u64) -> bool {
        let last = self.memberships.entry(conversation).or_default();
        let is_newer = ver > *last;
        *last = ver.max(*last);
        is_newer
    }

    fn receive_error(
        &mut self,
        envelope: &Envelope<()>,
        error: ErrorPayload,
        state: &mut SessionState,
    ) {
        let retry_after = error.retry_after_ms.map(Duration::from_millis);
        if let Some(id) = request_number(envelope, 'm') {
            match self.outbox.on_rejected(id, error.code, retry_after, Instant::now()) {
                RejectOutcome::Failed(waiter) => {
                    let refused = SendError::Refused { code: error.code, message: error.message };
                    waiter.complete(Err(refused));
                }
                RejectOutcome::Retrying if error.code == ErrorCode::RateLimited => {
                    self.emit(Event::RateLimited { retry_after: retry_after.unwrap_or_default() });
                }
                RejectOutcome::Retrying if error.code == ErrorCode::CheckUnavailable => {
                    self.emit(Event::Error(error));
                }
                RejectOutcome::Retrying | RejectOutcome::Unknown => {}
            }
        } else if let Some(id) = request_number(envelope, 's') {
            self.on_sync_rejected(id, envelope, &error, state);
        } else {
            self.emit(Event::Error(error));
        }
    }
}

/// Returns the conversation that the frame refers to.
fn conversation_of(envelope: &Envelope<()>) -> Option<ConversationId> {
    let conversation = envelope.conversation_id.as_deref().and_then(|text| text.parse().ok());
    if conversation.is_none() {
        tracing::warn!(kind = %envelope.kind, "skipping an event without a conversation id");
    }
    conversation
}

/// Returns the request number in `re`, if it has the prefix `prefix`.
fn request_number(envelope: &Envelope<()>, prefix: char) -> Option<u64> {
    envelope.re.as_deref()?.strip_prefix(prefix)?.parse().ok()
}

/// Returns whether the frame is a new message, decoding only its type.
fn is_message(text: &str) -> bool {
    #[derive(serde::Deserialize)]
    struct Head<'a> {
        #[serde(borrow, rename = "type")]
        kind: Cow<'a, str>,
    }
    serde_json::from_str::<Head<'_>>(text).is_ok_and(|head| head.kind == "message.new")
}
