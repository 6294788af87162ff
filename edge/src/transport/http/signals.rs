//! Recovers the events that have no `ver` for a client that was between two requests: receipts,
//! profiles and the user's own settings.
//!
//! Each of these events carries a complete value, so only the latest one matters. The cursor has a
//! time up to which the client has all of them, and digests of the later ones that it has too.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tasks::clock::unix_ms;
use wire::ConversationId;

use crate::client::Session;
use crate::outbox::encoded::Encoded;
use crate::shared::Shared;
use crate::transport::reader::{Next, OpenSession, Reader};

const KINDS: [&str; 5] =
    ["receipt", "thread.updated", "user.updated", "user.blocked", "conversation.settings"];
/// The lag of the time in a cursor, which allows for events in transit and for clock skew.
const MARGIN_MS: u64 = 5_000;
/// Maximum number of digests in a cursor. The event of a displaced one may be repeated.
const SEEN_MAX: usize = 96;
/// Limits on the recovery of receipts. Those of the remaining conversations are omitted.
const CONVERSATIONS_MAX: usize = 512;
const RECEIPTS_MAX: usize = 4_096;
const RECEIPTS_TIMEOUT: Duration = Duration::from_secs(4);
const QUERIES_MAX: usize = 16;

/// The signals that a client has received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SignalCursor {
    since_ms: u64,
    /// The digests of the subject and of the latest value of recent events, oldest first.
    seen: Vec<([u8; 4], [u8; 4])>,
    /// When the last of those events was sent.
    seen_ms: u64,
}

/// Reads a session, and adds the missed signals once it has caught up.
pub(super) struct Signals {
    pub(super) cursor: SignalCursor,
    recovery: Option<BoxFuture<'static, Vec<Encoded>>>,
    recovered: VecDeque<Encoded>,
    /// The subjects of the live events during the recovery. Their recovered values may be older.
    overtaken: Vec<[u8; 4]>,
}

impl Signals {
    /// `has_parked` means that a parked session has collected all signals except the profiles.
    pub(super) fn begin(reader: &mut Reader, from: Option<SignalCursor>, has_parked: bool) -> Self {
        let own_settings = std::mem::take(&mut reader.own_settings);
        let OpenSession { shared, session, .. } = &reader.open;
        let recovery = from.as_ref().map(|&SignalCursor { since_ms, .. }| {
            let own =
                own_settings.into_iter().filter(|it| !has_parked && it.change.ts_ms > since_ms);
            let encode =
                |change| shared.dispatcher.encoder.encode(change).frame_for(&session.actor);
            let own: Vec<Encoded> = own.filter_map(encode).collect();
            let (shared, session) = (shared.clone(), session.clone());
            let recovery = async move {
                let ids = if has_parked {
                    Vec::new()
                } else {
                    with_receipts(&shared, &session, since_ms)
                };
                let profiles = shared.presences.profiles_since(&session, since_ms);
                let receipts = read_receipts(&shared, &session, ids, since_ms);
                let (profiles, receipts) = join(profiles, receipts).await;
                [own, profiles, receipts].concat()
            };
            recovery.boxed()
        });
        let cursor =
            from.unwrap_or(SignalCursor { since_ms: unix_ms(), ..SignalCursor::default() });
        Self { cursor, recovery, recovered: VecDeque::new(), overtaken: Vec::new() }
    }

    /// Returns whether missed signals have yet to be returned.
    pub(super) fn is_recovering(&self) -> bool {
        self.recovery.is_some() || self.has_recovered()
    }

    /// Returns whether a missed signal is ready.
    pub(super) fn has_recovered(&self) -> bool {
        !self.recovered.is_empty()
    }

