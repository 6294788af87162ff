//! Tracks the latest `ver` of conversations from the announcements of their shard owners.
//!
//! An owner announces each frame when it starts to append it, so the announcement precedes the
//! acknowledgement. A head is known only while the announcements of its shard have arrived without
//! interruption, and from the same term, since the head was recorded.

use std::collections::{BTreeMap, HashMap};

use wire::change::{Event, Recorded};
use wire::stream::AnnouncedHead;
use wire::{ConversationId, ConversationKind, Epoch, NodeId, ShardId};

/// Number of heads in each of the two generations of the table.
const GENERATION_MAX: usize = 65_536;

/// Returns the heads to announce for the changes of a frame.
#[must_use]
pub fn heads_to_announce(changes: &[Recorded]) -> Vec<AnnouncedHead> {
    let mut heads = BTreeMap::new();
    for change in changes {
        let (conversation, ver) = (change.conversation, change.ver);
        if matches!(conversation.kind, ConversationKind::People | ConversationKind::Registry) {
            continue;
        }
        let new = AnnouncedHead {
            conversation,
            ver,
            preview_ver: None,
            has_moved_out: false,
            last_message_ms: None,
        };
        let head = heads.entry(conversation).or_insert(new);
        head.ver = ver;
        head.has_moved_out = matches!(change.event, Event::MovedOut(_));
        if matches!(change.event, Event::Message(_)) {
            head.last_message_ms = Some(change.ts_ms);
        }
        if crate::projection::replaces_preview(&change.event) {
            head.preview_ver = Some(ver);
        } else if ver == 1 {
            head.preview_ver = Some(0);
        }
    }
    heads.into_values().collect()
}

/// A point in the history of a [`KnownHeads`] table. Later points compare greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tick(u64);

/// An uninterrupted run of announcements for one term of a shard.
#[derive(Clone, Debug)]
struct Run {
    source: NodeId,
    term: Epoch,
    began: Tick,
    /// Since when every change of the shard is either projected or announced in this run.
    settled: Option<Tick>,
}

/// The latest change of a conversation. It may not be committed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownHead {
    pub ver: u64,
    /// The `ver` of the last send, edit or deletion, if known. It is 0 if there was none.
    pub preview_ver: Option<u64>,
    /// When the change was announced, on the caller's clock. `None` if it was read from the store.
    pub announced_ms: Option<u64>,
    pub shard: ShardId,
    /// The shard's current term.
    pub term: Epoch,
    /// Identifies the run of announcements. Within a run, a `ver` always denotes the same change.
    pub run: Tick,
    has_moved_out: bool,
    /// The time of the last message, if known. It is 0 if there is none.
    last_message_ms: Option<u64>,
    /// False if only that time is known.
    has_ver: bool,
}

/// The heads that were announced or read recently. The oldest are forgotten first.
#[derive(Debug, Default)]
pub struct KnownHeads {
    now: Tick,
    runs: HashMap<ShardId, Run>,
    /// The newest term ever announced for each shard.
    newest_terms: HashMap<ShardId, Epoch>,
    recent: HashMap<ConversationId, KnownHead>,
    older: HashMap<ConversationId, KnownHead>,
}

impl KnownHeads {
    /// Returns the present point, to be passed to [`KnownHeads::learn`] after a read.
    #[must_use]
    pub fn now(&self) -> Tick {
        self.now
    }

