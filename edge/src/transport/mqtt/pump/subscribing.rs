//! SUBSCRIBE and UNSUBSCRIBE. A persistent session stores the change before it is acknowledged.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use mqtt_protocol_core::mqtt::result_code::{SubackReasonCode, UnsubackReasonCode};
use telemetry::requests::{MQTT, Outcome};

use super::Pump;
use crate::admission::pacing::{Paced, RequestWeight};
use crate::admission::rates::{RETRY_MIN, RequestKind};
use crate::client::Session;
use crate::delivery::receipts::read_head;
use crate::shared::Shared;
use crate::transport::mqtt::topics::{Options, Topic};

const CONCURRENT_CHECKS: usize = 8;

type Checked = Result<(Topic, Options), SubackReasonCode>;

/// A change of subscriptions in progress.
pub(super) enum Change {
    Checking {
        id: u16,
        checks: BoxFuture<'static, Vec<Checked>>,
    },
    /// The acknowledgement waits for a checkpoint.
    Saving(Vec<u8>),
}

impl Pump {
    pub(super) fn subscribe(&mut self, id: u16, filters: Vec<(String, Options)>) {
        let checks = check_all(self.shared.clone(), self.session.clone(), filters).boxed();
        self.change = Some(Box::new(Change::Checking { id, checks }));
    }

    pub(super) fn unsubscribe(&mut self, id: u16, filters: &[String]) {
        let subscriptions = &mut self.state.deliveries.subscriptions;
        let mut remove =
            |filter: &str| Topic::parse_filter(filter).is_ok_and(|it| subscriptions.remove(it));
        let reason = |filter: &String| match remove(filter) {
            true => UnsubackReasonCode::Success,
            false => UnsubackReasonCode::NoSubscriptionExisted,
        };
        let reasons: Vec<_> = filters.iter().map(reason).collect();
        if reasons.contains(&UnsubackReasonCode::Success) {
            self.request_checkpoint(true);
        }
        self.count_wasted(filters.len().div_ceil(16));
        self.change = Some(Box::new(Change::Saving(self.decoder.version().unsuback(id, reasons))));
    }

    /// Advances the change of subscriptions, and returns whether it did.
    pub(super) fn poll_change(&mut self, cx: &mut Context<'_>, is_saved: bool) -> bool {
        match self.change.as_deref_mut() {
            Some(Change::Checking { id, checks }) => {
                let Poll::Ready(checked) = checks.poll_unpin(cx) else { return false };
                let (id, subscriptions) = (*id, &mut self.state.deliveries.subscriptions);
                let insert = |checked: Checked| match checked {
                    Ok((topic, options)) => subscriptions.insert(topic, options),
                    Err(reason) => reason,
                };
                let reasons = checked.into_iter().map(insert).collect();
                self.request_checkpoint(true);
                let suback = self.decoder.version().suback(id, reasons);
                self.change = Some(Box::new(Change::Saving(suback)));
            }
            Some(Change::Saving(acknowledgement)) if is_saved => {
                self.out.append(acknowledgement);
                self.change = None;
                // The client was not read in the meantime.
                self.session.mark_alive(self.shared.env.now_ms());
            }
            Some(Change::Saving(_)) | None => return false,
        }
        true
    }
}

/// Checks the filters of a SUBSCRIBE, which counts as one request against the user's rate limit.
async fn check_all(
    shared: Arc<Shared>,
    session: Arc<Session>,
    filters: Vec<(String, Options)>,
) -> Vec<Checked> {
    let timer = MQTT.start("subscribe");
    session.begin_request();
    while let Err(refusal) = shared.admission.rates.acquire(&session.actor, RequestKind::Request) {
        tokio::time::sleep(refusal.retry_after_ms.map_or(RETRY_MIN, Duration::from_millis)).await;
    }
    shared.admission.pace(&session.actor, Paced::Requests, RequestWeight::MQTT_SESSION.0).await;
    let checks = stream::iter(filters).map(|filter| check(&shared, &session, filter));
    let checked: Vec<_> = checks.buffered(CONCURRENT_CHECKS).collect().await;
    session.end_requests(1);
    timer.finish(if checked.iter().all(Result::is_ok) { Outcome::Ok } else { Outcome::Rejected });
    checked
}

async fn check(
    shared: &Shared,
    session: &Session,
    (filter, options): (String, Options),
) -> Checked {
    shared.admission.pace(&session.actor, Paced::Members, 1).await;
    let topic = Topic::parse_filter(&filter)?;
    let Topic::Conversation(id) = topic else { return Ok((topic, options)) };
    let mut is_member = shared.env.check_conversation(&session.actor.tenant, &id);
    if is_member.is_ok() && !session.is_attached(&id) {
        is_member = read_head(&shared.route, &session.actor, id).await.map(drop);
    }
    match is_member {
        Ok(()) => Ok((topic, options)),
        Err(refusal) if refusal.code.is_retryable() => Err(SubackReasonCode::UnspecifiedError),
        Err(_) => Err(SubackReasonCode::NotAuthorized),
    }
}
