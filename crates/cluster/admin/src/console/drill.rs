//! Drills: a bounded run of verified demo traffic, and a report of what happened during it.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use tasks::clock::unix_ms;
use tokio_util::sync::CancellationToken;

use super::collector::Entry;
use super::report::EVENTS_MAX;
use super::service::Console;

pub(super) const SECONDS_DEFAULT: u64 = 120;
pub(super) const SECONDS_MAX: u64 = 600;
/// Reports are collected during a drill even without viewers, because a killed node loses its events.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// Sends and verifies demo traffic. It blocks, and fails if the messages cannot be verified.
pub type TrafficGenerator = Arc<dyn Fn(Traffic) -> Result<TrafficCheck, String> + Send + Sync>;

/// The parameters of one run of a [`TrafficGenerator`].
pub struct Traffic {
    pub seconds: u64,
    /// Ends the sending early. The generator cancels it when the time is up.
    pub stop: CancellationToken,
    pub on_progress: Box<dyn Fn(TrafficProgress) + Send>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct TrafficProgress {
    pub sent: u64,
    pub acked: u64,
    /// The longest time that a message has waited for its acknowledgement.
    pub pause_ms: u64,
}

/// The checker's result.
pub struct TrafficCheck {
    /// Whether every message was acknowledged and no invariant was violated.
    pub has_passed: bool,
    /// The summary that `hearth replay --json` prints.
    pub summary: Value,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Phase {
    #[default]
    Running,
    Checking,
    Passed,
    Failed,
    Unverified,
}

/// The body of `GET /v1/drill`.
#[derive(Clone, Default, Serialize)]
pub(super) struct Drill {
    state: Phase,
    started_ms: u64,
    ended_ms: Option<u64>,
    seconds: u64,
    #[serde(flatten)]
    progress: TrafficProgress,
    checked: Option<Value>,
    /// The reason why the messages could not be verified.
    problem: Option<String>,
    /// Empty until the drill has ended.
    timeline: Vec<Entry>,
    #[serde(skip)]
    stop: CancellationToken,
}

impl Console {
    /// Starts a drill, which replaces the report of the previous one.
    pub(super) fn start_drill(self: &Arc<Self>, seconds: u64) -> Result<(), &'static str> {
        let generator = self.options.traffic.clone();
        let generator = generator.ok_or("only `hearth up` can generate demo traffic")?;
        let mut drill = self.drill.lock();
        if drill.as_ref().is_some_and(|drill| drill.ended_ms.is_none()) {
            return Err("demo traffic is already running");
        }
        let stop = self.options.tasks.stopping().child_token();
        let started_ms = unix_ms();
        *drill = Some(Drill { started_ms, seconds, stop: stop.clone(), ..Drill::default() });
        let console = Arc::clone(self);
        let on_progress = Box::new(move |progress: TrafficProgress| {
            console.update_drill(|drill| drill.progress = progress);
        });
        let run = Arc::clone(self).run_drill(generator, Traffic { seconds, stop, on_progress });
        self.options.tasks.spawn_until_stop("drill", run);
        Ok(())
    }

    pub(super) fn stop_drill(&self) {
        self.update_drill(|drill| drill.stop.cancel());
    }

    pub(super) fn drill_report(&self) -> Option<Drill> {
        let mut drill = self.drill.lock().clone()?;
        if drill.state == Phase::Running && drill.stop.is_cancelled() {
            drill.state = Phase::Checking;
        }
        Some(drill)
    }

    async fn run_drill(self: Arc<Self>, generator: TrafficGenerator, traffic: Traffic) {
        let mut task = tokio::task::spawn_blocking(move || generator(traffic));
        let outcome = loop {
            if let Ok(joined) = tokio::time::timeout(COLLECT_INTERVAL, &mut task).await {
                break joined.unwrap_or_else(|error| Err(error.to_string()));
            }
            drop(self.reports().await);
        };
        self.expire_reports().await;
        let mut timeline = self.reports().await.events(None, EVENTS_MAX);
        self.update_drill(|drill| {
            timeline.retain(|entry| entry.event.at_ms >= drill.started_ms);
            (drill.timeline, drill.ended_ms) = (timeline, Some(unix_ms()));
            match outcome {
                Ok(check) => {
                    drill.state = if check.has_passed { Phase::Passed } else { Phase::Failed };
                    drill.checked = Some(check.summary);
                }
                Err(problem) => (drill.state, drill.problem) = (Phase::Unverified, Some(problem)),
            }
        });
    }

    fn update_drill(&self, update: impl FnOnce(&mut Drill)) {
        if let Some(drill) = self.drill.lock().as_mut() {
            update(drill);
        }
    }
}
