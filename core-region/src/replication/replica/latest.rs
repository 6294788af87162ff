//! Determines the latest position of a conversation, and whether a user is a member there, from the
//! announced head and this region's rows.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use conversation::completeness::Reader;
use conversation::known_heads::{KnownHead, Tick};
use lru::LruCache;
use parking_lot::Mutex;
use shard_client::Response;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use wire::command::{Actor, Answer, Query};
use wire::stream::{AsOf, ToOwner};
use wire::{ConversationId, ConversationKind, Durability, Epoch, ShardId, TenantId, UserId};

use super::Replica;
use crate::heads::POLL_INTERVAL;
use crate::input::holder;

/// Maximum number of changes that are read to check a membership.
const CHANGES_MAX: usize = 1_024;
/// Maximum number of readers whose last check is cached.
const READERS_MAX: NonZeroUsize = NonZeroUsize::new(65_536).expect("the value is non-zero");
/// Maximum number of unanswered queries to owners. Beyond that, nothing is learned.
const QUERIES_MAX: usize = 64;
/// A read waits for announced rows for at most this many cross-region round trips. Where those are
/// very short, the owner responds sooner than the rows arrive.
const WAIT_ROUND_TRIPS: u32 = 4;

type ReaderKey = (ConversationId, TenantId, UserId);

/// The position at which each reader was last checked, with the run of announcements at that time.
pub(super) struct Readers {
    checked: Arc<Mutex<LruCache<ReaderKey, (Reader, Tick)>>>,
    queries: Arc<Semaphore>,
}

impl Readers {
    pub(super) fn new() -> Self {
        let checked = Arc::new(Mutex::new(LruCache::sparse(READERS_MAX)));
        Self { checked, queries: Arc::new(Semaphore::new(QUERIES_MAX)) }
    }

    /// Returns the reader's last checked position, or the start of the conversation.
    fn get(&self, key: &ReaderKey, head: &KnownHead) -> Reader {
        // Single-region changes can be lost and replaced between two runs.
        let is_durable = key.0.shard.durability == Durability::MultiRegion;
        let checked = self.checked.lock().get(key).copied();
        let checked = checked.filter(|(_, run)| is_durable || *run == head.run);
        checked.map(|(reader, _)| reader).unwrap_or_default()
    }
}

impl Replica {
    /// Returns the position of the last announced change, once this region has it, and the first
    /// message that the actor can see there. Returns `None` if that position is unknown or below
    /// `at_least_ver`, or if the actor may not read there. `shard` is where the edge expects the
    /// conversation.
    pub(super) async fn latest(
        &self,
        actor: &Actor,
        (id, shard): (ConversationId, ShardId),
        at_least_ver: u64,
    ) -> Option<(AsOf, u64)> {
        let is_stream = id.kind == ConversationKind::User;
        if is_stream && id.unique != ConversationId::user_key(&actor.tenant, &actor.user) {
            return None;
        }
        let key = (id, actor.tenant.clone(), actor.user.clone());
        let Some(head) = self.heads.get(&id) else {
            self.ask_owner(actor, key, shard);
            return None;
        };
        let is_region = id.shard.durability == Durability::Region;
        if head.ver < at_least_ver || (is_region && head.shard != id.shard) {
            return None;
        }
        // A user stream has no members or messages, so only the arrival of its head is checked.
        let reader = if is_stream {
            Reader { ver: head.ver.saturating_sub(1), is_member: true, ..Reader::default() }
        } else {
            self.readers.get(&key, &head)
        };
        let count = usize::try_from(head.ver.saturating_sub(reader.ver)).unwrap_or(usize::MAX);
        if count > CHANGES_MAX {
            self.ask_owner(actor, key, shard);
            return None;
        }
        let reader = self.advance(reader, actor, id, &head).await?;
        if !is_stream {
            self.readers.checked.lock().put(key, (reader, head.run));
        }
        let as_of = AsOf { ver: reader.ver, seq: reader.seq, epoch: reader.epoch };
        reader.is_member.then_some((as_of, reader.visibility.first_seq(reader.joined_seq)))
    }

