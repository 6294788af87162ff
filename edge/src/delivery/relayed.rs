//! The conversations of a shard whose changes come through a feed relay: what this edge asks there.
//! To the relay's [stream](crate::route::feed_relay).
//!
//! A conversation is first watched at the owner, who knows its past and its members. The relay then
//! says after which change it sends everything. When this edge has delivered all up to there, it
//! asks the owner to stop. If the relay fails, the owner is asked for everything after the last
//! change delivered. So a relay opens no hole, and [`Watched`](conversation::delivery::Watched)
//! drops what comes twice.

use std::collections::HashMap;

use wire::command::{Answer, Refusal};
use wire::stream::ToOwner;
use wire::{ConversationId, ConversationKind};

use super::Interest;
use crate::route::feed::{RelayWatches, Watches as _};

/// From where the changes of a conversation come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Source {
    #[default]
    Owner,
    /// From the owner; the relay was asked.
    Requested,
    /// From the owner, and everything after this change from the relay, too.
    Both {
        after_ver: u64,
    },
    Relay,
}

/// What is to be said to the relay.
#[derive(Default)]
pub(super) struct ToRelay {
    watch: Vec<ConversationId>,
    unwatch: Vec<ConversationId>,
    pending: HashMap<u64, ConversationId>,
    rids: u64,
}

impl Interest {
    /// The owner sends this conversation, and a relay could. A user's own stream is watched by the
    /// one edge that they are at, so a relay would save nothing.
    pub(super) fn want_relay(&mut self, conversation: ConversationId) {
        let Some(relay) = &mut self.relay else { return };
        let entry = self.conversations.get(&conversation);
        let is_sent =
            |entry: &super::Entry| entry.source == Source::Owner && !entry.watched.is_unwatched();
        if conversation.kind != ConversationKind::User && entry.is_some_and(is_sent) {
            relay.watch.push(conversation);
        }
    }

    /// From now on the owner sends this conversation, or nobody does.
    pub(super) fn leave_relay(&mut self, conversation: &ConversationId) {
        let Some(entry) = self.conversations.get_mut(conversation) else { return };
        if std::mem::take(&mut entry.source) != Source::Owner
            && let Some(relay) = &mut self.relay
        {
            relay.unwatch.push(*conversation);
        }
    }

    /// Asks the owner to send no more of a conversation, once the relay sends all that is missing.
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
        watched.into_iter().for_each(|conversation| self.want_relay(conversation));
    }

    fn end_relay(&mut self) {
        self.relay = None;
        let relayed = self.conversations.iter().filter(|(_, entry)| entry.source == Source::Relay);
        let relayed: Vec<_> = relayed.map(|(conversation, _)| *conversation).collect();
        self.conversations.values_mut().for_each(|entry| entry.source = Source::Owner);
        relayed.iter().for_each(|conversation| self.lagged(conversation));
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
            relay.rids += 1;
            relay.pending.insert(relay.rids, conversation);
            frames.push(ToOwner::watch_from_now(relay.rids, conversation));
        }
        frames
    }

    fn relay_answered(&mut self, rid: u64, result: Result<Answer, Refusal>) {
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
