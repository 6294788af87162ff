//! Load shedding in the owner of a shard while the queueing delay is high. The rules are in
//! [`limits::overload`].
//!
//! Typing signals are dropped. Receipts are committed but not announced. Pages and searches
//! requested by users are rejected, while the reads that edges need to deliver messages are still
//! served. Messages are rejected only when the [backlog](super::backlog) is full, because a log
//! that stalls for a few seconds, as in a takeover, is not an overload.

use limits::overload::{Overload, Work};
use tokio::time::Instant;
use wire::command::{Answer, Command, Query, Refusal, UserCommand};
use wire::{ErrorCode, ShardId};

use crate::input::{Input, OwnerRequest};

const SHED_ORDER: &[Work] = &[Work::Typing, Work::Receipts, Work::Reads];
/// Retry delay suggested with a rejection.
const RETRY_MS: u64 = 1_000;

/// The load shedding state of one shard.
pub(super) struct Shedding {
    shard: ShardId,
    started_at: Instant,
    overload: Overload,
    /// The number of kinds of work that were being shed at the last reported change.
    reported: usize,
    gauge: metrics::Gauge,
}

impl Shedding {
    pub(super) fn new(shard: ShardId) -> Self {
        let gauge = metrics::gauge!("hearth_shard_shed_level", "shard" => shard.to_string());
        let (started_at, overload) = (Instant::now(), Overload::new(SHED_ORDER, 0));
        Self { shard, started_at, overload, reported: 0, gauge }
    }

    fn elapsed_ms(&self, now: Instant) -> u64 {
        u64::try_from((now - self.started_at).as_millis()).unwrap_or(u64::MAX)
    }

    /// Records the queueing delay of a request that is about to be served.
    pub(super) fn record_delay(&mut self, input: &Input) {
        let now = Instant::now();
        self.overload.on_dequeue(now - input.arrived, self.elapsed_ms(now));
    }

    /// Records that no request is queued.
    pub(super) fn idle(&mut self) {
        self.overload.on_idle(self.elapsed_ms(Instant::now()));
        self.report();
    }

    /// Returns the kinds of work being shed, if they changed since the last call.
    pub(super) fn take_change(&mut self) -> Option<&'static [Work]> {
        let shed = self.overload.shed();
        if self.reported == shed.len() {
            return None;
        }
        self.reported = shed.len();
        self.gauge.set(shed.len() as f64);
        self.report();
        Some(shed)
    }

    fn report(&mut self) {
        if !self.overload.take_report(self.elapsed_ms(Instant::now())) {
            return;
        }
        let shed = self.overload.shed();
        let (shard, delay_ms) = (self.shard, self.overload.delay().as_millis());
        if shed.is_empty() {
            tracing::info!(%shard, delay_ms, "queueing delay is back to normal, stopped shedding load");
        } else {
            tracing::warn!(%shard, delay_ms, ?shed, "queueing delay is too high, shedding load");
        }
    }

    pub(super) fn sheds(&self, work: Work) -> bool {
        self.overload.shed().contains(&work)
    }

    /// Rejects the request if it is being shed, and otherwise returns it.
    pub(super) fn admit(&self, input: Input) -> Option<Input> {
        if let OwnerRequest::Command { rid, command, .. } = &input.request
            && matches!(command, Command::User(UserCommand::Stream { .. }))
            && self.sheds(Work::Typing)
        {
            metrics::counter!("hearth_signals_shed_total").increment(1);
            input.from.reply(*rid, Ok(Answer::Noted));
            return None;
        }
        if !(is_read(&input.request) && self.sheds(Work::Reads)) {
            return Some(input);
        }
        if let Some(rid) = input.request.rid() {
            metrics::counter!("hearth_requests_shed_total").increment(1);
            let message = "this conversation's shard is overloaded; try again later";
            let refusal = Refusal::new(ErrorCode::Overloaded, message);
            input.from.reply(rid, Err(Refusal { retry_after_ms: Some(RETRY_MS), ..refusal }));
        }
        None
    }
}

