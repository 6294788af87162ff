//! Reads what a session may see in the nearest region that holds it, and not at its home: every
//! region of a zone has the rows of its conversations.
//!
//! The owner alone says who is a member. So a replica is asked only for users whose sessions get the
//! conversation now, and only for what these have seen of it: a page never shows less than that, and
//! nothing that came after it. Whatever a replica cannot answer, the home is asked.

use std::time::Duration;

use wire::command::{Actor, Answer, InboxLine, Query, Refusal};
use wire::stream::ToReplica;
use wire::{ConversationId, Durability};

use super::dispatcher::Dispatcher;
use crate::route::replicas::shown_ver;
use crate::route::unavailable;

/// A replica that takes longer is not waited for.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A home that answers with an old state is asked so often. An idle owner reads its fence every second.
const STALE_TRIES: usize = 12;

const STALE_PAUSE: Duration = Duration::from_millis(250);

impl Dispatcher {
    /// A question of a user that any region with the rows can answer, and its answer, no older than
    /// `at_least_ver` and than what the user's sessions here have seen.
    pub(crate) async fn read(
        &self,
        conversation: ConversationId,
        actor: Actor,
        query: Query,
        at_least_ver: u64,
    ) -> Result<Answer, Refusal> {
        if let Some(answer) = self.read_replica(conversation, &actor, &query, at_least_ver).await {
            count("replica");
            return Ok(answer);
        }
        count("home");
        self.read_at_home(conversation, actor, query).await
    }

    /// An owner that was replaced answers reads until it sees its fence. Its answer is known by a
    /// `ver` below what this edge has shown. With `region` durability that may also be a true loss.
    async fn read_at_home(
        &self,
        conversation: ConversationId,
        actor: Actor,
        query: Query,
    ) -> Result<Answer, Refusal> {
        let known = match conversation.shard.durability {
            Durability::MultiRegion => {
                self.route.interest(&conversation, |it| it.shown(&conversation))
            }
            Durability::Region => 0,
        };
        for _ in 0..STALE_TRIES {
            let answer = self.route.query(conversation, Some(actor.clone()), query.clone()).await?;
            if shown_ver(&answer).is_none_or(|ver| ver >= known) {
                return Ok(answer);
            }
            tokio::time::sleep(STALE_PAUSE).await;
        }
        Err(unavailable())
    }

    /// As [`Route::read`], a page of the user's inbox. It shows heads of other shards, which must be
    /// as new as what the user's sessions here have seen.
    pub(crate) async fn read_inbox(
        &self,
        own: ConversationId,
        actor: Actor,
        query: Query,
    ) -> Result<Answer, Refusal> {
        if let Some(Answer::Recent { lines, next }) =
            self.read_replica(own, &actor, &query, 0).await
        {
            let is_new = |line: &InboxLine| {
                let id = &line.conversation;
                let seen = self.route.interest(id, |interest| interest.seen_by(id, &actor));
                seen.is_some_and(|seen| line.head_seq >= seen.seq)
            };
            if lines.iter().all(is_new) {
                count("replica");
                return Ok(Answer::Recent { lines, next });
            }
        }
        count("home");
        self.route.query(own, Some(actor), query).await
    }

    /// None: the home is to be asked.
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
        tokio::time::timeout(ANSWER_TIMEOUT, self.route.query_replica(&replica, read)).await.ok()?
    }
}

fn count(from: &'static str) {
    metrics::counter!("hearth_edge_reads_total", "from" => from).increment(1);
}
