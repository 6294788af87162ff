//! Lookups and scans over the [parts](Part) of a table or a directory. The caller sends the requests.

use std::collections::VecDeque;

use futures_util::future::try_join_all;
use wire::change::Stored;
use wire::command::{Answer, Query, Refusal};
use wire::directory::Match;
use wire::{ConversationId, ErrorCode, Part};

/// Maximum number of parts that one scan reads concurrently.
const CONCURRENT_READS_MAX: usize = 8;

/// Reads every part. `read` also returns whether the part has split.
///
/// The results are not a snapshot. A key that is deleted and written again during the scan may be
/// in two of them, and the later one is then current.
///
/// # Errors
/// Returns the first error of `read`.
pub async fn scan<T, E, F>(read: impl Fn(Part) -> F) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<(T, bool), E>>,
{
    let mut unread = VecDeque::from([Part::ROOT]);
    let mut results = Vec::new();
    while !unread.is_empty() {
        let parts: Vec<Part> = unread.drain(..unread.len().min(CONCURRENT_READS_MAX)).collect();
        let reads: Vec<F> = parts.iter().map(|part| read(*part)).collect();
        for ((result, is_split), part) in try_join_all(reads).await?.into_iter().zip(parts) {
            results.push(result);
            if is_split {
                unread.extend(part.children());
            }
        }
    }
    Ok(results)
}

/// Returns the matches of all parts of a directory. `query` must send a [`Query::People`].
///
/// # Errors
/// Returns the first error of `query`.
pub async fn search<F>(
    root: ConversationId,
    query: impl Fn(ConversationId) -> F,
) -> Result<Vec<Match>, Refusal>
where
    F: Future<Output = Result<Answer, Refusal>>,
{
    let read = |part| {
        let answer = query(root.with_part(part));
        async move {
            let Answer::People { matches, is_split } = answer.await? else {
                return Err(unexpected());
            };
            Ok((matches, is_split))
        }
    };
    Ok(scan(read).await?.concat())
}

/// Looks up a key of a table. Also returns the part that has it or would receive it.
///
/// # Errors
/// Returns the first error of `query`.
pub async fn find<F>(
    mut id: ConversationId,
    key: &str,
    query: impl Fn(ConversationId, Query) -> F,
) -> Result<(Option<Stored>, ConversationId), Refusal>
where
    F: Future<Output = Result<Answer, Refusal>>,
{
    loop {
        let answer =
            query(id, Query::Entries { prefix: key.into(), after: None, limit: 1 }).await?;
        let Answer::Entries { mut entries, is_split, .. } = answer else {
            return Err(unexpected());
        };
        let entry = entries.pop().filter(|stored| stored.key == key);
        if entry.is_some() || !is_split {
            return Ok((entry, id));
        }
        id = id.child(key);
    }
}

/// Sends a write to a part and follows its redirects. Returns the part that has accepted it.
///
/// # Errors
/// Returns the first error of `send`.
pub async fn write<F>(
    mut id: ConversationId,
    send: impl Fn(ConversationId) -> F,
) -> Result<ConversationId, Refusal>
where
    F: Future<Output = Result<Answer, Refusal>>,
{
    while let Answer::Split(child) = send(id).await? {
        id = child;
    }
    Ok(id)
}

fn unexpected() -> Refusal {
    Refusal::new(ErrorCode::Internal, "unexpected response from the owner of a table")
}
