//! The console of one process. It has no background polling task: reports are collected on demand,
//! and concurrent requests share one round of collection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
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

/// A node that does not respond within this time is marked as silent.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Lifetime of the collected reports. It bounds the request rate regardless of the number of
/// viewers.
const CACHE_TTL: Duration = Duration::from_millis(700);
/// Maximum number of pages requested from one node per round. This is enough for all of its
/// records.
const PAGES_MAX: usize = 8;
/// Maximum number of concurrent admin commands. Further commands are rejected.
const RUNNING_MAX: usize = 8;
/// Maximum number of command records. When the limit is reached, the oldest finished command is
/// evicted.
const RECORDS_MAX: usize = 128;

/// Options for [`Console::new`].
pub struct ConsoleOptions {
    /// The name of the process that serves the console, such as `eu-west/core/1`.
    pub name: String,
    pub world: Arc<World>,
    pub deployment: Arc<dyn Deployment>,
    /// The node's recorder, through which other consoles learn of this console's commands. `None`
    /// if the console does not run on a node.
    pub recorder: Option<Arc<Recorder>>,
    /// The bearer token required for admin commands. If `None`, they are disabled.
    pub secret: Option<String>,
    pub page: static_files::Bundle,
    /// Runs the admin commands, so that they outlive the request that submitted them.
    pub tasks: Tasks,
}

/// Collects reports and executes admin commands. Several listeners may share one console.
pub struct Console {
    pub(super) options: ConsoleOptions,
    collector: Mutex<Collector>,
    /// The time at which the last round of collection ended. Locked during a round.
    collected_at: tokio::sync::Mutex<Option<Instant>>,
    records: Mutex<BTreeMap<u64, CommandRecord>>,
}

impl Console {
    #[must_use]
    pub fn new(options: ConsoleOptions) -> Arc<Self> {
        let (collector, collected_at, records) = Default::default();
        Arc::new(Self { options, collector, collected_at, records })
    }

    /// Returns the reports of all nodes, collecting them first if the cached ones have expired.
    /// Cancel safe.
    pub(super) async fn reports(&self) -> MutexGuard<'_, Collector> {
        let mut collected_at = self.collected_at.lock().await;
        if collected_at.is_none_or(|at| at.elapsed() >= CACHE_TTL) {
            // Set the time first, so that a cancelled round also counts.
            *collected_at = Some(Instant::now());
            let nodes = self.options.deployment.nodes();
            self.collector.lock().nodes.retain(|node, _| nodes.contains(node));
            join_all(nodes.iter().map(|node| self.collect(node))).await;
            *collected_at = Some(Instant::now());
        }
        self.collector.lock()
    }

    async fn collect(&self, node: &NodeId) {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        for page in 0..PAGES_MAX {
            let cursor =
                self.collector.lock().nodes.get(node).map(|node_reports| node_reports.cursor);
            let response = self.options.deployment.report(node, cursor.unwrap_or_default());
            let report = match timeout_at(deadline, response).await.unwrap_or(Err(NoReport::Silent))
            {
                Ok(report) => report,
                Err(error) if page == 0 => {
                    return self.collector.lock().record_failure(node, error);
                }
                // The node has responded to an earlier page. The next round reads the rest.
                Err(_) => return,
            };
            let has_more = report.is_full();
            self.collector.lock().add_report(&self.options.world, node, report, unix_ms());
            if !has_more {
                return;
            }
        }
    }

    /// Returns the body of `/v1/mesh`.
    pub(super) fn mesh(&self, node_reports: &Collector) -> Value {
        let ConsoleOptions { name, world, deployment, secret, .. } = &self.options;
        let mut mesh = View::new(world, node_reports).to_json(|a, b| deployment.is_cut(a, b));
        mesh["at_ms"] = json!(unix_ms());
        mesh["asked"] = json!(name);
        mesh["version"] = json!(env!("CARGO_PKG_VERSION"));
        mesh["can"] = json!(if secret.is_some() { deployment.supported_commands() } else { &[] });
        mesh
    }

    pub(super) async fn dry_run(&self, command: &AdminCommand) -> Result<Plan, String> {
        let failover = self.options.deployment.dry_run(command).await?;
        let node_reports = self.reports().await;
        Ok(Plan::new(&View::new(&self.options.world, &node_reports), command, failover))
    }

    /// Records a command and starts executing it. Returns `None` if too many are running.
    pub(super) fn submit(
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
        let step = format!("requested from {who}: {}", request.reason);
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
            Err(error) => {
                (format!("failed: {error}"), Progress::Failed, json!({ "message": error }))
            }
        };
        self.audit(&mut record, step);
        self.records().insert(record.id, record);
    }

    /// Writes a step to the audit log, the timeline and the command's record.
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
            Some(recorder) => recorder.add_event(event),
            None => self.collector.lock().add_event(self.options.name.clone(), event),
        }
    }

    /// Locks the command records. Must not be called while the collector is locked.
    pub(super) fn records(&self) -> MutexGuard<'_, BTreeMap<u64, CommandRecord>> {
        self.records.lock()
    }
}

/// Turns the result of a failover that only reported its possible data loss into a failure.
fn require_decision(result: Value) -> Result<Value, String> {
    if result["decided"] != false {
        return Ok(result);
    }
    Err(format!(
        "nothing has changed: {} is down; restore it, or accept the data loss",
        result["region"].as_str().unwrap_or_default()
    ))
}
