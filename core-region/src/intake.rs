//! Where frames of edges and of other cores enter, and where replies and the feed leave: the first
//! step of a message in its home region, and the last.
//!
//! One task accepts channels. A shard's channel becomes a reader, which decodes, checks who may ask
//! what ([`gate`]) and hands over to the owner task, and a writer, which empties the stream's
//! [`outbox`]. Neither decides anything about a conversation. A malformed frame closes its channel.
//! A full shard makes its readers wait, and so the mesh pushes back.

pub(crate) mod control;
pub(crate) mod gate;
mod replica;
mod stream;

use std::sync::Arc;

use mesh::Mesh;
use tasks::Tasks;
use tokio::sync::watch;
use topology::World;
use tracing::Instrument;
use wire::stream::Purpose;

use self::stream::Carried;
use crate::feed::relay::Relays;
use crate::limits::Limits;
use crate::replication::replica::Replica;
use crate::shard_table::{HandoffSenders, ShardTable};

/// What every task of the intake shares.
pub(crate) struct Intake {
    pub(crate) world: Arc<World>,
    pub(crate) mesh: Mesh,
    pub(crate) shard_table: Arc<ShardTable>,
    pub(crate) relays: Relays,
    pub(crate) handoffs: HandoffSenders,
    pub(crate) replica: Replica,
    pub(crate) limits: Arc<Limits>,
    pub(crate) tasks: Tasks,
    /// This core takes no more shards.
    pub(crate) draining: watch::Receiver<bool>,
}

/// Accepts channels until the mesh ends or the core stops.
pub(crate) async fn run(intake: Arc<Intake>) {
    let stopping = intake.tasks.stopping();
    while let Some(Some((peer, purpose, channel))) =
        stopping.run_until_cancelled(intake.mesh.accept()).await
    {
        let intake_of_channel = intake.clone();
        match purpose {
            Purpose::Shard(shard) => {
                let span = tracing::debug_span!("stream", %shard, %peer);
                intake.tasks.spawn(
                    "stream",
                    stream::run(intake_of_channel, Carried::All(shard), peer, channel)
                        .instrument(span),
                );
            }
            Purpose::Feed { shard, owner } => {
                let span = tracing::debug_span!("feed", %shard, %owner, %peer);
                let carried = Carried::Feed { shard, owner };
                intake.tasks.spawn(
                    "feed",
                    stream::run(intake_of_channel, carried, peer, channel).instrument(span),
                );
            }
            // The mesh refuses the unknown. Of the others, cores know nothing: dropped, they end.
            Purpose::Unknown(_) | Purpose::Presence | Purpose::Report | Purpose::Service => {}
            Purpose::Replica => {
                let span = tracing::debug_span!("replica", %peer);
                intake.tasks.spawn(
                    "replica",
                    replica::run(intake_of_channel, peer, channel).instrument(span),
                );
            }
            Purpose::Control => {
                let span = tracing::debug_span!("control", %peer);
                intake.tasks.spawn(
                    "control",
                    control::run(intake_of_channel, peer, channel).instrument(span),
                );
            }
        }
    }
}
