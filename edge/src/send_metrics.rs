//! The service level indicators of sent messages: the outcome of each attempt, the time to the
//! acknowledgement, and whether a message became durable within [`DEADLINE`] of its first attempt.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use metrics::{Counter, Histogram};
use parking_lot::{Mutex, RwLock};
use telemetry::sends::{OTHER_TENANTS, SendOutcome, TENANTS_MAX};
use topology::World;
use wire::{MessageId, RegionId, TenantId};

const DEADLINE: Duration = Duration::from_secs(60);
/// Retention time of a failed message, so that its retries are not counted as new messages.
const RETENTION: Duration = Duration::from_secs(600);
/// The number of failed messages that are remembered. Further ones count as late at once.
const FAILED_MAX: usize = 50_000;
/// A client that gives up on a valid request after this time has seen an outage.
const CLIENT_TIMEOUT_MIN: Duration = Duration::from_secs(2);

type Outcomes = [Counter; SendOutcome::LABELS.len()];

pub(crate) struct SendMetrics {
    outcomes: Outcomes,
    /// This edge's region.
    region: RegionId,
    homes: BTreeMap<RegionId, Outcomes>,
    tenants: RwLock<BTreeMap<TenantId, Outcomes>>,
    other_tenants: Outcomes,
    seconds: Histogram,
    deadlines: Mutex<Deadlines>,
}

impl SendMetrics {
    pub(crate) fn new(world: &World, region: RegionId) -> Arc<Self> {
        let sends =
            |outcome: &'static str| metrics::counter!("hearth_sends_total", "outcome" => outcome);
        let homes = world.regions.iter().chain(&world.retired);
        let metrics = Arc::new(Self {
            outcomes: SendOutcome::LABELS.map(sends),
            region,
            homes: homes.map(|home| (home.id, home_outcomes(&home.name))).collect(),
            tenants: RwLock::default(),
            other_tenants: tenant_outcomes(OTHER_TENANTS),
            seconds: metrics::histogram!("hearth_send_seconds"),
            deadlines: Mutex::new(Deadlines {
                met: metrics::counter!("hearth_send_deadline_total", "outcome" => "met"),
                missed: metrics::counter!("hearth_send_deadline_total", "outcome" => "missed"),
                failed: HashMap::new(),
            }),
        });
        metrics.add_tenants(world);
        metrics
    }

    /// Registers the series of new tenants, up to [`TENANTS_MAX`] in the life of the edge.
    pub(crate) fn add_tenants(&self, world: &World) {
        let mut tenants = self.tenants.write();
        for id in world.tenants.iter().map(|tenant| &tenant.id) {
            if tenants.len() < TENANTS_MAX {
                tenants.entry(id.clone()).or_insert_with(|| tenant_outcomes(id.as_str()));
            }
        }
    }

    /// Returns the tenants that have their own series.
    pub(crate) fn tenants(&self) -> Vec<TenantId> {
        self.tenants.read().keys().cloned().collect()
    }

    pub(crate) fn start(self: &Arc<Self>) -> SendAttempt {
        let (message, outcome) = (OnceLock::new(), OnceLock::new());
        let started = Mutex::new(Some(Instant::now()));
        SendAttempt { metrics: self.clone(), started, message, outcome }
    }

    /// Counts the messages whose deadline has passed. Called once a second.
    pub(crate) fn tick(&self) {
        self.deadlines.lock().expire(Instant::now());
    }
}

fn home_outcomes(home: &str) -> Outcomes {
    SendOutcome::LABELS.map(|outcome| {
        metrics::counter!("hearth_home_sends_total", "home" => home.to_owned(), "outcome" => outcome)
    })
}

fn tenant_outcomes(tenant: &str) -> Outcomes {
    SendOutcome::LABELS.map(|outcome| {
        let labels = [("tenant", tenant.to_owned()), ("outcome", outcome.to_owned())];
        metrics::counter!("hearth_tenant_sends_total", &labels)
    })
}

/// One attempt to send a message. Dropping it without an outcome means that the client left.
pub(crate) struct SendAttempt {
    metrics: Arc<SendMetrics>,
    /// `None` while the attempt waits for the tenant's send check.
    started: Mutex<Option<Instant>>,
    /// Unset until the request has been authenticated and parsed.
    message: OnceLock<(TenantId, MessageId, RegionId)>,
    outcome: OnceLock<SendOutcome>,
}

impl SendAttempt {
    pub(crate) fn identify(&self, tenant: &TenantId, id: MessageId, home: RegionId) {
        self.message.get_or_init(|| (tenant.clone(), id, home));
    }

    /// Stops the clock, because the time of a send check does not count against the service level.
    pub(crate) fn stop_clock(&self) {
        *self.started.lock() = None;
    }

    /// Starts the clock again, with `elapsed` already counted.
    pub(crate) fn restart_clock(&self, elapsed: Duration) {
        *self.started.lock() = Instant::now().checked_sub(elapsed);
    }

