//! Shows stored receipts to a user. They may be older than a member's current privacy setting, so
//! that is read from the member's stream.

use std::time::Duration;

use futures_util::future::join_all;
use wire::ConversationId;
use wire::client::event::{ReceiptKind, ReceiptPayload};
use wire::command::{Actor, Answer, Query};
use wire::receipt::MemberReceipts;

use super::dispatcher::Dispatcher;
use crate::client::Session;
use crate::client::receipts::shares_read_receipts;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;

/// Timeout for reading the settings of one member.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);

impl Dispatcher {
    /// Returns a `receipt` event for each position that may have advanced since a time. Like live
    /// receipts, they are omitted while the home is overloaded or unavailable.
    pub(crate) async fn receipts_since(
        &self,
        session: &Session,
        id: ConversationId,
        since_ms: u64,
    ) -> Vec<Encoded> {
        let query = Query::Receipts { seq: None, since_ms: Some(since_ms) };
        let answer = self.route.query(id, Some(session.actor.clone()), query).await;
        let Ok(Answer::Receipts { mut members, .. }) = answer else {
            metrics::counter!("hearth_signals_shed_total").increment(1);
            return Vec::new();
        };
        members.retain(|member| member.delivered_seq > 0);
        self.hide_reads(&session.actor, &mut members, shares_read_receipts(session)).await;
        let mut frames = Vec::new();
        for member in members {
            let event = |kind, seq| {
                let payload =
                    ReceiptPayload { user_id: member.user_id.to_string(), kind, seq, thread: None };
                frame::notice("receipt", Some(id.to_string()), payload)
            };
            let read_seq = member.read_seq.unwrap_or(0);
            if read_seq > 0 {
                frames.push(event(ReceiptKind::Read, read_seq));
            }
            if member.delivered_seq > read_seq {
                frames.push(event(ReceiptKind::Delivered, member.delivered_seq));
            }
        }
        frames
    }

    /// Removes the read positions that `viewer` may not see, and returns whether there were any.
    pub(crate) async fn hide_reads(
        &self,
        viewer: &Actor,
        members: &mut [MemberReceipts],
        sees_others: bool,
    ) -> bool {
        let mut checks = Vec::new();
        for member in members {
            if member.user_id == viewer.user || member.read_seq.is_none() {
                continue;
            }
            let user = member.user_id.clone();
            let owner = Actor { tenant: viewer.tenant.clone(), user, device: None };
            checks.push(async move {
                let is_shown = sees_others && self.shows_reads(owner).await;
                member.read_seq = member.read_seq.filter(|_| is_shown);
                is_shown
            });
        }
        join_all(checks).await.contains(&false)
    }

    /// Returns a user's setting, or false if it is unavailable.
    async fn shows_reads(&self, owner: Actor) -> bool {
        let Some(stream) = self.route.env.world.user_stream_id(&owner.tenant, &owner.user) else {
            return false;
        };
        let query = Query::Person { user: owner.user.clone() };
        let answer =
            tokio::time::timeout(SETTINGS_TIMEOUT, self.route.query(stream, Some(owner), query));
        let Ok(Ok(Answer::Person(person))) = answer.await else { return false };
        person.private.is_some_and(|private| private.settings.read_receipts)
    }
}