    /// Returns the next item, or `None` when the session has ended.
    pub(super) fn poll_next(
        &mut self,
        reader: &mut Reader,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Next>> {
        loop {
            // A session receives no live signals while it catches up.
            if !reader.is_behind
                && let Some(recovery) = &mut self.recovery
                && let Poll::Ready(frames) = recovery.poll_unpin(cx)
            {
                (self.recovery, self.recovered) = (None, frames.into());
            }
            if let Some(frame) = self.recovered.pop_front() {
                match reader.process_frame(&frame).filter(|next| self.admit(next)) {
                    Some(next) => return Poll::Ready(Some(next)),
                    None => continue,
                }
            }
            if self.recovery.is_none() {
                self.overtaken.clear();
            }
            match reader.poll_next(cx) {
                Poll::Ready(Some(next)) if !self.admit(&next) => {}
                Poll::Ready(next) => return Poll::Ready(next),
                Poll::Pending => {
                    if self.recovery.is_none() {
                        self.cursor.advance(unix_ms());
                    }
                    return Poll::Pending;
                }
            }
        }
    }

    /// Records an item in the cursor. Returns false for a signal that the client does not need.
    pub(super) fn admit(&mut self, next: &Next) -> bool {
        let Next::Event { kind, json } = next else { return true };
        if !KINDS.contains(&kind.as_str()) {
            return true;
        }
        let Ok(event) = serde_json::from_str::<Value>(json) else { return true };
        let payload = &event["payload"];
        let is_thread = kind.as_str() == "thread.updated";
        let root = &payload[if is_thread { "seq" } else { "thread" }];
        let subject = digest(&format!(
            "{kind}{root}{}{}{}",
            event["conversation_id"], payload["user_id"], payload["kind"]
        ));
        if self.recovery.is_none() && self.overtaken.contains(&subject) {
            return false;
        }
        if self.recovery.is_some() && self.overtaken.len() < RECEIPTS_MAX {
            self.overtaken.push(subject);
        }
        // Successive replies cause events with equal payloads.
        let value = if is_thread { &event["id"] } else { payload };
        self.cursor.insert(subject, digest(&value.to_string()), unix_ms())
    }
}

impl SignalCursor {
    /// Returns whether the value is new to the client.
    fn insert(&mut self, subject: [u8; 4], value: [u8; 4], now_ms: u64) -> bool {
        if self.seen.contains(&(subject, value)) {
            return false;
        }
        self.seen.retain(|(other, _)| *other != subject);
        self.seen.push((subject, value));
        self.seen.drain(..self.seen.len().saturating_sub(SEEN_MAX));
        self.seen_ms = now_ms;
        true
    }

    /// Records that the client has every signal that has reached its session.
    fn advance(&mut self, now_ms: u64) {
        self.since_ms = self.since_ms.max(now_ms.saturating_sub(MARGIN_MS));
        if self.seen_ms.saturating_add(MARGIN_MS) < self.since_ms {
            self.seen.clear();
        }
    }
}

fn digest(text: &str) -> [u8; 4] {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    *digest.as_ref().first_chunk().expect("a SHA-256 digest has 32 bytes")
}

/// Returns the conversations that may have had a receipt, most recent first.
fn with_receipts(shared: &Shared, session: &Session, since_ms: u64) -> Vec<ConversationId> {
    let recent = |id: ConversationId| {
        let last_ms = shared.route.interest(&id, |interest| interest.last_receipt_ms(&id))?;
        (last_ms >= since_ms).then_some((last_ms, id))
    };
    let mut found: Vec<_> = session.attached().into_iter().filter_map(recent).collect();
    found.sort_unstable();
    found.into_iter().rev().take(CONVERSATIONS_MAX).map(|(_, id)| id).collect()
}

async fn read_receipts(
    shared: &Arc<Shared>,
    session: &Arc<Session>,
    conversations: Vec<ConversationId>,
    since_ms: u64,
) -> Vec<Encoded> {
    let deadline = tokio::time::Instant::now() + RECEIPTS_TIMEOUT;
    let mut reads = Vec::new();
    for id in conversations {
        let (dispatcher, session) = (shared.dispatcher.clone(), session.clone());
        reads.push(async move { dispatcher.receipts_since(&session, id, since_ms).await });
    }
    let mut reads = stream::iter(reads).buffer_unordered(QUERIES_MAX);
    let mut frames = Vec::new();
    while frames.len() < RECEIPTS_MAX
        && let Ok(Some(receipts)) = tokio::time::timeout_at(deadline, reads.next()).await
    {
        frames.extend(receipts);
    }
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeat_of_the_latest_value_is_dropped() {
        let mut cursor = SignalCursor::default();
        let are_new = [1, 1, 2, 1].map(|value| cursor.insert([0; 4], [value; 4], 0));
        assert_eq!(are_new, [true, false, true, true]);
        (1..=255).for_each(|subject| assert!(cursor.insert([subject; 4], [0; 4], 0)));
        cursor.advance(MARGIN_MS);
        assert_eq!(cursor.seen.len(), SEEN_MAX);
        cursor.advance(3 * MARGIN_MS);
        assert!(cursor.seen.is_empty());
    }
}
