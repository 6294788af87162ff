//! Switches conversations between the shard owner and a feed relay.
//!
//! A conversation is first watched at the owner, which has its history and members. The relay then
//! reports the version after which it sends every change. Once this edge has delivered up to that
//! version, it unwatches at the owner. If the relay fails, the edge watches at the owner again from
//! the last delivered change. A relay therefore causes no gap, and
//! [`Watched`](conversation::delivery::Watched) drops duplicates.

use std::collections::HashMap;

use wire::command::{Answer, Refusal};
use wire::stream::ToOwner;
use wire::{ConversationId, ConversationKind};

use super::Interest;
use crate::route::feed::{RelayWatches, Watches as _};

/// The source of a conversation's changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Source {
    #[default]
    Owner,
    /// The owner, while a watch at the relay is pending.
    Requested,
    /// The owner, and also the relay for the changes after `after_ver`.
    Both {
        after_ver: u64,
    },
    Relay,
}

/// The watches to send to the relay, and those that await its response.
#[derive(Default)]
pub(super) struct ToRelay {
    watch: Vec<ConversationId>,
    unwatch: Vec<ConversationId>,
    pending: HashMap<u64, ConversationId>,
    last_rid: u64,
}

impl Interest {
    /// Queues a relay watch for a conversation that the owner sends. A user's own stream is usually
    /// watched by only one edge, so a relay would save nothing.
    pub(super) fn queue_relay_watch(&mut self, conversation: ConversationId) {
        let Some(relay) = &mut self.relay else { return };
        let entry = self.conversations.get(&conversation);
        let is_from_owner =
            |entry: &super::Entry| entry.source == Source::Owner && !entry.watched.is_unwatched();
        if conversation.kind != ConversationKind::User && entry.is_some_and(is_from_owner) {
            relay.watch.push(conversation);
        }
    }

    /// Stops receiving a conversation from the relay.
    pub(super) fn leave_relay(&mut self, conversation: &ConversationId) {
        let Some(entry) = self.conversations.get_mut(conversation) else { return };
        if std::mem::take(&mut entry.source) != Source::Owner
            && let Some(relay) = &mut self.relay
        {
            relay.unwatch.push(*conversation);
        }
    }

    /// Unwatches a conversation at the owner once the relay covers all remaining changes.
    pub(super) fn leave_owner(&mut self, conversation: &ConversationId) {
        let Some(entry) = self.conversations.get_mut(conversation) else { return };
        if let Source::Both { after_ver } = entry.source
            && entry.watched.last().is_some_and(|last| last >= after_ver)
        {
            entry.source = Source::Relay;
            self.unwatch.push(*conversation);
        }
    }
}

impl RelayWatches for Interest {
    fn begin_relay(&mut self) {
        self.relay = Some(ToRelay::default());
        let watched: Vec<_> = self.conversations.keys().copied().collect();
        watched.into_iter().for_each(|conversation| self.queue_relay_watch(conversation));
    }

    fn end_relay(&mut self) {
        self.relay = None;
        let relayed = self.conversations.iter().filter(|(_, entry)| entry.source == Source::Relay);
        let relayed: Vec<_> = relayed.map(|(conversation, _)| *conversation).collect();
        self.conversations.values_mut().for_each(|entry| entry.source = Source::Owner);
        relayed.iter().for_each(|conversation| self.rewatch(conversation));
    }

    fn has_frames_to_relay(&self) -> bool {
        self.relay
            .as_ref()
            .is_some_and(|relay| !relay.watch.is_empty() || !relay.unwatch.is_empty())
    }

    fn frames_to_relay(&mut self, limit: usize) -> Vec<ToOwner> {
        let mut frames = Vec::new();
        let Some(relay) = &mut self.relay else { return frames };
        while frames.len() < limit {
            let Some(conversation) = relay.unwatch.pop() else { break };
            frames.push(ToOwner::Unwatch { conversation });
        }
        while frames.len() < limit {
            let Some(conversation) = relay.watch.pop() else { break };
            let entry = self.conversations.get_mut(&conversation);
            let Some(entry) = entry.filter(|entry| entry.source == Source::Owner) else { continue };
            entry.source = Source::Requested;
            relay.last_rid += 1;
            relay.pending.insert(relay.last_rid, conversation);
            frames.push(ToOwner::watch_from_now(relay.last_rid, conversation));
        }
        frames
    }

    fn on_relay_response(&mut self, rid: u64, result: Result<Answer, Refusal>) {
        let Some(relay) = &mut self.relay else { return };
        let Some(conversation) = relay.pending.remove(&rid) else { return };
        let entry = self.conversations.get_mut(&conversation);
        let Some(entry) = entry.filter(|entry| entry.source == Source::Requested) else { return };
        entry.source = match result {
            Ok(Answer::Watching { head_ver, .. }) => Source::Both { after_ver: head_ver },
            Ok(_) | Err(_) => Source::Owner,
        };
        self.leave_owner(&conversation);
    }
}