impl Drop for Shedding {
    fn drop(&mut self) {
        self.gauge.set(0.0);
    }
}

/// Returns whether this is a read that a user initiated. A query without an actor, or for history
/// without annotations, is an edge backfilling a session.
fn is_read(request: &OwnerRequest) -> bool {
    let OwnerRequest::Query { actor: Some(_), query, .. } = request else { return false };
    match query {
        Query::History { notes, .. } => *notes,
        Query::Changes { .. }
        | Query::ChangesOf { .. }
        | Query::Recent { .. }
        | Query::Receipts { .. }
        | Query::Thread { .. }
        | Query::Restrictions { .. }
        | Query::Invites
        | Query::Reactors { .. }
        | Query::Threads { .. }
        | Query::FollowedThreads { .. }
        | Query::Mentions { .. }
        | Query::Badges
        | Query::Listing { .. }
        | Query::People { .. } => true,
        // These precede a write.
        Query::InvitePreview { .. }
        | Query::May(_)
        | Query::Successors { .. }
        | Query::CountMembers { .. }
        | Query::Arrival { .. }
        | Query::Details { .. }
        | Query::MayAdd { .. }
        | Query::MlsGroup
        | Query::Handshake { .. }
        | Query::DeviceKeys { .. } => false,
        // These are served from memory and are needed to start a session.
        Query::View { .. }
        | Query::Inbox { .. }
        | Query::ConversationCount
        | Query::Leaves { .. }
        | Query::ThreadStates { .. }
        | Query::InboxEntry { .. }
        | Query::Membership
        | Query::Person { .. }
        | Query::Entries { .. }
        | Query::Unknown(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;
    use std::time::Duration;

    use wire::command::{Actor, Draft, UserCommand};
    use wire::{
        ClientMsgId, ConversationId, ConversationKind, Durability, RegionId, TenantId, UserId,
        ZoneId,
    };

    use super::*;
    use crate::outbox::{Outbox, Outgoing};

    const SHARD: ShardId =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    const CONVERSATION: ConversationId =
        ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [1; 16] };

    fn ann() -> Actor {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new("ann").unwrap());
        Actor { tenant, user, device: None }
    }

    #[tokio::test(start_paused = true)]
    async fn under_overload_user_pages_are_rejected_and_other_requests_are_served() {
        let stream = Arc::new(Outbox::new("r1/edge/1".parse().unwrap(), 99, 99));
        let input = |request| Input::new(stream.clone(), request, 20);
        let changes = |actor| {
            let query = Query::Changes { after_ver: 0, limit: 9 };
            input(OwnerRequest::Query { rid: 7, actor, conversation: CONVERSATION, query })
        };
        let draft = Draft::text(ClientMsgId::new("m").unwrap(), "tea?");
        let command = UserCommand::Send(draft).into();
        let send = OwnerRequest::Command {
            rid: 8,
            actor: ann(),
            conversation: CONVERSATION,
            command,
            trace: None,
        };
        let mut shedding = Shedding::new(SHARD);
        for _ in SHED_ORDER {
            let late = changes(None);
            tokio::time::advance(Duration::from_secs(1)).await;
            shedding.record_delay(&late);
        }
        assert_eq!(shedding.take_change(), Some(SHED_ORDER));
        assert!(shedding.admit(changes(Some(ann()))).is_none());
        let mut replies = VecDeque::new();
        stream.take(&mut replies).await;
        let [Outgoing::Reply { rid: 7, outcome: Err(refusal), .. }] = replies.make_contiguous()
        else {
            panic!("{replies:?}");
        };
        assert_eq!(refusal.code, ErrorCode::Overloaded);
        assert!(refusal.retry_after_ms.is_some());
        assert!(shedding.admit(changes(None)).is_some(), "backfill is still served");
        assert!(shedding.admit(input(send)).is_some());
        tokio::time::advance(Duration::from_secs(10)).await;
        shedding.idle();
        assert!(shedding.admit(changes(Some(ann()))).is_some());
    }
}
