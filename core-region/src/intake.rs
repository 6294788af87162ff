//! Receives frames from edges and other cores, and sends back replies and the feed. This is the
//! first and the last step of a message in its home region.
//!
//! One task accepts channels. Each shard channel gets a reader and a writer. The reader decodes
//! frames, authorizes them ([`gate`]) and passes them to the owner task. The writer drains the
//! stream's [outbox](crate::outbox). Neither makes decisions about conversations. A malformed frame
//! closes its channel. When a shard's queue is full, its readers wait, which applies backpressure
//! through the mesh.

mod commits;
pub(crate) mod control;
pub(crate) mod gate;
mod replica;
mod stream;
mod voter;

use std::sync::Arc;

use mesh::Mesh;
use store::Store;
use tasks::Tasks;
use topology::World;
use tracing::Instrument;
use wire::stream::Purpose;

use self::stream::StreamKind;
use crate::feed::relay::Relays;
use crate::heads::Heads;
use crate::limits::Limits;
use crate::replication::replica::Replica;
use crate::shard_table::{HandoffSenders, ShardTable};
use crate::votes::Standby;

/// State shared by all intake tasks.
pub(crate) struct Intake {
    pub(crate) world: Arc<World>,
    pub(crate) mesh: Mesh,
    pub(crate) shard_table: Arc<ShardTable>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) standby: Standby,
    pub(crate) relays: Relays,
    pub(crate) handoffs: HandoffSenders,
    pub(crate) replica: Replica,
    pub(crate) heads: Heads,
    pub(crate) limits: Arc<Limits>,
    pub(crate) tasks: Tasks,
}

/// Accepts channels until the mesh shuts down or the core stops.
pub(crate) async fn run(intake: Arc<Intake>) {
    let stopping = intake.tasks.stopping();
    while let Some(Some((peer, purpose, channel))) =
        stopping.run_until_cancelled(intake.mesh.accept()).await
    {
        let tasks = &intake.tasks;
        let intake = intake.clone();
        match purpose {
            Purpose::Shard(shard) => {
                let span = tracing::debug_span!("stream", %shard, %peer);
                let run = stream::run(intake, StreamKind::All(shard), peer, channel);
                tasks.spawn("stream", run.instrument(span));
            }
            Purpose::Feed { shard, owner } => {
                let span = tracing::debug_span!("feed", %shard, %owner, %peer);
                let stream_kind = StreamKind::FeedBatch { shard, owner };
                let run = stream::run(intake, stream_kind, peer, channel);
                tasks.spawn("feed", run.instrument(span));
            }
            Purpose::Votes { shard, voters } => {
                let span = tracing::debug_span!("voter", %shard, %peer);
                let run = voter::run(intake, shard, voters, peer, channel);
                tasks.spawn_until_stop("voter", run.instrument(span));
            }
            Purpose::Commits(shard) => {
                tasks.spawn_until_stop("commits", commits::run(intake, shard, peer, channel));
            }
            // The mesh rejects unknown purposes. Cores do not serve the others, and dropping a
            // channel closes it.
            Purpose::Unknown(_) | Purpose::Presence | Purpose::Report | Purpose::Service => {}
            Purpose::Replica => {
                let span = tracing::debug_span!("replica", %peer);
                let run = replica::run(intake, peer, channel);
                tasks.spawn("replica", run.instrument(span));
            }
            Purpose::Control => {
                let span = tracing::debug_span!("control", %peer);
                let run = control::run(intake, peer, channel);
                tasks.spawn("control", run.instrument(span));
            }
        }
    }
}
