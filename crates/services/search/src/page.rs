//! Converts an index's ranks to a page of hits. Each message is read from its conversation's owner
//! on behalf of the caller, and must still match the query. Only content returned by an owner is
//! shown.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use conversation::visibility::Viewer;
use futures_util::future::join_all;
use serde::Serialize;
use service::ServiceContext;
use tokio::time::{Instant, timeout};
use wire::change::Recorded;
use wire::client::AttachmentPayload;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::{ConversationId, ErrorCode, UserId};

use crate::document::{FileKind, texts};
use crate::engine::{NUMBER_MAX, Rank, Readable, Request};
use crate::index::{Index, search_unavailable};
use crate::rights::OWNER_TIMEOUT;
use crate::snippet::Snippet;
use crate::zone::Zone;

/// Maximum number of index queries used to fill one page.
const ROUNDS_MAX: usize = 4;
/// Nearby hits are fetched in one read. This many messages always fit into a response.
const SEQS_PER_READ: u64 = 8;

/// Response to `GET /v1/search`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SearchResponse"))]
pub(crate) struct Page {
    hits: Vec<Hit>,
    /// The `cursor` for the next page, or null on the last page.
    next: Option<String>,
    /// False if some hits may be missing.
    pub(crate) complete: bool,
}

/// A message that matches a search.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SearchHit"))]
struct Hit {
    conversation_id: ConversationId,
    #[cfg_attr(feature = "schema", schemars(range(min = 1)))]
    seq: u64,
    sender: UserId,
    /// When the message was sent, in Unix milliseconds.
    ts_ms: u64,
    #[serde(flatten)]
    snippet: Snippet,
    /// The message's files. Absent if it has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    attachments: Vec<AttachmentPayload>,
}

/// Messages by tag and seq.
type Messages = HashMap<(u64, u64), Recorded>;

/// The caller's `joined_seq` by tag, for the conversations whose history visibility has not been
/// looked up yet.
pub(crate) type JoinedSeqs = HashMap<u64, u64>;

impl Page {
    /// Adds the time that the search spends in the index to `busy`.
    pub(crate) async fn find(
        context: &ServiceContext,
        actor: &Actor,
        (zone, index): (&Zone, &Index),
        (mut request, mut joined_seqs): (Request, JoinedSeqs),
        busy: &mut Duration,
    ) -> Result<Self, Refusal> {
        let mut page = Self { hits: Vec::new(), next: None, complete: true };
        let (limit, started) = (request.limit, Instant::now());
        // Fetch one extra hit to find out whether there is a next page.
        request.limit += 1;
        let mut request = Arc::new(request);
        let mut rounds = 0;
        while rounds < ROUNDS_MAX && started.elapsed() < OWNER_TIMEOUT * 2 {
            if request.scope.is_empty() && request.tenant.is_none() {
                return Ok(page);
            }
            let ranks = in_turn(zone, actor, busy, || index.search(Arc::clone(&request))).await?;
            if request.tenant.is_some() {
                add_to_scope(Arc::make_mut(&mut request), &ranks);
            }
            let limits = history_limits(context, actor, &request, &ranks, &mut joined_seqs).await;
            if !limits.is_empty() {
                // The ranks include hidden messages, so repeat the search without them.
                page.complete &= narrow(Arc::make_mut(&mut request), limits);
                continue;
            }
            rounds += 1;
            let is_last = ranks.len() < request.limit;
            let (messages, limits) = read(context, actor, &request, &ranks).await;
            page.complete &= narrow(Arc::make_mut(&mut request), limits);
            let snapshot = Arc::clone(&request);
            let verifying =
                || tokio::task::spawn_blocking(move || verify(&snapshot, &ranks, &messages));
            let verified = in_turn(zone, actor, busy, verifying).await;
            for (rank, hit) in verified.map_err(|_| search_unavailable())? {
                if hit.is_some() && page.hits.len() == limit {
                    return Ok(page.with_cursor(&request));
                }
                page.hits.extend(hit);
                Arc::make_mut(&mut request).after = Some(rank);
            }
            if is_last {
                return Ok(page);
            }
        }
        Ok(page.with_cursor(&request))
    }

    pub(crate) fn conversations(&self) -> impl Iterator<Item = ConversationId> {
        self.hits.iter().map(|hit| hit.conversation_id)
    }

    fn with_cursor(mut self, request: &Request) -> Self {
        self.next = request.after.map(|after| after.cursor(request.order));
        // Without a cursor the page is incomplete: access was denied for every rank so far, so
        // there is no position to continue from.
        self.complete &= self.next.is_some();
        self
    }
}

/// Adds the conversations that a search of a whole tenant has found.
fn add_to_scope(request: &mut Request, ranks: &[Rank]) {
    for rank in ranks {
        if let Some(conversation) = rank.conversation {
            request.scope.entry(rank.tag).or_insert(Readable { conversation, from_seq: 1 });
        }
    }
}

/// Starts CPU-bound work when it is the user's turn, and adds its duration to `busy`.
async fn in_turn<F: Future>(
    zone: &Zone,
    actor: &Actor,
    busy: &mut Duration,
    work: impl FnOnce() -> F,
) -> F::Output {
    let _turn = zone.turns.acquire(actor.tenant.clone(), actor.user.clone()).await;
    let started = Instant::now();
    let output = work().await;
    *busy += started.elapsed();
    output
}

