//! The depths of the owner task's queues, for metrics.

use conversation::receipts::Uncommitted;
use telemetry::queue::{self, Depth};

use crate::limits::Limits;

pub(super) struct Depths {
    pub(super) backlog: Depth,
    pub(super) conversations: Depth,
    pub(super) receipts: Depth,
    pub(super) projector: Depth,
}

impl Depths {
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            backlog: queue::depth("core_backlog", limits.backlog_per_shard),
            conversations: queue::depth("core_conversations", limits.gated_per_shard),
            receipts: queue::depth("core_receipts", Uncommitted::CAPACITY),
            projector: queue::depth("core_projector", limits.changes_unprojected),
        }
    }
}
