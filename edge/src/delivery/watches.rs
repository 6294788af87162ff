//! Maintains the watches of one shard at its owner, across streams and conversation moves.

use std::time::{Duration, Instant};

use conversation::delivery::WatchRequest;
use wire::ConversationId;
use wire::stream::ToOwner;

use super::relayed::Source;
use super::{Entry, Interest};
use crate::mutants;
use crate::route::feed::Watches;

/// Maximum number of users in one watch. The rest follow in further watches.
const USERS_PER_WATCH: usize = 1_000;

impl Watches for Interest {
    type Entry = Entry;

    fn len(&self) -> usize {
        self.conversations.len()
    }

    fn has(&self, conversation: &ConversationId) -> bool {
        self.conversations.contains_key(conversation)
    }

    fn has_frames(&self) -> bool {
        !self.dirty.is_empty() || !self.unwatch.is_empty()
    }

    fn frames(&mut self, limit: usize) -> Vec<ToOwner> {
        let mut frames = Vec::new();
        while frames.len() < limit {
            let Some(conversation) = self.unwatch.pop() else { break };
            frames.push(ToOwner::Unwatch { conversation });
        }
        while frames.len() < limit {
            let Some(conversation) = self.dirty.pop() else { break };
            let Some(entry) = self.conversations.get_mut(&conversation) else { continue };
            // Watches have odd request IDs; commands and queries have even ones.
            let rid = self.next_rid * 2 + 1;
            self.next_rid += 1;
            let WatchRequest { after_ver, after_epoch, users, more } =
                entry.watched.build_request(rid, USERS_PER_WATCH);
            self.pending.insert(rid, conversation);
            if after_ver.is_some() {
                entry.marks.on_replay_requested();
            }
            let relayed = entry.source == Source::Relay;
            frames.push(ToOwner::Watch {
                rid,
                conversation,
                after_ver,
                users,
                after_epoch,
                relayed,
            });
            if more {
                self.dirty.push(conversation);
                break;
            }
            entry.dirty = false;
        }
        frames
    }

    fn begin_stream(&mut self) {
        self.streams += 1;
        self.pending.clear();
        self.unwatch.clear();
        self.relay = None;
        let is_lost = |entry: &Entry| {
            mutants::is_active("subscription-lost") && entry.watched.is_established()
        };
        self.dirty = self
            .conversations
            .iter()
            .filter(|(_, entry)| !is_lost(entry))
            .map(|(id, _)| *id)
            .collect();
        for entry in self.conversations.values_mut() {
            (entry.dirty, entry.retry, entry.source) = (true, false, Source::Owner);
            entry.watched.begin_stream();
        }
    }

    fn postpone(&mut self, rid: u64) {
        let pending = self.pending.remove(&rid);
        if let Some(entry) = pending.and_then(|pending| self.conversations.get_mut(&pending)) {
            entry.watched.retry_later(rid);
            entry.retry = true;
        }
    }

    fn rewatch(&mut self, conversation: &ConversationId) {
        self.leave_relay(conversation);
        if let Some(entry) = self.conversations.get_mut(conversation) {
            entry.watched.record_lagged();
            self.mark_dirty(*conversation);
        }
    }

    fn take(&mut self, conversation: &ConversationId) -> Option<Entry> {
        self.pending.retain(|_, pending| pending != conversation);
        self.dirty.retain(|dirty| dirty != conversation);
        self.leave_relay(conversation);
        self.conversations.remove(conversation)
    }

    fn put(&mut self, conversation: ConversationId, mut entry: Entry) {
        entry.watched.begin_stream();
        (entry.dirty, entry.retry) = (false, false);
        self.unwatch.retain(|unwatched| *unwatched != conversation);
        self.conversations.insert(conversation, entry);
        self.note_if_idle(&conversation);
        if !mutants::is_active("move-not-followed") {
            self.mark_dirty(conversation);
        }
    }

    fn tick(&mut self, now: Instant, linger: Duration) {
        let idle = std::mem::take(&mut self.idle);
        for (conversation, since) in idle {
            match self.conversations.get(&conversation) {
                Some(entry) if entry.watched.is_unused() => {
                    // The events that wait for a removed member still need their retractions.
                    let is_needed =
                        self.encoder.as_ref().is_some_and(|it| it.has_waiting(conversation));
                    if now.duration_since(since) >= linger && !is_needed {
                        self.recently_shown.record(&conversation, entry.marks.shown());
                        self.leave_relay(&conversation);
                        // Only an established watch needs an unwatch. This keeps the queue short
                        // while no stream is open.
                        if self
                            .conversations
                            .remove(&conversation)
                            .is_some_and(|entry| entry.watched.is_established())
                        {
                            self.unwatch.push(conversation);
                        }
                    } else {
                        self.idle.push((conversation, since));
                    }
                }
                Some(_) | None => {}
            }
        }
        self.idle.sort_unstable_by_key(|(conversation, since)| (*conversation, *since));
        self.idle.dedup_by_key(|(conversation, _)| *conversation);
        let retry: Vec<_> =
            self.conversations.iter().filter(|(_, entry)| entry.retry).map(|(c, _)| *c).collect();
        for conversation in retry {
            self.mark_dirty(conversation);
        }
    }

    fn note_shown(&mut self, conversation: &ConversationId, ver: u64) {
        if let Some(entry) = self.conversations.get_mut(conversation) {
            entry.marks.on_shown(ver);
        } else {
            self.recently_shown.record(conversation, ver);
        }
    }
}
