//! Executes admin commands and keeps their history, whether they come from the console or from the
//! command line.

use std::sync::Arc;

use boxed_async::boxed_async;
use serde_json::{Value, json};
use tasks::clock::unix_ms;
use tokio::sync::oneshot;

use super::report::Event;
use super::request::{CommandRecord, Progress, Request, Step};
use super::service::Console;
use crate::command::{AdminCommand, CommandHandler};

/// Maximum number of concurrent admin commands at which the console rejects further ones.
const RUNNING_MAX: usize = 8;
/// Maximum number of command records. When the limit is reached, the oldest finished command is
/// evicted.
const RECORDS_MAX: usize = 128;
/// The `who` of a command that did not arrive through the console.
const COMMAND_LINE: &str = "the command line";
pub(super) const BUSY: &str = "too many orders are running; try again later";

/// Executes commands from the command line and adds them to a console's history. A command that
/// changes the mesh runs in its own task, so a client that disconnects cannot interrupt it.
pub struct CommandLine(pub Arc<Console>);

#[boxed_async]
impl CommandHandler for CommandLine {
    async fn execute(&self, command: &AdminCommand) -> Result<Value, String> {
        let (console, options) = (&self.0, &self.0.options);
        let request = Request::describing(command, &options.world);
        if let AdminCommand::EndSessions { .. }
        | AdminCommand::Compliance { .. }
        | AdminCommand::Rollout
        | AdminCommand::AccountCode { .. }
        | AdminCommand::CopyFiles(_)
        | AdminCommand::Residency = command
        {
            let outcome = options.deployment.execute(command).await;
            // A purge is polled, and returns `null` until it has finished.
            if outcome != Ok(Value::Null) {
                console.record_request(request, outcome.is_ok());
            }
            return outcome;
        }
        let record = console.begin(request, COMMAND_LINE.to_owned(), RECORDS_MAX).ok_or(BUSY)?;
        let outcome = console.spawn(record, command.clone());
        outcome.await.map_err(|_| "the command was interrupted".to_owned())?
    }
}

impl Console {
    /// Records a command and starts executing it. Returns `None` if too many are running.
    pub(super) fn submit(
        self: &Arc<Self>,
        request: Request,
        command: AdminCommand,
        who: String,
    ) -> Option<CommandRecord> {
        let record = self.begin(request, who, RUNNING_MAX)?;
        drop(self.spawn(record.clone(), command));
        Some(record)
    }

    /// Adds an operation that has already been executed to the history.
    pub fn record_finished(&self, kind: &str, scope: Option<String>, is_success: bool) {
        self.record_request(Request::named(kind, scope), is_success);
    }

    /// Omits the result, which may describe keys or storage locations.
    fn record_request(&self, request: Request, is_success: bool) {
        if let Some(record) = self.begin(request, COMMAND_LINE.to_owned(), RECORDS_MAX) {
            let error = || "see the output of the command".to_owned();
            self.finish(record, is_success.then_some(Value::Null).ok_or_else(error));
        }
    }

    fn begin(&self, request: Request, who: String, running_max: usize) -> Option<CommandRecord> {
        let mut records = self.records();
        let is_running = |record: &&CommandRecord| record.state == Progress::Running;
        if records.values().filter(is_running).count() >= running_max {
            return None;
        }
        let id = records.last_key_value().map_or(1, |(id, _)| id + 1);
        if records.len() >= RECORDS_MAX {
            // A periodic residency check must not displace the commands that changed something.
            let finished = records.values().filter(|record| !is_running(record));
            let oldest = finished.min_by_key(|record| record.request.kind != "residency")?.id;
            records.remove(&oldest);
        }
        let separator = if request.reason.is_empty() { "" } else { ": " };
        let step = format!("requested from {who}{separator}{}", request.reason);
        let (state, steps, result) = (Progress::Running, Vec::new(), Value::Null);
        let mut record = CommandRecord { id, request, who, state, steps, result };
        self.audit(&mut record, step);
        records.insert(id, record.clone());
        Some(record)
    }

    fn spawn(
        self: &Arc<Self>,
        record: CommandRecord,
        command: AdminCommand,
    ) -> oneshot::Receiver<Result<Value, String>> {
        let (console, (sender, receiver)) = (Arc::clone(self), oneshot::channel());
        self.options.tasks.spawn_until_stop("order", async move {
            let outcome = console.options.deployment.execute(&command).await;
            console.expire_reports().await;
            console.finish(record, outcome.clone().and_then(require_decision));
            // The client may have disconnected.
            let _ = sender.send(outcome);
        });
        receiver
    }

    fn finish(&self, mut record: CommandRecord, outcome: Result<Value, String>) {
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
        // The admin listener logs the other commands itself, with the address of the caller.
        if who != COMMAND_LINE {
            tracing::info!(target: "audit", order = id, what, who, reason, error, "{kind}");
        }
        let event = Event {
            at_ms: unix_ms(),
            kind: kind.to_owned(),
            region: request.region.clone(),
            order: Some(*id),
            text: format!("{what}: {step}"),
            ..Event::default()
        };
        record.steps.push(Step { at_ms: event.at_ms, text: step });
        self.add_event(event);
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
