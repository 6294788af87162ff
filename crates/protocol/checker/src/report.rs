//! The violations that a check found.

use std::fmt;

use wire::ConversationId;

/// Maximum number of findings kept in detail. All findings are counted.
const FINDINGS_MAX: usize = 100;

/// A violated invariant. Findings are reported with their conversation and never include message
/// bodies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// An acknowledged message was not delivered to a complete observer.
    Lost { seq: u64, observer: String },
    /// One send produced two messages.
    SentTwice { seqs: (u64, u64) },
    /// An observer received a message twice.
    DeliveredTwice { seq: u64, observer: String },
    /// An observer received a message after a later one.
    OutOfOrder {
        seq: u64,
        /// The seq of the later message, which was received first.
        after: u64,
        observer: String,
    },
    /// Within a lane, a later send got a lower seq.
    LaneReordered { earlier: u64, later: u64 },
    /// Two observers, or an ack and an observer, disagree about which message has this seq, or
    /// about its body, `ver` or epoch.
    Disagreement { seq: u64, observer: String },
    /// A retry was acknowledged with a different seq or epoch.
    AckChanged { old: u64, new: u64 },
    /// A later message has a lower epoch, or a `ver` that does not increase.
    VersionRegressed { seq: u64 },
    /// A range of seqs that an observer should have received but did not.
    Gap { from: u64, to: u64, observer: String },
    /// A message is marked as recovered although it is still at its acknowledged position, or it
    /// has moved and is not marked.
    WrongRecoveryMark { seq: u64, recovered: bool },
}

/// The counter in a [`Report`] that a finding contributes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counter {
    /// [`Report::lost`].
    Lost,
    /// [`Report::duplicated`].
    Duplicated,
    /// [`Report::reordered`].
    Reordered,
    /// [`Report::gaps`].
    Gaps,
}

impl Finding {
    #[must_use]
    pub fn counter(&self) -> Counter {
        match self {
            Self::Lost { .. } => Counter::Lost,
            Self::SentTwice { .. } | Self::DeliveredTwice { .. } => Counter::Duplicated,
            Self::Gap { .. } => Counter::Gaps,
            Self::OutOfOrder { .. }
            | Self::LaneReordered { .. }
            | Self::Disagreement { .. }
            | Self::AckChanged { .. }
            | Self::WrongRecoveryMark { .. }
            | Self::VersionRegressed { .. } => Counter::Reordered,
        }
    }
}

/// The result of a check: the number of violations of each kind, and the number of messages
/// checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub sent: u64,
    pub acked: u64,
    /// Acknowledged messages that an observer should have received but did not.
    pub lost: u64,
    /// Sends that produced two messages, and messages that were delivered twice.
    pub duplicated: u64,
    /// Differences in order or content between observers, acks and lanes, decreasing epochs or
    /// vers, and incorrect recovery marks.
    pub reordered: u64,
    /// Seqs missing from the messages that an observer received.
    pub gaps: u64,
    /// Details of the first findings.
    pub findings: Vec<(ConversationId, Finding)>,
}

impl Report {
    /// Returns whether all invariants held.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.lost == 0 && self.duplicated == 0 && self.reordered == 0 && self.gaps == 0
    }

    pub(crate) fn add(&mut self, conversation: ConversationId, finding: Finding, count: u64) {
        *match finding.counter() {
            Counter::Lost => &mut self.lost,
            Counter::Duplicated => &mut self.duplicated,
            Counter::Reordered => &mut self.reordered,
            Counter::Gaps => &mut self.gaps,
        } += count;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push((conversation, finding));
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent, acked, lost, duplicated, reordered, gaps, findings } = self;
        write!(
            f,
            "{sent} sent, {acked} acked: {lost} lost, {duplicated} duplicated, {reordered} reordered, {gaps} gaps"
        )?;
        for (conversation, finding) in findings {
            write!(f, "\n  {conversation}: {finding:?}")?;
        }
        Ok(())
    }
}
