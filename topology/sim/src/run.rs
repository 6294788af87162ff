//! Executes one run: starts the cluster, applies the load and faults, waits for convergence and
//! checks the invariants. The build, scenario and seed determine the run completely.

mod clients;
mod erasures;
mod forks;
mod mls;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::watch;
use tracing_subscriber::layer::SubscriberExt as _;
use wire::{Durability, RegionId};

use crate::cluster::Cluster;
use crate::draw;
use crate::fault::{Fault, ScheduledFault};
use crate::hooks;
use crate::inject::Injector;
use crate::ledger::Ledger;
use crate::mutant::Mutant;
use crate::observe::{self, OBSERVE_INTERVAL, Observer, millis};
use crate::operators::Operators;
use crate::outcome::Outcome;
use crate::panics;
use crate::scenario::{Scenario, with_fence};
use crate::timeline::Timeline;
use crate::verdict::{self, Evidence};
use crate::workload::operations::Invitations;
use crate::workload::population::Population;
use crate::workload::{Phase, SimConversation, Workload};

/// Virtual time allowed for each setup step: serving all shards and creating all conversations.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for clients to connect before the load starts.
const CONNECT_GRACE: Duration = Duration::from_secs(2);
/// Time allowed for reading all histories after the load.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for presence to converge. The session of a client that disappeared silently lasts
/// for two to three heartbeat intervals.
const PRESENCE_TIMEOUT: Duration = Duration::from_secs(70);

/// Real time after which a run is aborted if virtual time does not advance, because a task is
/// spinning.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
const THREAD_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Options of a run.
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    /// Seed for all random choices.
    pub seed: u64,
    /// Whether to record every message in the timeline.
    pub verbose: bool,
    /// The protocol step to break, if any.
    pub mutant: Option<Mutant>,
    /// Updated with the current virtual time in milliseconds during the run.
    pub progress: Option<Arc<AtomicU64>>,
}

/// Runs the scenario in a new thread.
///
/// # Errors
/// Fails without a verdict if the cluster cannot be built or does not finish starting.
pub fn run(scenario: &Scenario, options: &RunOptions) -> anyhow::Result<Outcome> {
    if !hooks::SUPPORTED {
        bail!(
            "the simulator requires Linux on x86-64: runs are not reproducible on other platforms"
        );
    }
    static WARM: Once = Once::new();
    WARM.call_once(|| {
        let warmed = run_in_fresh_thread(&warm_up(), &RunOptions::default());
        if let Err(error) = warmed {
            tracing::error!(%error, "warm-up run failed, later runs may not be reproducible");
        }
    });
    run_in_fresh_thread(scenario, options)
}

/// Returns a short scenario that is run first and discarded. Libraries initialize providers,
/// registries and call sites once per process, using the first thread's randomness. Without a
/// warm-up, the first run of a process would differ from later ones.
fn warm_up() -> Scenario {
    let mut scenario = draw::draw(&draw::small_world(), 0);
    scenario.load_ms = 3_000;
    scenario.quiet_ms = 1_000;
    scenario.faults.clear();
    scenario
}

/// Runs one simulation in a fresh thread, because hash map keys and `rand`'s generator are
/// thread-local.
fn run_in_fresh_thread(scenario: &Scenario, options: &RunOptions) -> anyhow::Result<Outcome> {
    let (scenario, mut options) = (scenario.clone(), options.clone());
    let progress = Arc::clone(options.progress.get_or_insert_default());
    let simulate = move || {
        hooks::begin(options.seed);
        hooks::set_clocks(Duration::from_secs(1), crate::machine::EPOCH);
        let outcome = panics::capture(|| simulate(&scenario, &options));
        hooks::end();
        outcome
    };
    let thread =
        thread::Builder::new().name("simulation".into()).stack_size(16 << 20).spawn(simulate)?;
    // Polls are counted instead of the clock, which also advances while the process is suspended.
    let (mut last_progress, mut stalled) = (0, Duration::ZERO);
    while !thread.is_finished() {
        thread::park_timeout(THREAD_POLL_INTERVAL);
        stalled += THREAD_POLL_INTERVAL;
        let now = progress.load(Ordering::Relaxed);
        if now != last_progress {
            (last_progress, stalled) = (now, Duration::ZERO);
        } else if stalled > STALL_TIMEOUT {
            // A thread cannot be killed, so it keeps spinning until the process exits.
            bail!("virtual time stalled at {last_progress} ms: a task never yields");
        }
    }
    thread.join().unwrap_or_else(|_| bail!("the simulation thread panicked"))
}