    /// Returns the number of entries in memory, including outdated ones.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.recent.len() + self.older.len()
    }

    /// Returns the head of a conversation, if it is known.
    #[must_use]
    pub fn get(&self, id: &ConversationId) -> Option<KnownHead> {
        self.current(id).filter(|head| head.has_ver && !head.has_moved_out)
    }

    /// Returns the time of a conversation's last message if it is known, and the shard whose
    /// announcements keep it current.
    #[must_use]
    pub fn last_message_ms(&self, id: &ConversationId) -> Option<(u64, ShardId)> {
        let head = self.current(id).filter(|head| !head.has_moved_out)?;
        Some((head.last_message_ms?, head.shard))
    }

    /// Returns the node whose announcements cover a shard.
    #[must_use]
    pub fn source(&self, shard: &ShardId) -> Option<&NodeId> {
        self.runs.get(shard).map(|run| &run.source)
    }

    /// Records the announcement of a frame.
    pub fn on_frame(
        &mut self,
        source: &NodeId,
        (shard, term): (ShardId, Epoch),
        heads: &[AnnouncedHead],
        now_ms: u64,
    ) {
        let Some(run) = self.run(source, shard, term).map(|run| run.began) else { return };
        for announced in heads {
            let head = KnownHead {
                ver: announced.ver,
                preview_ver: announced.preview_ver,
                announced_ms: Some(now_ms),
                shard,
                term,
                run,
                has_moved_out: announced.has_moved_out,
                last_message_ms: announced.last_message_ms,
                has_ver: true,
            };
            self.merge(announced.conversation, head);
        }
    }

    /// Records that `source` serves exactly these terms, and that their unannounced changes are
    /// projected. An empty list also stands for a lost connection.
    pub fn on_terms(&mut self, source: &NodeId, terms: &[(ShardId, Epoch)]) {
        let listed: HashMap<ShardId, Epoch> = terms.iter().copied().collect();
        self.runs
            .retain(|shard, run| run.source != *source || listed.get(shard) == Some(&run.term));
        self.now.0 += 1;
        let now = self.now;
        for &(shard, term) in terms {
            if let Some(run) = self.run(source, shard, term) {
                run.settled.get_or_insert(now);
            }
        }
    }

    /// Records a head that an authoritative read returned. The read must have started after
    /// `started`. The head is ignored if a later change could have gone unannounced.
    pub fn learn(
        &mut self,
        (id, shard): (ConversationId, ShardId),
        (ver, preview_ver): (u64, Option<u64>),
        started: Tick,
    ) -> Option<Tick> {
        let head = KnownHead { ver, preview_ver, has_ver: true, ..self.blank(shard, started)? };
        self.merge(id, head);
        Some(head.run)
    }

    /// Like [`KnownHeads::learn`], but records only the time of the last message.
    pub fn learn_time(&mut self, id: ConversationId, shard: ShardId, ts_ms: u64, started: Tick) {
        if let Some(blank) = self.blank(shard, started) {
            self.merge(id, KnownHead { last_message_ms: Some(ts_ms), ..blank });
        }
    }

    /// Returns an empty head in the shard's run, if that had settled when a read `started`.
    fn blank(&self, shard: ShardId, started: Tick) -> Option<KnownHead> {
        let run =
            self.runs.get(&shard).filter(|run| run.settled.is_some_and(|at| at <= started))?;
        Some(KnownHead {
            ver: 0,
            preview_ver: None,
            announced_ms: None,
            shard,
            term: run.term,
            run: run.began,
            has_moved_out: false,
            last_message_ms: None,
            has_ver: false,
        })
    }

    fn current(&self, id: &ConversationId) -> Option<KnownHead> {
        let head = self.recent.get(id).or_else(|| self.older.get(id))?;
        (self.runs.get(&head.shard)?.began == head.run).then_some(*head)
    }

    /// Returns the run of this term, beginning one if necessary, or `None` if the term was
    /// replaced.
    fn run(&mut self, source: &NodeId, shard: ShardId, term: Epoch) -> Option<&mut Run> {
        let newest = self.newest_terms.entry(shard).or_insert(term);
        if term < *newest {
            return None;
        }
        *newest = term;
        if self.runs.get(&shard).is_none_or(|run| run.term != term) {
            self.now.0 += 1;
            let run = Run { source: source.clone(), term, began: self.now, settled: None };
            self.runs.insert(shard, run);
        }
        self.runs.get_mut(&shard)
    }

    fn merge(&mut self, id: ConversationId, new: KnownHead) {
        let merged = self.current(&id).map_or(new, |old| {
            let later = if new.ver > old.ver || !old.has_ver { new } else { old };
            // Another shard's run may have missed a send just before the move.
            let preview_ver = if new.run == old.run {
                new.preview_ver.max(old.preview_ver)
            } else {
                later.preview_ver
            };
            let last_message_ms = if new.run == old.run && !old.has_moved_out {
                let highest_ms = new.last_message_ms.max(old.last_message_ms);
                highest_ms.map(|ms| crate::dates::after(ms, later.last_message_ms.unwrap_or(ms)))
            } else {
                later.last_message_ms
            };
            KnownHead { preview_ver, last_message_ms, ..later }
        });
        if self.recent.len() >= GENERATION_MAX && !self.recent.contains_key(&id) {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(id, merged);
    }
}

