//! The console of one process. It has no task of its own for looking: a request collects the
//! reports, and requests of the same moment share them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tasks::Tasks;
use tasks::clock::unix_ms;
use tokio::time::{Instant, timeout_at};
use topology::World;
use wire::NodeId;

use super::collector::Collector;
use super::deployment::{Deployment, NoReport};
use super::plan::Plan;
use super::recorder::Recorder;
use super::report::Event;
use super::request::{CommandRecord, Progress, Request, Step};
use super::view::View;
use crate::command::AdminCommand;

/// A node that has not answered by then is marked as silent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Reports are used for so long, however many people look.
const FRESH: Duration = Duration::from_millis(700);
/// Reports of one node in one round: enough for all its records.
const PAGES_MAX: usize = 8;
/// Orders at once; one more is refused.
const RUNNING_MAX: usize = 8;
/// Orders that are remembered; the oldest one that has ended gives way.
const RECORDS_MAX: usize = 128;

/// What a console needs.
pub struct ConsoleOptions {
    /// Who answers, such as `eu-west/core/1`.
    pub name: String,
    pub world: Arc<World>,
    pub deployment: Arc<dyn Deployment>,
    /// That of its node, through which other consoles hear of its orders. None: it is no node.
    pub recorder: Option<Arc<Recorder>>,
    /// What orders must show as Bearer; none: it takes no orders.
    pub secret: Option<String>,
    pub page: static_files::Bundle,
    /// Orders run there, so that they outlive the request that gave them.
    pub tasks: Tasks,
}

/// See the module. Several listeners may share one.
pub struct Console {
    pub(super) options: ConsoleOptions,
    collector: Mutex<Collector>,
    /// When the last round ended. Held during a round.
    collected: tokio::sync::Mutex<Option<Instant>>,
    records: Mutex<BTreeMap<u64, CommandRecord>>,
}

impl Console {
    #[must_use]
    pub fn new(options: ConsoleOptions) -> Arc<Self> {
        let (collector, collected, records) = Default::default();
        Arc::new(Self { options, collector, collected, records })
    }

    /// What all nodes say, asked anew unless that is fresh. Cancel safe.
    pub(super) async fn look(&self) -> MutexGuard<'_, Collector> {
        let mut collected = self.collected.lock().await;
        if collected.is_none_or(|at| at.elapsed() >= FRESH) {
            // Also a round that its caller abandons counts.
            *collected = Some(Instant::now());
            let nodes = self.options.deployment.nodes();
            self.collector().nodes.retain(|node, _| nodes.contains(node));
            join_all(nodes.iter().map(|node| self.collect(node))).await;
            *collected = Some(Instant::now());
        }
        self.collector()
    }

    async fn collect(&self, node: &NodeId) {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        for page in 0..PAGES_MAX {
            let cursor = self.collector().nodes.get(node).map(|heard| heard.cursor);
            let asked = self.options.deployment.report(node, cursor.unwrap_or_default());
            let report = match timeout_at(deadline, asked).await.unwrap_or(Err(NoReport::Silent)) {
                Ok(report) => report,
                Err(why) if page == 0 => return self.collector().miss(node, why),
                // It has answered. The next round reads on.
                Err(_) => return,
            };
            let has_more = report.is_full();
            self.collector().take(&self.options.world, node, report, unix_ms());
            if !has_more {
                return;
            }
        }
    }

    /// The body of `/v1/mesh`.
    pub(super) fn mesh(&self, heard: &Collector) -> Value {
        let ConsoleOptions { name, world, deployment, secret, .. } = &self.options;
        let mut mesh = View::new(world, heard).to_json(|a, b| deployment.is_cut(a, b));
        mesh["at_ms"] = json!(unix_ms());
        mesh["asked"] = json!(name);
        mesh["version"] = json!(env!("CARGO_PKG_VERSION"));
        mesh["can"] = json!(if secret.is_some() { deployment.can() } else { &[] });
        mesh
    }

    pub(super) async fn dry_run(&self, command: &AdminCommand) -> Result<Plan, String> {
        let failover = self.options.deployment.dry_run(command).await?;
        let heard = self.look().await;
        Ok(Plan::new(&View::new(&self.options.world, &heard), command, failover))
    }

    /// Takes an order and begins with it. None: too many are running.
    pub(super) fn begin(
        self: &Arc<Self>,
        request: Request,
        command: AdminCommand,
        who: String,
    ) -> Option<CommandRecord> {
        let mut records = self.records();
        let is_running = |record: &&CommandRecord| record.state == Progress::Running;
        if records.values().filter(is_running).count() >= RUNNING_MAX {
            return None;
        }
        let id = records.last_key_value().map_or(1, |(id, _)| id + 1);
        if records.len() >= RECORDS_MAX {
            let oldest = records.values().find(|record| !is_running(record))?.id;
            records.remove(&oldest);
        }
        let step = format!("ordered from {who}: {}", request.reason);
        let (state, steps, result) = (Progress::Running, Vec::new(), Value::Null);
        let mut record = CommandRecord { id, request, who, state, steps, result };
        self.audit(&mut record, step);
        records.insert(id, record.clone());
        self.options.tasks.spawn_until_stop("order", Arc::clone(self).run(record.clone(), command));
        Some(record)
    }

    async fn run(self: Arc<Self>, mut record: CommandRecord, command: AdminCommand) {
        let outcome = self.options.deployment.execute(&command).await.and_then(require_decision);
        let step;
        (step, record.state, record.result) = match outcome {
            Ok(result) => ("done".to_owned(), Progress::Done, result),
            Err(why) => (format!("failed: {why}"), Progress::Failed, json!({ "message": why })),
        };
        self.audit(&mut record, step);
        self.records().insert(record.id, record);
    }

    /// Writes a step to the log, the timeline and the order.
    fn audit(&self, record: &mut CommandRecord, step: String) {
        let CommandRecord { id, request, who, .. } = &*record;
        let kind = match record.state {
            Progress::Running => "order.started",
            Progress::Done => "order.done",
            Progress::Failed => "order.failed",
        };
        let (what, reason) = (request.to_string(), &request.reason);
        let error = record.result["message"].as_str();
        tracing::info!(target: "audit", order = id, what, who, reason, error, "{kind}");
        let event = Event {
            at_ms: unix_ms(),
            kind: kind.to_owned(),
            region: request.region.clone(),
            order: Some(*id),
            text: format!("{what}: {step}"),
            ..Event::default()
        };
        record.steps.push(Step { at_ms: event.at_ms, text: step });
        match &self.options.recorder {
            Some(recorder) => recorder.note(event),
            None => self.collector().note(self.options.name.clone(), event),
        }
    }

    /// Never call it while the collector is held.
    pub(super) fn records(&self) -> MutexGuard<'_, BTreeMap<u64, CommandRecord>> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn collector(&self) -> MutexGuard<'_, Collector> {
        self.collector.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Turns the result of a failover that only reported its possible data loss into a failure.
fn require_decision(result: Value) -> Result<Value, String> {
    if result["decided"] != false {
        return Ok(result);
    }
    Err(format!(
        "nothing has changed: {} is lost; bring it back, or accept the loss",
        result["region"].as_str().unwrap_or_default()
    ))
}
