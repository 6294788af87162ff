//! The spans of the sampled commands in one frame. A frame is shared by many traces, so each of them
//! gets its own spans for the frame's append and fence check.

use std::ops::Range;
use std::time::Duration;

use conversation::log::LogFrame;
use telemetry::trace::{Kind, Span, Value};
use wire::NodeId;
use wire::trace::TraceContext;

use crate::votes::Traces;

#[derive(Default)]
pub(crate) struct CommitSpans(Vec<Command>);

struct Command {
    /// The indexes of the command's changes in the frame.
    changes: Range<usize>,
    /// The current child of `commit`. It is declared first so that it ends first.
    stage: Span,
    commit: Span,
}

impl CommitSpans {
    /// Starts the spans of a command that reached `node` the given time ago.
    pub(crate) fn start(
        &mut self,
        parent: TraceContext,
        node: &NodeId,
        waited: Duration,
        changes: Range<usize>,
    ) {
        let commit = Span::child_of(Some(parent), "shard.commit", Kind::Server, node);
        let mut commit = commit.backdated(waited);
        // This remains the outcome unless the frame commits.
        commit.set_error(Some("term_ended"));
        let stage = commit.child("shard.queue", Kind::Internal).backdated(waited);
        self.0.push(Command { changes, stage, commit });
    }

    /// Ends the current stage and starts the next one.
    pub(crate) fn enter(&mut self, stage: &'static str) {
        for command in &mut self.0 {
            command.stage = command.commit.child(stage, Kind::Client);
        }
    }

    /// Returns the parent span for the deliveries of the change at `index`.
    pub(crate) fn context(&self, index: usize) -> Option<TraceContext> {
        let command = self.0.get(self.0.partition_point(|command| command.changes.end <= index))?;
        command.commit.context().filter(|_| command.changes.contains(&index))
    }

    pub(crate) fn traces(&self) -> Traces {
        let indexes = self.0.iter().flat_map(|command| command.changes.clone());
        indexes.filter_map(|index| Some((index, self.context(index)?))).collect()
    }

    /// Ends the spans after the frame has been committed.
    pub(crate) fn finish(self, frame: &LogFrame) {
        for mut command in self.0 {
            command.commit.set_error(None);
            command.commit.set("hearth.slot", Value::Number(frame.slot.0));
            command.commit.set("hearth.changes", Value::Number(frame.changes.len() as u64));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_a_frame_belongs_to_the_trace_of_its_command() {
        let (mut spans, node) = (CommitSpans::default(), "r1/core/1".parse().unwrap());
        for (id, changes) in [(1, 1..3), (2, 4..5)] {
            let parent = TraceContext { trace_id: [id; 16], span_id: [1; 8] };
            spans.start(parent, &node, Duration::ZERO, changes);
        }
        let traces = [0, 1, 2, 3, 4, 5].map(|index| spans.context(index).map(|it| it.trace_id[0]));
        assert_eq!(traces, [None, Some(1), Some(1), None, Some(2), None]);
    }
}