    /// Returns the announced head of the actor's own stream, or 0 while it is unknown. Returns `None`
    /// if the announcements of `shard` are not arriving.
    pub(super) fn announced_ver(
        &self,
        actor: &Actor,
        stream: ConversationId,
        shard: ShardId,
    ) -> Option<u64> {
        let is_own = stream.unique == ConversationId::user_key(&actor.tenant, &actor.user);
        if !is_own || !self.heads.covers(&stream, &shard) {
            return None;
        }
        let Some(head) = self.heads.get(&stream) else {
            self.ask_owner(actor, (stream, actor.tenant.clone(), actor.user.clone()), shard);
            return Some(0);
        };
        Some(head.ver)
    }

    /// Advances a reader to `head`, waiting briefly for the changes to arrive.
    async fn advance(
        &self,
        mut reader: Reader,
        actor: &Actor,
        id: ConversationId,
        head: &KnownHead,
    ) -> Option<Reader> {
        let starts = match id.shard.durability {
            Durability::MultiRegion => None,
            // Starts that predate the current term would accept rows that were lost with a region.
            Durability::Region => {
                let starts = self.followers.starts(&id.shard)?;
                Some(starts.get(head.term).and(Some(starts))?)
            }
        };
        let (began, mut patience) = (Instant::now(), None::<Duration>);
        while reader.ver < head.ver {
            let count = usize::try_from(head.ver - reader.ver).ok()?;
            let entries = {
                let holder = holder(Some(actor));
                let _permit = self.permits.acquire(holder.tenant, holder.user).await;
                self.live.store.change_entries(id, reader.ver, count).await.ok()?
            };
            reader = reader.advance(actor, &entries, starts.as_ref());
            if reader.ver < head.ver {
                let patience = *patience
                    .get_or_insert_with(|| self.heads.longest_round_trip() * WAIT_ROUND_TRIPS);
                if !self.heads.is_arriving(head) || began.elapsed() + POLL_INTERVAL > patience {
                    return None;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Some(reader)
    }

    /// Queries the owner for the head and the actor's membership in the background, so that later
    /// reads can be served here.
    pub(super) fn ask_owner(&self, actor: &Actor, key: ReaderKey, shard: ShardId) {
        let conversation = key.0;
        let origin = conversation.shard;
        let is_plausible = (shard.zone, shard.durability) == (origin.zone, origin.durability);
        if !is_plausible || !self.heads.covers(&conversation, &shard) {
            return;
        }
        let Ok(permit) = self.readers.queries.clone().try_acquire_owned() else { return };
        // Both responses come from the owner's memory.
        let (actor, query) = if conversation.kind == ConversationKind::User {
            (None, Query::View { members_after: None })
        } else {
            (Some(actor.clone()), Query::Membership)
        };
        let (heads, checked) = (self.heads.clone(), self.readers.checked.clone());
        let started = heads.now();
        let respond = Box::new(move |response: Response| {
            drop(permit);
            let learn = |ver| heads.learn((conversation, shard), (ver, None), started);
            let Response::Answered(Ok(answer)) = response else { return };
            if let Answer::View { view, .. } = &answer {
                learn(view.head_ver);
            } else if let Answer::Membership {
                head_seq: seq,
                head_ver: ver,
                joined_seq,
                visibility,
            } = answer
                && let Some(run) = learn(ver)
            {
                // The epoch is not in the response, so the last change is read again. It cannot
                // undo the membership or the seq that it led to.
                let ver = ver.saturating_sub(1);
                let reader = Reader {
                    ver,
                    seq,
                    epoch: Epoch::default(),
                    is_member: true,
                    joined_seq,
                    visibility,
                };
                checked.lock().put(key, (reader, run));
            }
        });
        let frame = move |rid| ToOwner::Query { rid, actor, conversation, query };
        self.pages.shard_client.send_frame(shard, conversation, frame, respond);
    }
}
