//! What the owner of a shard leaves undone while requests wait long for their turn. The rule is
//! [`limits::overload`].
//!
//! Typing is dropped. Receipts are committed, and nobody is told of them. Pages and searches that
//! users ask for are refused; what edges need to bring messages is read. Messages are refused only
//! when the [backlog](super::backlog) is full: a log that stands still for seconds, as in a takeover,
//! is no overload.

use limits::overload::{Overload, Work};
use tokio::time::Instant;
use wire::command::{Query, Refusal};
use wire::{ErrorCode, ShardId};

use crate::input::{Ask, Input};

const ORDER: &[Work] = &[Work::Typing, Work::Receipts, Work::Reads];
/// Whoever is refused may come again after so long.
const RETRY_MS: u64 = 1_000;

/// See the module.
pub(super) struct Shedding {
    shard: ShardId,
    begun: Instant,
    overload: Overload,
    /// How many kinds were shed when others were told last.
    told: usize,
    figure: metrics::Gauge,
}

impl Shedding {
    pub(super) fn new(shard: ShardId) -> Self {
        let figure = metrics::gauge!("hearth_shard_shed_kinds", "shard" => shard.to_string());
        let (begun, overload) = (Instant::now(), Overload::new(ORDER, 0));
        Self { shard, begun, overload, told: 0, figure }
    }

    fn ms_of(&self, now: Instant) -> u64 {
        u64::try_from((now - self.begun).as_millis()).unwrap_or(u64::MAX)
    }

    /// A request has its turn.
    pub(super) fn served(&mut self, input: &Input) {
        let now = Instant::now();
        self.overload.waited(now - input.arrived, self.ms_of(now));
    }

    /// No request waits.
    pub(super) fn idle(&mut self) {
        self.overload.idle(self.ms_of(Instant::now()));
        self.report();
    }

    /// What is shed now, if that has changed.
    pub(super) fn take_change(&mut self) -> Option<&'static [Work]> {
        let shed = self.overload.shed();
        if self.told == shed.len() {
            return None;
        }
        self.told = shed.len();
        self.figure.set(shed.len() as f64);
        self.report();
        Some(shed)
    }

    fn report(&mut self) {
        if !self.overload.take_report(self.ms_of(Instant::now())) {
            return;
        }
        let shed = self.overload.shed();
        let (shard, delay_ms) = (self.shard, self.overload.delay().as_millis());
        if shed.is_empty() {
            tracing::info!(%shard, delay_ms, "requests do not wait any more, nothing is shed");
        } else {
            tracing::warn!(%shard, delay_ms, ?shed, "requests wait too long, shedding some of them");
        }
    }

    pub(super) fn sheds(&self, work: Work) -> bool {
        self.overload.shed().contains(&work)
    }

    /// Answers a request that is shed. Returns any other.
    pub(super) fn pass(&self, input: Input) -> Option<Input> {
        if !(is_read(&input.ask) && self.sheds(Work::Reads)) {
            return Some(input);
        }
        if let Some(rid) = input.ask.rid() {
            metrics::counter!("hearth_requests_shed_total").increment(1);
            let why = "requests wait too long in this conversation's shard; wait";
            let refusal = Refusal::new(ErrorCode::Overloaded, why);
            input.from.reply(rid, Err(Refusal { retry_after_ms: Some(RETRY_MS), ..refusal }));
        }
        None
    }
}

impl Drop for Shedding {
    fn drop(&mut self) {
        self.figure.set(0.0);
    }
}

/// Whether a user wants to look at something. Without their name, and without notes, an edge brings
/// a session what it has missed.
fn is_read(ask: &Ask) -> bool {
    let Ask::Query { actor: Some(_), query, .. } = ask else { return false };
    match query {
        Query::History { notes, .. } => *notes,
        Query::Changes { .. }
        | Query::Recent { .. }
        | Query::Receipts { .. }
        | Query::Thread { .. }
        | Query::People { .. } => true,
        // Of the conversation in memory, and needed to begin a session.
        Query::View { .. }
        | Query::Inbox { .. }
        | Query::ConversationCount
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
    use crate::outbox::{Out, Outbox};

    const SHARD: ShardId =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    const CONVERSATION: ConversationId =
        ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [1; 16] };

    fn ann() -> Actor {
        let (tenant, user) = (TenantId::new("demo").unwrap(), UserId::new("ann").unwrap());
        Actor { tenant, user, device: None }
    }

    #[tokio::test(start_paused = true)]
    async fn while_requests_wait_long_users_get_no_pages_and_all_else_is_served() {
        let stream = Arc::new(Outbox::new("r1/edge/1".parse().unwrap(), 99, 99));
        let arrives = |ask| Input::new(stream.clone(), ask, 20);
        let changes = |actor| {
            let query = Query::Changes { after_ver: 0, limit: 9 };
            arrives(Ask::Query { rid: 7, actor, conversation: CONVERSATION, query })
        };
        let draft = Draft::text(ClientMsgId::new("m").unwrap(), "tea?");
        let command = UserCommand::Send(draft).into();
        let send = Ask::Command { rid: 8, actor: ann(), conversation: CONVERSATION, command };
        let mut shedding = Shedding::new(SHARD);
        for _ in ORDER {
            let late = changes(None);
            tokio::time::advance(Duration::from_secs(1)).await;
            shedding.served(&late);
        }
        assert_eq!(shedding.take_change(), Some(ORDER));
        assert!(shedding.pass(changes(Some(ann()))).is_none());
        let mut answers = VecDeque::new();
        stream.take(&mut answers).await;
        let [Out::Reply { rid: 7, outcome: Err(refusal), .. }] = answers.make_contiguous() else {
            panic!("{answers:?}");
        };
        assert_eq!(refusal.code, ErrorCode::Overloaded);
        assert!(refusal.retry_after_ms.is_some());
        assert!(shedding.pass(changes(None)).is_some(), "a session catches up");
        assert!(shedding.pass(arrives(send)).is_some());
        tokio::time::advance(Duration::from_secs(10)).await;
        shedding.idle();
        assert!(shedding.pass(changes(Some(ann()))).is_some());
    }
}
