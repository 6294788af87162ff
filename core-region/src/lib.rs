//! The core node of a home region. It orders the messages of its shards, makes them durable and
//! delivers them to the edges.
//!
//! Each module depends only on modules further down this table.
//!
//! | module | purpose |
//! |---|---|
//! | `intake` | accepts mesh streams and authorizes their requests |
//! | `ownership` | claims and hands over shards, in agreement with the other cores |
//! | `step_down` | gives up this core's shards while it cannot commit |
//! | `owner` | one task per shard and term: decides, commits in batches, acknowledges |
//! | `votes` | collects the votes of regions for multi-region commits and takeovers |
//! | `feed` | delivers committed changes to subscribed streams, encoded once |
//! | `inbox_notifier` | the log consumer that updates users' inboxes |
//! | `heads` | exchanges the heads of conversations between cores, so that reads can stay in the region |
//! | `replication` | follows single-region shards of other regions; watermark, failover, salvage |
//! | `reads`, `projector` | read and write the projections of the log |
//! | `lease_renewal` | renews the timed lease of this process |
//! | `status`, `shard_table` | the state of each shard on this core |
//! | `input`, `outbox` | the request and response queues of a stream |
//!
//! All durable state is in the log. A core can be killed at any time, and the next owner of each
//! shard continues from the end of its log. The rules are in `conversation` and `topology`; this
//! crate owns the tasks, queues and clocks.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod clock;
mod core;
mod feed;
mod heads;
mod inbox_notifier;
mod input;
mod intake;
mod lease_renewal;
mod limits;
mod mutants;
mod outbox;
mod owner;
mod ownership;
mod projector;
mod reads;
mod replication;
mod restores;
#[cfg(test)]
mod samples;
mod shard_table;
mod status;
mod step_down;
mod votes;

pub use crate::core::{Core, CoreOptions};
pub use inbox_notifier::InboxNotifier;
pub use limits::Limits;
pub use replication::failover::{FailoverError, FailoverReport, ShardLossEstimate};
pub use replication::region_change;
pub use status::{
    ConsumerStatus, CoreStatus, FollowerStatus, ShardStatus, Stage, Stall, StallCause,
};
