//! The shard owner: a task that serves one shard for one term. Requests arrive through a bounded
//! queue, are validated against the state that includes all earlier requests, and are batched into
//! a frame. Several frames may be in flight to the log at once. A frame's replies and deliveries
//! are sent only after it commits, in slot order. The commit protocol (see
//! `docs/internals/design-rules.md`) is:
//!
//! 1. Append the frame at (slot, epoch) with a quorum write. If the outcome is unknown, retry the
//!    same frame in the same slot.
//! 2. Confirm ownership. Read the fence (the read must start after the append succeeded). A
//!    single-region shard that can fail over then checks the clock against the timed lease.
//!    By default, a multi-region shard instead collects the [votes](crate::votes) of the regions
//!    during step 1.
//! 3. If there is no newer epoch and the lease is valid, acknowledge the frame, publish it to the
//!    feed and project it. Otherwise stop and acknowledge nothing.
//!
//! Rejections and requests that change nothing write no frame, but their replies wait for step 2.
//!
//! The rules are implemented in [`conversation`]; these modules perform the I/O.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`warmup`], [`early_reads`] | Start the store reads of the first requests during a takeover or move |
//! | [`task`] | The select loop, which accepts requests and drives commits and projections |
//! | [`backlog`] | Requests that are queued while the owner is at capacity |
//! | [`held_reads`] | Reads that wait for messages which a voter may have delivered |
//! | [`requests`] | The ordered request queue of each conversation |
//! | [`cache`], [`entry`] | The in-memory conversations, bounded by count and bytes |
//! | [`load`], [`dedupe_lookup`], [`message_lookup`], [`conflict_lookup`] | Store reads that requests wait for |
//! | [`dedupe_preload`] | Preloads deduplication state, so that sends need no quorum read |
//! | [`prefetch`] | Selects the conversations to load at the start of a term |
//! | [`dispatch`] | Routes a request to its handler |
//! | [`decide`], [`query`], [`watch`] | The request handlers |
//! | [`scrub`] | Reads and decides the steps of a scrub |
//! | [`receipts`] | Schedules the commit and announcement of receipts |
//! | [`relocation`], [`moves`] | Moves conversations into and out of this shard |
//! | [`following`] | Moves conversations towards their senders |
//! | [`commit`] | Fills and writes frames |
//! | [`shedding`] | Sheds load while queueing delay is high |
//! | [`watchdog`] | Detects stalled writes |
//! | [`trimmer`] | Deletes old log rows |

mod backlog;
mod cache;
mod commit;
mod conflict_lookup;
mod decide;
mod dedupe_lookup;
mod dedupe_preload;
mod depths;
mod dispatch;
mod early_reads;
mod entry;
mod following;
mod held_reads;
mod load;
mod message_lookup;
mod moves;
mod prefetch;
mod query;
mod queued;
mod receipt_times;
mod receipts;
mod recent;
mod relocation;
mod requests;
mod rights;
mod scrub;
mod shedding;
mod streaming;
mod task;
mod trimmer;
mod warmup;
mod watch;
mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use conversation::shard::owner::Stopped;
use futures_util::future::BoxFuture;
use mesh::WallClock;
use store::Store;
use tasks::Tasks;
use tokio::sync::{Semaphore, mpsc, watch as tokio_watch};
use tokio::time::Instant;
use topology::World;
use wire::stream::StreamEnd;
use wire::{NodeId, NodeRole, RegionId, Restore, ShardId, Slot};

use crate::heads::Heads;
use crate::input::{Input, OwnerRequest};
use crate::lease_renewal::TimedLease;
use crate::limits::Limits;
use crate::outbox::Outbox;
use crate::status::Progress;
use crate::votes::VoteCollector;
use consumer::Consumers;
use shard_client::ShardClient;

pub(crate) use dedupe_preload::CORE_PRELOADS_MAX;
pub(crate) use task::OwnerTask;
pub(crate) use warmup::Warmup;

/// The configuration and dependencies of an owner task.
pub(crate) struct OwnerOptions {
    pub(crate) shard: ShardId,
    /// The regions of the shard's zone.
    pub(crate) zone: Vec<RegionId>,
    /// How long the log retains rows after all readers have passed them.
    pub(crate) log_retention: Duration,
    pub(crate) node: NodeId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) limits: Arc<Limits>,
    pub(crate) tasks: Tasks,
    pub(crate) shard_client: ShardClient,
    pub(crate) consumers: Consumers,
    pub(crate) progress: Arc<Progress>,
    pub(crate) world: Arc<World>,
    pub(crate) heads: Heads,
    /// One permit per page of deduplication state that this core is reading.
    pub(crate) preload_permits: Arc<Semaphore>,
    pub(crate) restore: Restore,
    /// The time from which all shards of this core count the intervals of their progress marks, so
    /// that the store can batch the writes.
    pub(crate) marks_origin: Instant,
    /// The source of message timestamps.
    pub(crate) wall_clock: WallClock,
    /// The timed lease of this process, or `None` if it holds none in this zone.
    pub(crate) timed_lease: Option<tokio_watch::Receiver<TimedLease>>,
    /// `None` unless the term commits by votes.
    pub(crate) collector: Option<Arc<VoteCollector>>,
}

/// The way in which a term ended.
pub(crate) enum TermEnd {
    /// Another owner has taken over. This owner acknowledges none of its pending changes.
    Fenced(Stopped),
    /// The term ended on request. All decided changes are committed, and this owner
    /// acknowledges nothing more.
    Drained {
        /// Every acknowledged change is before this slot.
        end: Option<Slot>,
        /// Projects the last frames and writes the checkpoint.
        flush: BoxFuture<'static, ()>,
    },
}

/// The streams that must still be notified that the term has ended.
pub(crate) struct ShutdownNotice {
    streams: Vec<Arc<Outbox>>,
    inputs: mpsc::Receiver<Input>,
}

impl ShutdownNotice {
    /// Closes the streams of edges.
    pub(crate) fn end_edges(&self, end: &StreamEnd) {
        let edges = self.streams.iter().filter(|stream| stream.peer().role == NodeRole::Edge);
        edges.for_each(|stream| stream.end(end.clone()));
    }

    /// Closes all streams of the term.
    pub(crate) fn end(mut self, end: &StreamEnd) {
        for stream in self.streams {
            stream.end(end.clone());
        }
        self.inputs.close();
        while let Ok(input) = self.inputs.try_recv() {
            if matches!(input.request, OwnerRequest::Attach) {
                input.from.end(end.clone());
            }
        }
    }
}