fn simulate(scenario: &Scenario, options: &RunOptions) -> anyhow::Result<Outcome> {
    let timeline = Timeline::new(options.verbose);
    let subscriber = tracing_subscriber::registry().with(timeline.clone());
    let _logs = tracing::subscriber::set_default(subscriber);
    let mut run = Run::build(scenario, options, timeline)?;
    let outcome = run.execute();
    // Nodes hold sockets of the simulated network, so they must be dropped before it.
    run.teardown();
    outcome
}

struct Run<'a> {
    scenario: &'a Scenario,
    options: &'a RunOptions,
    cluster: Cluster,
    injector: Injector,
    ledger: Ledger,
    observer: Observer,
    rng: SmallRng,
    workloads: BTreeMap<RegionId, Workload>,
    phase: watch::Sender<Phase>,
    last_sample: Duration,
}

impl<'a> Run<'a> {
    fn build(
        scenario: &'a Scenario,
        options: &'a RunOptions,
        timeline: Timeline,
    ) -> anyhow::Result<Self> {
        let mut rng = SmallRng::seed_from_u64(options.seed);
        let tick = Duration::from_millis(scenario.tick_ms.max(1));
        let mut cluster = Cluster::new(&scenario.world, rng.random(), tick, options.mutant)?;
        let load = &scenario.load;
        if load.erasures > 0 || load.fork_scripts || load.app_scripts || load.external_ids {
            cluster.enable_compliance();
        }
        let ledger = Ledger::new(timeline);
        let (phase, phase_rx) = watch::channel(Phase::Settle);
        let mut flaps = BTreeMap::new();
        let mut workloads = BTreeMap::new();
        for region in &scenario.world.regions {
            cluster.start_clients(region.id)?;
            let (flap_tx, flap) = watch::channel(None);
            flaps.insert(region.id, flap_tx);
            let handle = cluster
                .clients(region.id)
                .and_then(|machine| machine.handle())
                .context("clients")?;
            let _guard = handle.enter();
            let workload = Workload::new(
                region.id,
                &cluster.resources,
                ledger.clone(),
                phase_rx.clone(),
                flap,
            );
            workloads.insert(region.id, workload);
        }
        let injector = Injector::new(flaps, options.mutant);
        let observer = Observer::default();
        Ok(Self {
            scenario,
            options,
            cluster,
            injector,
            ledger,
            observer,
            rng,
            workloads,
            phase,
            last_sample: Duration::ZERO,
        })
    }

    fn execute(&mut self) -> anyhow::Result<Outcome> {
        for node in self.scenario.world.nodes() {
            self.cluster.start(&node)?;
        }
        if let Some(fence) = self.scenario.fence_after_restart {
            self.cluster.world = Arc::new(with_fence(&self.cluster.world, fence));
        }
        self.wait_until("every shard is served", SETTLE_TIMEOUT, |run| {
            observe::unserved(&run.cluster).is_empty()
        })?;
        let population =
            Arc::new(Population::draw(&self.cluster.world, &self.scenario.load, &mut self.rng));
        let conversations = self.create_conversations(&population)?;
        if self.scenario.fails_over() {
            let forkable = conversations
                .iter()
                .filter(|conversation| conversation.id.shard.durability == Durability::Region);
            forkable.for_each(|conversation| self.ledger.may_fork(conversation.id));
        }
        if self.scenario.faults.iter().any(|it| matches!(it.fault, Fault::Clock { .. })) {
            self.ledger.allow_clock_drift();
        }
        let erasures = self.start_erasures()?;
        let races = self.start_commit_races();
        let scripts = self.start_fork_scripts()?;
        self.start_external_ids(&scripts)?;
        let movable = [&conversations[..], &erasures.lock().conversations].concat();
        let invitations = Invitations::default();
        self.start_clients(&population, &conversations, &invitations);
        self.start_probes(&conversations);
        self.run_for(CONNECT_GRACE)?;
        let origin = self.cluster.now();
        self.ledger.set_origin(millis(origin));
        self.phase.send_replace(Phase::Load);
        let spans = self.run_load(&movable, origin)?;
        self.phase.send_replace(Phase::Quiesce);
        self.finish_erasures(&erasures)?;
        self.finish_commit_races(&races)?;
        self.finish_fork_scripts(&scripts)?;
        self.converge()?;
        self.read_all(&population, &conversations)?;
        // Every observer must also have received all messages that the histories contain.
        self.converge()?;
        self.check_presence()?;
        self.evaluate(VerdictInputs {
            conversations: &conversations,
            invitations: &invitations,
            spans,
            origin,
        })
    }