#[cfg(test)]
mod tests {
    use wire::{Durability, RegionId, ZoneId};

    use super::*;

    fn shard(n: u16) -> ShardId {
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n }
    }

    fn id() -> ConversationId {
        ConversationId { kind: ConversationKind::Group, shard: shard(0), unique: [1; 16] }
    }

    fn core(region: u16) -> NodeId {
        format!("r{region}/core/1").parse().unwrap()
    }

    fn announce(heads: &mut KnownHeads, from: u16, (n, term): (u16, u64), ver: u64, moves: bool) {
        let head = AnnouncedHead {
            conversation: id(),
            ver,
            preview_ver: None,
            has_moved_out: moves,
            last_message_ms: None,
        };
        heads.on_frame(&core(from), (shard(n), Epoch(term)), &[head], 0);
    }

    fn ver(heads: &KnownHeads) -> Option<u64> {
        heads.get(&id()).map(|head| head.ver)
    }

    #[test]
    fn a_head_is_forgotten_when_announcements_may_have_been_missed() {
        let mut heads = KnownHeads::default();
        announce(&mut heads, 1, (0, 1), 5, false);
        assert_eq!(ver(&heads), Some(5));
        heads.on_terms(&core(1), &[]);
        heads.on_terms(&core(1), &[(shard(0), Epoch(1))]);
        assert_eq!(ver(&heads), None, "the connection was lost");
        announce(&mut heads, 1, (0, 1), 9, false);
        heads.on_terms(&core(2), &[(shard(0), Epoch(2))]);
        assert_eq!(ver(&heads), None, "another term has started");
        announce(&mut heads, 2, (0, 2), 8, false);
        announce(&mut heads, 1, (0, 1), 10, false);
        assert_eq!(ver(&heads), Some(8), "the replaced owner is ignored");
    }

    #[test]
    fn a_read_counts_only_if_it_started_after_the_shard_settled() {
        let mut heads = KnownHeads::default();
        let early = heads.now();
        heads.on_terms(&core(1), &[(shard(0), Epoch(1))]);
        assert_eq!(heads.learn((id(), shard(0)), (3, None), early), None);
        let started = heads.now();
        heads.learn((id(), shard(0)), (3, None), started).unwrap();
        announce(&mut heads, 1, (0, 1), 4, false);
        heads.learn((id(), shard(0)), (3, Some(2)), started).unwrap();
        assert_eq!(heads.get(&id()).map(|it| (it.ver, it.preview_ver)), Some((4, Some(2))));
    }

    #[test]
    fn the_time_of_the_last_message_is_known_only_while_none_can_be_missed() {
        let time = |heads: &KnownHeads| heads.last_message_ms(&id()).map(|(ts_ms, _)| ts_ms);
        let mut heads = KnownHeads::default();
        heads.on_terms(&core(1), &[(shard(0), Epoch(1))]);
        heads.learn_time(id(), shard(0), 70, Tick::default());
        assert_eq!(time(&heads), None, "the read started too early");
        heads.learn_time(id(), shard(0), 70, heads.now());
        assert_eq!((time(&heads), ver(&heads)), (Some(70), None));
        announce(&mut heads, 1, (0, 1), 4, false);
        heads.learn_time(id(), shard(0), 60, heads.now());
        assert_eq!((time(&heads), ver(&heads)), (Some(70), Some(4)));
        announce(&mut heads, 1, (0, 1), 5, true);
        announce(&mut heads, 1, (0, 1), 9, false);
        assert_eq!(time(&heads), None, "it has been in another shard");
        heads.learn_time(id(), shard(0), 80, heads.now());
        heads.on_terms(&core(2), &[(shard(0), Epoch(2))]);
        assert_eq!(time(&heads), None, "another term has started");
    }

    #[test]
    fn a_moving_conversation_is_unknown_until_it_arrives() {
        let mut heads = KnownHeads::default();
        announce(&mut heads, 1, (0, 1), 5, true);
        assert_eq!(ver(&heads), None);
        announce(&mut heads, 2, (1, 1), 6, false);
        announce(&mut heads, 1, (0, 1), 5, true);
        assert_eq!(ver(&heads), Some(6));
    }
}
