//! Measures the scheduling delay and applies the resulting shedding level.

use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use limits::overload::{Overload, Work};
use tokio::time::Instant;

use crate::admission::Admission;

pub(crate) struct LoadMonitor {
    overload: Overload,
    delay: metrics::Gauge,
    shed: metrics::Gauge,
}

impl LoadMonitor {
    pub(crate) fn new(admission: &Admission) -> Self {
        let edge = admission.env.node.to_string();
        Self {
            overload: Overload::new(Work::ALL, admission.env.now_ms()),
            delay: metrics::gauge!("hearth_edge_scheduling_delay_seconds", "edge" => edge.clone()),
            shed: metrics::gauge!("hearth_edge_shed_level", "edge" => edge),
        }
    }

    /// Takes one sample. `due` is when the calling task should have run.
    pub(crate) async fn measure(&mut self, admission: &Admission, due: Instant) {
        let lag = due.elapsed().max(run_queue_wait().await);
        let now_ms = admission.env.now_ms();
        self.overload.on_dequeue(lag, now_ms);
        let (shed, delay) = (self.overload.shed(), self.overload.delay());
        admission.shedding.shed.store(shed.len(), Ordering::Relaxed);
        admission.rates.set_shedding(shed.contains(&Work::Messages));
        let is_open = !shed.contains(&Work::Connections);
        admission.handshakes.sample(delay, is_open, Instant::now());
        self.delay.set(delay.as_secs_f64());
        self.shed.set(shed.len() as f64);
        if self.overload.take_report(now_ms) {
            let delay_ms = delay.as_millis();
            if shed.is_empty() {
                tracing::info!(edge = %admission.env.node, delay_ms, "overload ended, no longer shedding load");
            } else {
                tracing::warn!(edge = %admission.env.node, delay_ms, ?shed, "scheduling delay is too high, shedding load");
            }
        }
    }
}

/// Measures how long a task waits behind all ready tasks. A task woken by a timer may skip the
/// queue through tokio's LIFO slot, but a task that wakes itself cannot.
async fn run_queue_wait() -> Duration {
    let mut queued: Option<Instant> = None;
    std::future::poll_fn(|cx| match queued.replace(Instant::now()) {
        Some(since) => Poll::Ready(since.elapsed()),
        None => {
            cx.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await
}