    fn step(&mut self) -> anyhow::Result<()> {
        self.cluster.step();
        self.injector.advance(&mut self.cluster)?;
        let now = self.cluster.now();
        self.ledger.timeline.set_now(millis(now));
        self.hash_client_view();
        if let Some(progress) = &self.options.progress {
            progress.store(millis(now), Ordering::Relaxed);
        }
        if now >= self.last_sample + OBSERVE_INTERVAL {
            self.last_sample = now;
            self.observer.sample(&self.cluster);
        }
        Ok(())
    }

    /// Adds the clients' sends and observations to the hash.
    fn hash_client_view(&mut self) {
        let fabric = &mut self.cluster.fabric;
        self.ledger.drain_for_hash(|bytes| fabric.add_to_hash(bytes));
    }

    fn run_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = self.cluster.now() + time;
        while self.cluster.now() < end {
            self.step()?;
        }
        Ok(())
    }

    fn wait_until(
        &mut self,
        description: &str,
        timeout: Duration,
        condition: impl Fn(&mut Self) -> bool,
    ) -> anyhow::Result<()> {
        if !self.poll_until(timeout, condition)? {
            let entries = self.ledger.timeline.entries();
            let last =
                entries.iter().rev().take(20).map(|entry| format!("{} {}", entry.who, entry.what));
            let last: Vec<String> = last.collect();
            bail!(
                "timed out after {} s waiting until {description}; last events: {}",
                timeout.as_secs(),
                last.join("; ")
            );
        }
        Ok(())
    }

    fn poll_until(
        &mut self,
        timeout: Duration,
        condition: impl Fn(&mut Self) -> bool,
    ) -> anyhow::Result<bool> {
        let end = self.cluster.now() + timeout;
        let mut sample = self.cluster.now();
        while self.cluster.now() < end {
            self.step()?;
            if self.cluster.now() >= sample {
                sample = self.cluster.now() + OBSERVE_INTERVAL;
                if condition(self) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Runs the load and the faults. Returns each fault with its start and end time.
    fn run_load(
        &mut self,
        conversations: &[SimConversation],
        origin: Duration,
    ) -> anyhow::Result<Vec<(Fault, Duration, Duration)>> {
        let end = origin + Duration::from_millis(self.scenario.load_ms);
        let quiet_start = end.saturating_sub(Duration::from_millis(self.scenario.quiet_ms));
        let mut plan = schedule(&self.scenario.faults, origin, quiet_start);
        let mut spans: Vec<(Fault, Duration, Duration)> = Vec::new();
        let mut operators = [Durability::MultiRegion, Durability::Region].map(|class| {
            Operators::new(class, self.scenario, conversations, self.options.seed, origin)
        });
        let mut second = origin;
        while self.cluster.now() < end {
            while plan.first().is_some_and(|next| next.at <= self.cluster.now()) {
                let FaultEvent { fault, is_start, .. } = plan.remove(0);
                self.apply_fault_event(&fault, is_start, &mut spans)?;
            }
            if self.cluster.now() < quiet_start {
                operators
                    .iter_mut()
                    .for_each(|operators| operators.advance(&mut self.cluster, &self.ledger));
            }
            self.step()?;
            if self.cluster.now() >= second + Duration::from_secs(1) {
                second += Duration::from_secs(1);
                self.observer.waiting.push(self.ledger.unacked_count() as u64);
            }
        }
        // A rolling restart or an admin command may outlast the quiet period.
        self.poll_until(SETTLE_TIMEOUT, |run| !run.injector.is_busy())?;
        if let Some(step) = self.injector.unfinished_step() {
            let detail = format!("a region change is stuck at {step:?}");
            self.ledger.record_violation("not-converged", millis(self.cluster.now()), detail);
        }
        Ok(spans)
    }

    fn apply_fault_event(
        &mut self,
        fault: &Fault,
        is_start: bool,
        spans: &mut Vec<(Fault, Duration, Duration)>,
    ) -> anyhow::Result<()> {
        let now = self.cluster.now();
        let description = fault.describe(&self.scenario.world);
        self.cluster
            .fabric
            .add_to_hash(format!("{} {is_start} {description}", now.as_micros()).as_bytes());
        self.ledger
            .timeline
            .add("simulator", if is_start { description } else { format!("end: {description}") });
        if let Fault::LoseRegion { region } | Fault::DrainRegion { region } = fault {
            if is_start {
                let is_drain = matches!(fault, Fault::DrainRegion { .. });
                self.observer.begin_outage(&self.cluster, &self.ledger, *region, is_drain);
            } else {
                self.observer.end_outage(now, *region);
            }
        }
        self.observer.record_membership_fault(fault, now, is_start);
        if is_start {
            spans.push((fault.clone(), now, now));
            return self.injector.begin(&mut self.cluster, fault);
        }
        if let Some(span) = spans.iter_mut().rev().find(|(active, _, _)| active == fault) {
            span.2 = now;
        }
        self.injector.end(&mut self.cluster, fault)
    }

    fn converge(&mut self) -> anyhow::Result<()> {
        let timeout = Duration::from_millis(self.scenario.converge_ms);
        let has_converged = |run: &mut Self| {
            run.ledger.unacked_count() == 0
                && run.ledger.lagging_observers().is_empty()
                && observe::unserved(&run.cluster).is_empty()
                && observe::forked(&run.cluster).is_empty()
        };
        if self.poll_until(timeout, has_converged)? {
            return Ok(());
        }
        let mut reasons = self.ledger.unacknowledged();
        reasons.extend(self.ledger.lagging_observers());
        reasons.extend(
            observe::unserved(&self.cluster).iter().map(|shard| format!("no core serves {shard}")),
        );
        reasons.extend(
            observe::forked(&self.cluster)
                .iter()
                .map(|shard| format!("{shard} still has changes to salvage")),
        );
        let detail = format!("{} s after the load: {}", timeout.as_secs(), reasons.join("; "));
        self.ledger.record_violation("not-converged", millis(self.cluster.now()), detail);
        Ok(())
    }

    fn evaluate(&mut self, verdict: VerdictInputs<'_>) -> anyhow::Result<Outcome> {
        let VerdictInputs { conversations, invitations, spans, origin } = verdict;
        let world = Arc::clone(&self.cluster.world);
        let (logs, frames, annotations) =
            verdict::read_logs(&mut self.cluster, &world, conversations)?;
        self.hash_client_view();
        Ok(verdict::evaluate(&Evidence {
            scenario: self.scenario,
            seed: self.options.seed,
            cluster: &self.cluster,
            ledger: &self.ledger,
            observer: &self.observer,
            conversations,
            logs: &logs,
            frames: &frames,
            annotations: &annotations,
            invitations,
            spans: &spans,
            origin_ms: millis(origin),
        }))
    }

    fn teardown(self) {
        let Self { cluster, workloads, phase, .. } = self;
        drop((workloads, phase));
        cluster.teardown();
    }
}

struct VerdictInputs<'a> {
    conversations: &'a [SimConversation],
    invitations: &'a Invitations,
    spans: Vec<(Fault, Duration, Duration)>,
    origin: Duration,
}

struct FaultEvent {
    at: Duration,
    is_start: bool,
    fault: Fault,
}

/// Returns the start and end events of the faults in order. All faults end by the quiet period.
fn schedule(faults: &[ScheduledFault], origin: Duration, quiet_start: Duration) -> Vec<FaultEvent> {
    let mut schedule = Vec::new();
    for ScheduledFault { at_ms, for_ms, fault } in faults {
        let at = origin + Duration::from_millis(*at_ms);
        if at >= quiet_start {
            continue;
        }
        let end = for_ms
            .map_or(quiet_start, |for_ms| at + Duration::from_millis(for_ms))
            .min(quiet_start);
        schedule.push(FaultEvent { at, is_start: true, fault: fault.clone() });
        schedule.push(FaultEvent { at: end, is_start: false, fault: fault.clone() });
    }
    schedule.sort_by_key(|next| (next.at, next.is_start));
    schedule
}