    /// Records the attempt. Only the first call has an effect.
    pub(crate) fn finish(&self, outcome: SendOutcome) {
        if self.outcome.set(outcome).is_err() {
            return;
        }
        let (metrics, now) = (&*self.metrics, Instant::now());
        let started = self.started.lock().unwrap_or(now);
        metrics.outcomes[outcome as usize].increment(1);
        if matches!(outcome, SendOutcome::Acked | SendOutcome::Duplicate) {
            metrics.seconds.record(now - started);
        }
        let home = self.message.get().and_then(|(_, _, home)| metrics.homes.get(home));
        if let Some(home) = home.or_else(|| metrics.homes.get(&metrics.region)) {
            home[outcome as usize].increment(1);
        }
        let Some((tenant, id, _)) = self.message.get() else { return };
        metrics.deadlines.lock().record(*id, outcome, started, now);
        let tenants = metrics.tenants.read();
        tenants.get(tenant).unwrap_or(&metrics.other_tenants)[outcome as usize].increment(1);
    }
}

impl Drop for SendAttempt {
    fn drop(&mut self) {
        if self.outcome.get().is_none() {
            let has_timed_out = self.message.get().is_some()
                && self.started.get_mut().is_some_and(|at| at.elapsed() >= CLIENT_TIMEOUT_MIN);
            self.finish(if has_timed_out {
                SendOutcome::Unavailable
            } else {
                SendOutcome::Cancelled
            });
        }
    }
}

struct Deadlines {
    met: Counter,
    missed: Counter,
    /// The messages whose attempts have all failed: the time of the first attempt, and whether the
    /// message has been counted as late.
    failed: HashMap<MessageId, (Instant, bool)>,
}

impl Deadlines {
    fn record(&mut self, id: MessageId, outcome: SendOutcome, started: Instant, now: Instant) {
        match outcome {
            SendOutcome::Acked | SendOutcome::Duplicate => {
                // A duplicate without an earlier failure was counted when it was first acknowledged.
                let unknown = (started, outcome == SendOutcome::Duplicate);
                let (first, is_counted) = self.failed.remove(&id).unwrap_or(unknown);
                let counter = if now - first <= DEADLINE { &self.met } else { &self.missed };
                counter.increment(u64::from(!is_counted));
            }
            SendOutcome::Unavailable | SendOutcome::Overloaded | SendOutcome::Internal => {
                if self.failed.len() < FAILED_MAX {
                    self.failed.entry(id).or_insert((started, false));
                } else if !self.failed.contains_key(&id) {
                    self.missed.increment(1);
                }
            }
            SendOutcome::Rejected => {
                self.failed.remove(&id);
            }
            SendOutcome::RateLimited | SendOutcome::Draining | SendOutcome::Cancelled => {}
        }
    }

    fn expire(&mut self, now: Instant) {
        self.failed.retain(|_, (first, is_counted)| {
            if now - *first > DEADLINE && !std::mem::replace(is_counted, true) {
                self.missed.increment(1);
            }
            now - *first < RETENTION
        });
        if self.failed.is_empty() {
            self.failed.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use wire::{ClientMsgId, UserId};

    use super::*;

    #[test]
    fn a_message_counts_once_however_often_it_is_retried() {
        use SendOutcome::{Acked, Duplicate, Rejected, Unavailable};

        let counts = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));
        let [met, missed] = counts.clone().map(Counter::from_arc);
        let mut deadlines = Deadlines { met, missed, failed: HashMap::new() };
        let (world, user) = (World::default_world(), UserId::new("ann").unwrap());
        let conversation = world.user_stream_id(&world.tenants[0].id, &user).unwrap();
        let start = Instant::now();
        for (second, message, outcome, expected) in [
            (0, "prompt", Acked, [1, 0]),
            (0, "prompt", Duplicate, [1, 0]),
            (0, "retried", Unavailable, [1, 0]),
            (0, "late", Unavailable, [1, 0]),
            (0, "invalid", Unavailable, [1, 0]),
            (9, "invalid", Rejected, [1, 0]),
            (59, "retried", Duplicate, [2, 0]),
            (61, "late", Unavailable, [2, 1]),
            (200, "late", Acked, [2, 1]),
        ] {
            let id = MessageId::derive(&conversation, &user, &ClientMsgId::new(message).unwrap());
            let now = start + Duration::from_secs(second);
            deadlines.record(id, outcome, now, now);
            deadlines.expire(now);
            assert_eq!(
                counts.each_ref().map(|it| it.load(Ordering::Relaxed)),
                expected,
                "{message}"
            );
        }
    }

    #[test]
    fn a_send_that_its_client_abandons_is_a_failure_only_after_a_long_wait() {
        let (world, user) = (World::default_world(), UserId::new("ann").unwrap());
        let (metrics, tenant) = (SendMetrics::new(&world, RegionId(1)), &world.tenants[0].id);
        let conversation = world.user_stream_id(tenant, &user).unwrap();
        let id = MessageId::derive(&conversation, &user, &ClientMsgId::new("1").unwrap());
        for (waited, failures) in [(Duration::ZERO, 0), (CLIENT_TIMEOUT_MIN, 1)] {
            let mut attempt = metrics.start();
            *attempt.started.get_mut().as_mut().unwrap() -= waited;
            attempt.identify(tenant, id, conversation.shard.home);
            drop(attempt);
            assert_eq!(metrics.deadlines.lock().failed.len(), failures);
        }
    }

    #[test]
    fn reloads_cannot_create_series_without_bound() {
        let mut world = World::default_world();
        let metrics = SendMetrics::new(&world, RegionId(1));
        for n in 0..2 * TENANTS_MAX {
            world.tenants[0].id = TenantId::new(format!("t{n}")).unwrap();
            metrics.add_tenants(&world);
        }
        assert_eq!(metrics.tenants().len(), TENANTS_MAX);
    }
}