/// Looks up the history visibility of the conversations that have a match from before the caller
/// joined. Returns the first visible seq of those that hide such messages, or the owner's error.
async fn history_limits(
    context: &ServiceContext,
    actor: &Actor,
    request: &Request,
    ranks: &[Rank],
    joined_seqs: &mut JoinedSeqs,
) -> Vec<(u64, Result<u64, ErrorCode>)> {
    let mut lookups = Vec::new();
    for &Rank { tag, seq, .. } in ranks {
        let Some(readable) = request.scope.get(&tag) else { continue };
        if joined_seqs.get(&tag).is_none_or(|joined_seq| seq >= *joined_seq) {
            continue;
        }
        joined_seqs.remove(&tag);
        let answer = context.query(readable.conversation, Some(actor.clone()), Query::Membership);
        lookups.push(async move {
            let first_seq = match timeout(OWNER_TIMEOUT, answer).await {
                Ok(Ok(Answer::Membership { joined_seq, visibility, .. })) => {
                    Ok(visibility.first_seq(joined_seq))
                }
                Ok(Err(refusal)) => Err(refusal.code),
                Ok(Ok(_)) | Err(_) => Err(ErrorCode::HomeUnavailable),
            };
            (tag, first_seq)
        });
    }
    join_all(lookups).await.into_iter().filter(|(_, first_seq)| *first_seq != Ok(1)).collect()
}

/// Applies the results of [`history_limits`] or [`read`]. Returns false if an owner was unavailable.
fn narrow(request: &mut Request, limits: Vec<(u64, Result<u64, ErrorCode>)>) -> bool {
    let mut is_complete = true;
    for (tag, first_seq) in limits {
        match (first_seq, request.scope.get_mut(&tag)) {
            (Ok(first_seq), Some(readable)) => readable.from_seq = first_seq.max(readable.from_seq),
            (Ok(_), None) => {}
            (Err(code), readable) => {
                is_complete &= matches!(code, ErrorCode::NotAMember | ErrorCode::NotFound);
                if let Some(readable) = readable.filter(|_| request.tenant.is_some()) {
                    readable.from_seq = NUMBER_MAX;
                } else {
                    request.scope.remove(&tag);
                }
            }
        }
    }
    is_complete
}

/// Reads the messages for these ranks. Also returns each conversation's first seq that has not
/// expired, or its owner's error.
async fn read(
    context: &ServiceContext,
    actor: &Actor,
    request: &Request,
    ranks: &[Rank],
) -> (Messages, Vec<(u64, Result<u64, ErrorCode>)>) {
    let mut spans = BTreeMap::new();
    for &Rank { tag, seq, .. } in ranks {
        let Some(readable) = request.scope.get(&tag) else { continue };
        let key = (tag, readable.conversation, seq / SEQS_PER_READ);
        let (first, last) = spans.entry(key).or_insert((seq, seq));
        (*first, *last) = (seq.min(*first), seq.max(*last));
    }
    let reads = spans.into_iter().map(|((tag, conversation, _), (first, last))| async move {
        let (after, before) = (Some(first.saturating_sub(1)), Some(last + 1));
        let query = Query::History { after, before, limit: SEQS_PER_READ as u16, notes: false };
        let answer =
            timeout(OWNER_TIMEOUT, context.query(conversation, Some(actor.clone()), query));
        (tag, answer.await.unwrap_or_else(|_| Err(search_unavailable())))
    });
    let (mut found, mut limits) = (Messages::new(), Vec::new());
    for (tag, answer) in join_all(reads).await {
        if let Ok(Answer::History { messages, first_seq, .. }) = answer {
            limits.push((tag, Ok(first_seq)));
            let keyed = |change: Recorded| Some(((tag, change.event.message()?.seq), change));
            found.extend(messages.into_iter().filter_map(keyed));
        } else {
            limits.push((tag, Err(answer.err().map_or(ErrorCode::Internal, |it| it.code))));
        }
    }
    (found, limits)
}

/// Verifies the ranks. Ranks of inaccessible messages are omitted, because even a cursor would
/// reveal that they match.
fn verify(request: &Request, ranks: &[Rank], messages: &Messages) -> Vec<(Rank, Option<Hit>)> {
    let readable = ranks
        .iter()
        .filter(|rank| request.scope.get(&rank.tag).is_some_and(|it| rank.seq >= it.from_seq));
    readable.map(|rank| (*rank, hit(request, *rank, messages))).collect()
}

/// Checks every condition again, because after a fork the seq may refer to a different message.
fn hit(request: &Request, rank: Rank, messages: &Messages) -> Option<Hit> {
    let change = messages.get(&(rank.tag, rank.seq))?;
    let first_seq = request.scope.get(&rank.tag)?.from_seq;
    let viewer = Viewer { first_seq, blocked: &request.blocked, ..Viewer::default() };
    let message = change.event.message().filter(|message| viewer.notices(message))?;
    let is_match = request.sent_ms.contains(&change.ts_ms)
        && request.sender.as_ref().is_none_or(|sender| *sender == message.sender)
        && request.has.is_none_or(|kind| FileKind::all_in(&message.draft).contains(&kind));
    let texts = texts(&message.draft).filter(|_| is_match)?;
    let snippet_of = |text: &str| Some(Snippet::new(text, &request.query.find(text)?));
    // Prefer the body or a single file name, if it matches by itself.
    let single = texts.iter().copied().find_map(snippet_of);
    Some(Hit {
        conversation_id: change.conversation,
        seq: message.seq,
        sender: message.sender.clone(),
        ts_ms: change.ts_ms,
        snippet: single.or_else(|| snippet_of(&texts.join("\n")))?,
        attachments: message
            .draft
            .attachments
            .iter()
            .map(AttachmentPayload::from_attachment)
            .collect(),
    })
}
