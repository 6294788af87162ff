//! Serves reads from the nearest replica where possible. Every region of a zone stores the zone's
//! conversations.
//!
//! A read tries three sources in turn:
//! 1. The replica, as of the last change that the owner has announced to it. The replica checks
//!    the membership, so this needs no session.
//! 2. The replica, as of the last change that the user's live sessions at this edge have received.
//!    This works while the home is unreachable.
//! 3. The home.

use std::time::Duration;

use wire::command::{Actor, Answer, InboxCursor, InboxItem, Positions, Query, Refusal};
use wire::stream::ToReplica;
use wire::{ConversationId, Durability, ErrorCode, NodeId};

use super::dispatcher::Dispatcher;
use crate::route::feed::Watches as _;
use crate::route::replicas::shown_ver;
use crate::route::unavailable;

/// Timeout for a replica read, after which the home is queried.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of attempts when the home returns stale data. An idle owner reads its fence once
/// a second.
const STALE_TRIES: usize = 12;

const STALE_PAUSE: Duration = Duration::from_millis(250);

/// The first pause before an inbox that lacks the user's own change is read again. It then doubles.
const OWN_WRITE_PAUSE: Duration = Duration::from_millis(20);

impl Dispatcher {
    /// Runs a user's query at a replica or at the home. The response is at least as new as
    /// `at_least_ver` and as what the user's sessions at this edge have received.
    pub(crate) async fn read(
        &self,
        conversation: ConversationId,
        actor: Actor,
        query: Query,
        at_least_ver: u64,
    ) -> Result<Answer, Refusal> {
        let mut local = self.read_latest(conversation, &actor, &query, at_least_ver).await;
        if local.is_none() {
            local = self.read_as_seen(conversation, &actor, &query, at_least_ver).await;
        }
        if let Some(answer) = local {
            count_read("replica");
            return Ok(answer);
        }
        count_read("home");
        let answer = self.read_at_home(conversation, actor.clone(), query.clone()).await?;
        let may_be_in_flight = conversation.shard.durability == Durability::MultiRegion
            && matches!(answer, Answer::History { head_ver, .. } if head_ver < at_least_ver);
        if may_be_in_flight && self.has_reached(conversation, actor.clone(), at_least_ver).await? {
            return self.read_at_home(conversation, actor, query).await;
        }
        Ok(answer)
    }

    /// Distinguishes a `ver` that is lost from one that another edge has acknowledged early (V7). An
    /// owner whose commits have stalled serves stale pages, but rejects a query for changes.
    async fn has_reached(
        &self,
        conversation: ConversationId,
        actor: Actor,
        ver: u64,
    ) -> Result<bool, Refusal> {
        let query = Query::Changes { after_ver: ver, limit: 1 };
        match self.route.query(conversation, Some(actor), query).await {
            Err(refusal)
                if matches!(refusal.code, ErrorCode::HomeUnavailable | ErrorCode::Overloaded) =>
            {
                Err(refusal)
            }
            result => Ok(result.is_ok_and(|answer| shown_ver(&answer) >= Some(ver))),
        }
    }

    /// Reads from the home, and retries stale responses. A deposed owner serves reads until it sees
    /// its fence, which shows as a `ver` below one that this edge has already shown. With `region`
    /// durability a lower `ver` may be real data loss, so it is accepted.
    async fn read_at_home(
        &self,
        conversation: ConversationId,
        actor: Actor,
        query: Query,
    ) -> Result<Answer, Refusal> {
        let min_ver = match conversation.shard.durability {
            Durability::MultiRegion => {
                self.route.interest(&conversation, |it| it.highest_shown_ver(&conversation))
            }
            Durability::Region => 0,
        };
        for _ in 0..STALE_TRIES {
            let answer = self.route.query(conversation, Some(actor.clone()), query.clone()).await?;
            if shown_ver(&answer).is_none_or(|ver| ver >= min_ver) {
                return Ok(answer);
            }
            tokio::time::sleep(STALE_PAUSE).await;
        }
        Err(unavailable())
    }

    /// Reads a page of the inbox in order of activity, including the user's [own
    /// writes](super::own_writes).
    pub(crate) async fn read_recent(
        &self,
        user_stream: ConversationId,
        actor: &Actor,
        after: Option<InboxCursor>,
        limit: u16,
    ) -> Result<Answer, Refusal> {
        let (expected, mut pause) = (self.own_writes.of(actor), OWN_WRITE_PAUSE);
        loop {
            let query = Query::Recent { after, limit, read: expected.receipts().collect() };
            let answer = self.read_inbox(user_stream, actor.clone(), query).await?;
            let Answer::Recent { lines, next } = &answer else { return Ok(answer) };
            if expected.is_met_by(lines, after.is_none(), next.is_none()) {
                return Ok(answer);
            }
            tokio::time::sleep(pause).await;
            pause = RESPONSE_TIMEOUT.min(pause * 2);
        }
    }

