//! Serves reads from the nearest replica where possible. Every region of a zone stores the zone's
//! conversations.
//!
//! Only the owner knows the current members, so a replica is used only for users with a live
//! session in the conversation. It is read as of the last change that those sessions have received,
//! so a page is neither older nor newer than the live feed. All other reads go to the home.

use std::time::Duration;

use wire::command::{Actor, Answer, InboxItem, Query, Refusal};
use wire::stream::ToReplica;
use wire::{ConversationId, Durability};

use super::dispatcher::Dispatcher;
use crate::route::replicas::shown_ver;
use crate::route::unavailable;

/// Timeout for a replica read, after which the home is queried.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of attempts when the home returns stale data. An idle owner reads its fence once
/// a second.
const STALE_TRIES: usize = 12;

const STALE_PAUSE: Duration = Duration::from_millis(250);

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
        if let Some(answer) = self.read_replica(conversation, &actor, &query, at_least_ver).await {
            count_read("replica");
            return Ok(answer);
        }
        count_read("home");
        self.read_at_home(conversation, actor, query).await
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

    /// Like [`Self::read`], for a page of the user's inbox. The page contains the heads of other
    /// shards, which must be at least as new as what the user's sessions have received.
    pub(crate) async fn read_inbox(
        &self,
        user_stream: ConversationId,
        actor: Actor,
        query: Query,
    ) -> Result<Answer, Refusal> {
        if let Some(Answer::Recent { lines, next }) =
            self.read_replica(user_stream, &actor, &query, 0).await
        {
            let is_current = |item: &InboxItem| {
                let id = &item.conversation;
                let seen = self.route.interest(id, |interest| interest.seen_by(id, &actor));
                seen.is_some_and(|seen| item.head_seq >= seen.seq)
            };
            if lines.iter().all(is_current) {
                count_read("replica");
                return Ok(Answer::Recent { lines, next });
            }
        }
        count_read("home");
        self.route.query(user_stream, Some(actor), query).await
    }

    /// Returns `None` if the home must be queried instead.
    async fn read_replica(
        &self,
        conversation: ConversationId,
        reader: &Actor,
        query: &Query,
        at_least_ver: u64,
    ) -> Option<Answer> {
        let as_of = self.route.interest(&conversation, |it| it.seen_by(&conversation, reader))?;
        let replica = self.route.replica_of(&conversation).filter(|_| at_least_ver <= as_of.ver)?;
        let (reader, query) = (reader.clone(), query.clone());
        let read = ToReplica::Read { rid: 1, reader, conversation, query, as_of };
        tokio::time::timeout(RESPONSE_TIMEOUT, self.route.query_replica(&replica, read))
            .await
            .ok()?
    }
}

fn count_read(from: &'static str) {
    metrics::counter!("hearth_edge_reads_total", "from" => from).increment(1);
}
