//! Changes a user's state of a thread, for requests from any transport.

use wire::change::{StreamPosition, ThreadState};
use wire::client::event::ReceiptKind;
use wire::command::{Actor, Answer, MessagePosition, Query, Refusal, ThreadChange, UserCommand};
use wire::{ConversationId, ErrorCode};

use super::dispatcher::Dispatcher;
use super::receipts::limit_to_head;
use crate::problem::internal;

impl Dispatcher {
    /// Returns the last message of a thread, or an error if the user can see no part of it.
    pub(crate) async fn last_in_thread(
        &self,
        actor: &Actor,
        conversation: ConversationId,
        root: u64,
    ) -> Result<MessagePosition, Refusal> {
        let query = Query::Thread { root, before: None, after: None, limit: 1 };
        let answer = self.route.query(conversation, Some(actor.clone()), query).await?;
        let Answer::History { messages, head_ver, .. } = answer else { return Err(internal()) };
        let last =
            messages.last().ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such message"))?;
        let message = last.event.message().ok_or_else(internal)?;
        if message.seq == root && message.draft.thread.is_some() {
            let reason = "this message is itself a reply in a thread";
            return Err(Refusal::new(ErrorCode::BadRequest, reason));
        }
        Ok(MessagePosition {
            conversation,
            seq: message.seq,
            thread: (message.seq != root).then_some(root),
            ts_ms: last.ts_ms,
            at: StreamPosition { epoch: last.epoch, ver: head_ver },
        })
    }

    pub(crate) async fn thread_state(
        &self,
        actor: &Actor,
        conversation: ConversationId,
        root: u64,
    ) -> Result<Option<ThreadState>, Refusal> {
        let stream = self.route.env.world.user_stream_id(&actor.tenant, &actor.user);
        let query = Query::ThreadStates { conversation, roots: Some(vec![root]) };
        let answer =
            self.route.query(stream.ok_or_else(internal)?, Some(actor.clone()), query).await?;
        let Answer::ThreadStates(mut states) = answer else { return Err(internal()) };
        Ok(states.pop())
    }

    pub(crate) async fn change_thread(
        &self,
        actor: &Actor,
        conversation: ConversationId,
        root: u64,
        change: ThreadChange,
    ) -> Result<(), Refusal> {
        let last = self.last_in_thread(actor, conversation, root).await?;
        // A direct conversation reports every reply to both users. A state from an earlier epoch may
        // belong to a lost message with the same seq.
        if change == ThreadChange::Follow
            && conversation.kind.has_roles()
            && !self
                .thread_state(actor, conversation, root)
                .await?
                .is_some_and(|it| it.is_followed() && it.at.epoch >= last.at.epoch)
        {
            self.route.command(conversation, actor.clone(), UserCommand::Follow { root }).await?;
        }
        let stream = self.route.env.world.user_stream_id(&actor.tenant, &actor.user);
        let command = UserCommand::ChangeThread { last, change };
        self.route.command(stream.ok_or_else(internal)?, actor.clone(), command).await.map(drop)
    }

    pub(crate) async fn send_thread_receipt(
        &self,
        actor: &Actor,
        conversation: ConversationId,
        root: u64,
        kind: ReceiptKind,
        seq: u64,
    ) -> Result<(), Refusal> {
        self.route.env.check_conversation(&actor.tenant, &conversation)?;
        if kind != ReceiptKind::Read {
            return Err(Refusal::new(ErrorCode::BadRequest, "thread: allowed only for kind read"));
        }
        let seq = if seq <= self.known_head(&conversation) {
            seq
        } else {
            limit_to_head(&self.route, actor, conversation, seq).await?
        };
        self.change_thread(actor, conversation, root, ThreadChange::Read(seq)).await
    }
}
