//! Pages of history that are centred on a message or on a point in time.

use conversation::dates;
use futures_util::future::try_join_all;
use tasks::clock::unix_ms;
use wire::ConversationId;
use wire::change::Recorded;
use wire::command::{Actor, Answer, Query};

use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// Number of messages read concurrently in each round of a search by time.
const PROBES: u64 = 7;

/// The centre of a page.
#[derive(Clone, Copy)]
pub(super) enum Centre {
    Seq(u64),
    /// The first message at or after this time, in Unix milliseconds.
    Time(u64),
}

/// Reads the history of one conversation on behalf of a user.
pub(super) struct History<'a> {
    pub(super) shared: &'a Shared,
    pub(super) actor: &'a Actor,
    pub(super) id: ConversationId,
    pub(super) at_least_ver: u64,
}

impl History<'_> {
    /// Returns the page around `centre`. Near either end of the history, the page extends further
    /// in the other direction. `has_more` is true if there are messages on either side.
    pub(super) async fn around(&self, centre: Centre, mut limit: u16) -> Result<Answer, Refused> {
        let seq = match centre {
            Centre::Seq(seq) => seq.max(1),
            Centre::Time(at_ms) => self.first_at(at_ms).await?,
        };
        loop {
            let size = u64::from(limit);
            let before = Some(seq.saturating_add(size.div_ceil(2)).max(size + 1));
            let mut page =
                self.read(Query::History { before, after: None, limit, notes: true }).await?;
            let Answer::History { messages, head_seq, has_more, .. } = &mut page else {
                return Err(internal().into());
            };
            let (first, last) =
                (messages.first().and_then(seq_of), messages.last().and_then(seq_of));
            let is_short = messages.len() < usize::from(limit);
            // The page reaches into the part of the history that is hidden from the user.
            if is_short && (!*has_more || last.is_none()) && last.unwrap_or(0) < *head_seq {
                let after = Some(0);
                return self.read(Query::History { before: None, after, limit, notes: true }).await;
            }
            // A page that is too large loses its oldest messages, which may include the centre.
            if is_short && *has_more && limit > 1 && first.is_some_and(|first| first > seq) {
                limit = u16::try_from(messages.len()).unwrap_or(1);
                continue;
            }
            *has_more |= last.is_some_and(|last| last < *head_seq);
            return Ok(page);
        }
    }

    /// Returns the seq of the first message at or after `at_ms`, or the seq after the head if there
    /// is none. Timestamps rise, so each round narrows the range to an eighth.
    async fn first_at(&self, at_ms: u64) -> Result<u64, Refused> {
        let (head_seq, _) = self.probe(0).await?;
        let (mut earlier, mut found) = (0, head_seq + 1);
        while found - earlier > 1 {
            let step = (found - earlier).div_ceil(PROBES + 1);
            let seqs: Vec<u64> =
                (1..=PROBES).map(|n| earlier + n * step).filter(|seq| *seq < found).collect();
            let probes: Vec<_> = seqs.iter().map(|seq| self.probe(*seq)).collect();
            let probes = try_join_all(probes).await?;
            let mut times: Vec<_> = seqs.into_iter().zip(probes.iter().map(|it| it.1)).collect();
            // A date from a clock that was ahead says nothing about the messages around it.
            let is_usable = |(_, ts_ms): &(u64, Option<u64>)| {
                !ts_ms.is_some_and(|ms| dates::is_future(ms, unix_ms()))
            };
            if times.iter().any(is_usable) {
                times.retain(is_usable);
            }
            for (seq, ts_ms) in times {
                if ts_ms.is_some_and(|ts_ms| ts_ms >= at_ms) {
                    found = seq;
                    break;
                }
                earlier = seq;
            }
        }
        Ok(found)
    }

    /// Returns the head, and the time of message `seq` if the user can read it.
    async fn probe(&self, seq: u64) -> Result<(u64, Option<u64>), Refused> {
        let query = Query::message_at_or_before(seq);
        let Answer::History { messages, head_seq, .. } = self.read(query).await? else {
            return Err(internal().into());
        };
        Ok((head_seq, messages.first().map(|message| message.ts_ms)))
    }

    async fn read(&self, query: Query) -> Result<Answer, Refused> {
        let Self { shared, actor, id, at_least_ver } = *self;
        Ok(shared.dispatcher.read(id, actor.clone(), query, at_least_ver).await?)
    }
}

fn seq_of(change: &Recorded) -> Option<u64> {
    change.event.message().map(|message| message.seq)
}
