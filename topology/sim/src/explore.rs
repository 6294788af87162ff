//! Runs many seeds in parallel, each in its own thread, by default one per CPU core.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::outcome::Outcome;
use crate::run::{RunOptions, run};
use crate::scenario::Scenario;

/// A seed with its outcome, or with an error if it could not be run.
pub type Result = (u64, anyhow::Result<Outcome>);

/// Running totals of an exploration.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// Number of seeds run.
    pub seeds: u64,
    /// Number of seeds that violated an invariant or could not be run.
    pub failed: u64,
    /// Total virtual time in milliseconds.
    pub virtual_ms: u64,
    /// Total CPU time in milliseconds.
    pub cpu_ms: u64,
    /// Number of acknowledged messages.
    pub acked: u64,
    /// Number of terms, excluding the first term of each shard.
    pub takeovers: u64,
}

/// Runs seeds until they are exhausted, `deadline` passes or `on_result` returns `true`. Results
/// are reported in order of completion.
///
/// # Errors
/// Fails if a thread cannot be started or panics.
pub fn explore(
    seeds: impl Iterator<Item = u64> + Send + 'static,
    jobs: usize,
    deadline: Option<Instant>,
    scenario_of: impl Fn(u64) -> (Scenario, RunOptions) + Send + Sync + 'static,
    mut on_result: impl FnMut(&Result, &Tally) -> bool,
) -> anyhow::Result<Tally> {
    let (seeds, scenario_of) = (Arc::new(Mutex::new(seeds)), Arc::new(scenario_of));
    let should_stop = Arc::new(AtomicBool::new(false));
    // The queue holds one result per thread. When it is full, the threads block.
    let (results_tx, results) = mpsc::sync_channel::<Result>(jobs.max(1));
    let mut threads = Vec::new();
    for n in 0..jobs.max(1) {
        let (seeds, scenario_of, should_stop, results_tx) = (
            Arc::clone(&seeds),
            Arc::clone(&scenario_of),
            Arc::clone(&should_stop),
            results_tx.clone(),
        );
        let work = move || {
            while !should_stop.load(Ordering::Relaxed)
                && deadline.is_none_or(|deadline| Instant::now() < deadline)
            {
                let Some(seed) = seeds.lock().next() else { return };
                let (scenario, options) = scenario_of(seed);
                if results_tx.send((seed, run(&scenario, &options))).is_err() {
                    return;
                }
            }
        };
        threads.push(thread::Builder::new().name(format!("explore-{n}")).spawn(work)?);
    }
    drop(results_tx);
    let mut tally = Tally::default();
    for result in results {
        tally.add(&result);
        if on_result(&result, &tally) {
            should_stop.store(true, Ordering::Relaxed);
        }
    }
    for thread in threads {
        if thread.join().is_err() {
            anyhow::bail!("an exploration thread panicked");
        }
    }
    Ok(tally)
}

impl Tally {
    fn add(&mut self, (_, result): &Result) {
        self.seeds += 1;
        match result {
            Ok(outcome) => {
                self.failed += u64::from(!outcome.held);
                self.virtual_ms += outcome.virtual_ms;
                self.cpu_ms += outcome.cpu_ms;
                self.acked += outcome.counts.acked;
                self.takeovers += outcome.counts.takeovers;
            }
            Err(_) => self.failed += 1,
        }
    }

    /// Returns the number of virtual seconds simulated per CPU second.
    #[must_use]
    pub fn speed(&self) -> f64 {
        self.virtual_ms as f64 / self.cpu_ms.max(1) as f64
    }
}

/// Returns the number of available CPU cores.
#[must_use]
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Returns the instant `minutes` from now.
#[must_use]
pub fn in_minutes(minutes: f64) -> Instant {
    Instant::now() + Duration::from_secs_f64(minutes.clamp(0.0, 100_000.0) * 60.0)
}
