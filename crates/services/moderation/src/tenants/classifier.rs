//! Requests a message's score from a tenant's HTTP classifier. It fails open: a classifier failure
//! removes no message.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use parking_lot::Mutex;
use serde::Deserialize;
use service::pools::{FairSemaphore, queue};
use service::{ServiceContext, UrlSource};
use tasks::Backoff;
use tokio::time::{Instant, timeout};
use wire::{TenantId, UserId};

use crate::rules::Classifier;

const REQUESTS_MAX: usize = 64;
const TRIES: usize = 3;
/// Timeout for one message, including the wait for a permit and all retries. Short enough that the
/// check does not become overdue.
const TIMEOUT: Duration = Duration::from_secs(10);
/// After this many consecutive messages without a score, no requests are sent to the classifier for
/// [`PAUSE`].
const FAILURES_MAX: u32 = 16;
const PAUSE: Duration = Duration::from_secs(60);

pub(crate) struct ClassifierClient {
    /// Serves senders in turn, so that one sender's flood does not make others' messages time out.
    requests: FairSemaphore<(), UserId>,
    failures: Mutex<Failures>,
}

#[derive(Default)]
struct Failures {
    consecutive: u32,
    last: Option<Instant>,
}

#[derive(Deserialize)]
struct Score {
    score: f64,
}

impl ClassifierClient {
    pub(super) fn new() -> Self {
        Self {
            requests: queue::fair_semaphore("moderation_classifier", REQUESTS_MAX),
            failures: Mutex::default(),
        }
    }

    /// Returns the message's score, or `None` if the classifier did not provide one.
    pub(crate) async fn score(
        &self,
        context: &ServiceContext,
        (tenant, sender): (&TenantId, &UserId),
        classifier: &Classifier,
        body: Bytes,
    ) -> Option<f64> {
        if !self.failures.lock().admit(Instant::now()) {
            return None;
        }
        let tries = async {
            let _permit = self.requests.acquire((), sender.clone()).await;
            let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(1));
            for _ in 0..TRIES {
                if let Some(score) = request_score(context, tenant, classifier, body.clone()).await
                {
                    return Some(score);
                }
                backoff.pause().await;
            }
            None
        };
        let score = timeout(TIMEOUT, Box::pin(tries)).await.ok().flatten();
        if self.failures.lock().record(score.is_some(), Instant::now()) == FAILURES_MAX {
            tracing::warn!(%tenant, "the classifier is failing, messages are not being classified");
        }
        score
    }
}

impl Failures {
    /// Returns whether a request may be sent. After each pause, one message probes the classifier.
    fn admit(&mut self, now: Instant) -> bool {
        if self.consecutive < FAILURES_MAX {
            return true;
        }
        let is_due = self.last.is_none_or(|last| now >= last + PAUSE);
        if is_due {
            self.last = Some(now);
        }
        is_due
    }

    /// Records an outcome and returns the number of consecutive failures.
    fn record(&mut self, has_score: bool, now: Instant) -> u32 {
        self.consecutive = if has_score { 0 } else { self.consecutive.saturating_add(1) };
        self.last = Some(now);
        self.consecutive
    }
}

async fn request_score(
    context: &ServiceContext,
    tenant: &TenantId,
    classifier: &Classifier,
    body: Bytes,
) -> Option<f64> {
    let mut request = Request::post(&classifier.uri).header(CONTENT_TYPE, "application/json");
    if let Some(authorization) = &classifier.authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    let (zone, request) = (context.world.tenancy(tenant)?.zone, request.body(body).ok()?);
    let response = context.egress.send(zone, UrlSource::User, request).await.ok()?;
    let Score { score } = serde_json::from_slice(response.body()).ok()?;
    response.status().is_success().then_some(score)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_classifier_gets_one_probe_after_each_pause() {
        let (mut failures, now) = (Failures::default(), Instant::now());
        for _ in 0..FAILURES_MAX {
            assert!(failures.admit(now));
            failures.record(false, now);
        }
        let later = now + PAUSE;
        assert_eq!([now, later, later].map(|at| failures.admit(at)), [false, true, false]);
        failures.record(true, later);
        assert!(failures.admit(later));
    }
}