    /// Like [`Self::read`], for a page of the user's inbox. The page contains the heads of other
    /// shards, which must be at least as new as what the user's sessions have received.
    async fn read_inbox(
        &self,
        user_stream: ConversationId,
        actor: Actor,
        query: Query,
    ) -> Result<Answer, Refusal> {
        let is_current = |answer: &Answer, if_unseen: bool| {
            let is_current = |item: &InboxItem| {
                let id = &item.conversation;
                let seen = self.route.interest(id, |interest| interest.seen_by(id, &actor));
                seen.map_or(if_unseen, |seen| item.head_seq >= seen.seq)
                    && !self.route.interest(id, |interest| interest.is_preview_outdated(item))
            };
            matches!(answer, Answer::Recent { lines, .. } if lines.iter().all(is_current))
        };
        let mut local = self.read_latest(user_stream, &actor, &query, 0).await;
        local = local.filter(|answer| is_current(answer, true));
        if local.is_none() {
            // Here the replica does not check the lines, so each must match a live session.
            local = self.read_as_seen(user_stream, &actor, &query, 0).await;
            local = local.filter(|answer| is_current(answer, false));
        }
        if let Some(answer) = local {
            count_read("replica");
            return Ok(answer);
        }
        count_read("home");
        self.route.query(user_stream, Some(actor), query).await
    }

    /// Reads the latest state that the replica knows of. Returns `None` if it cannot serve that.
    pub(crate) async fn read_latest(
        &self,
        conversation: ConversationId,
        reader: &Actor,
        query: &Query,
        at_least_ver: u64,
    ) -> Option<Answer> {
        let replica = self.route.replica_of(&conversation)?;
        let shown = self.route.interest(&conversation, |it| it.highest_shown_ver(&conversation));
        let read = ToReplica::ReadLatest {
            rid: 1,
            reader: reader.clone(),
            conversation,
            shard: self.route.homes.shard_of(&conversation),
            query: query.clone(),
            at_least_ver: at_least_ver.max(shown),
        };
        let answer = self.query_replica(&replica, read).await?;
        if let Some(ver) = shown_ver(&answer) {
            self.route.interest(&conversation, |it| it.note_shown(&conversation, ver));
        }
        Some(answer)
    }

    /// Reads the state that the user's sessions have seen. Returns `None` if there are no live
    /// sessions, or if the replica cannot serve that.
    async fn read_as_seen(
        &self,
        conversation: ConversationId,
        reader: &Actor,
        query: &Query,
        at_least_ver: u64,
    ) -> Option<Answer> {
        let as_of = self.route.interest(&conversation, |it| {
            it.seen_by(&conversation, reader)
                .filter(|_| !it.may_hide_history(&conversation, reader))
        })?;
        let replica = self.route.replica_of(&conversation)?;
        // An owner in the replica's region is reachable, and may have something newer.
        if at_least_ver > as_of.ver || self.route.is_served_in(&conversation, replica.region) {
            return None;
        }
        let (reader, query) = (reader.clone(), query.clone());
        self.query_replica(&replica, ToReplica::Read { rid: 1, reader, conversation, query, as_of })
            .await
    }

    /// Reads the positions from which a new session can start, if a replica has them.
    pub(crate) async fn read_positions(
        &self,
        user_stream: ConversationId,
        reader: &Actor,
        left_after_ms: u64,
    ) -> Option<Box<Positions>> {
        let replica = self.route.replica_of(&user_stream)?;
        let read = ToReplica::Positions { rid: 1, reader: reader.clone(), left_after_ms };
        let Answer::Positions(positions) = self.query_replica(&replica, read).await? else {
            return None;
        };
        for position in &positions.conversations {
            if let Some(home) = position.home {
                self.route.learn_home(position.conversation, home);
            }
        }
        Some(positions)
    }

    async fn query_replica(&self, replica: &NodeId, read: ToReplica) -> Option<Answer> {
        tokio::time::timeout(RESPONSE_TIMEOUT, self.route.query_replica(replica, read))
            .await
            .ok()?
    }
}

fn count_read(from: &'static str) {
    metrics::counter!("hearth_edge_reads_total", "source" => from).increment(1);
}
