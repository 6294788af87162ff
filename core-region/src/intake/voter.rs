//! Casts this region's [votes](crate::votes) for a shard that another region serves.
//!
//! Once this region's vote and the owner's form a majority, the frame is committed, although the
//! owner does not know that yet. Its messages then go straight to this region's feed relay (V4).
//!
//! If the owner goes silent, the voter collects the missing votes for its last frames while the
//! failure is being detected, which saves the takeover two round trips (T5).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use conversation::log::LogFrame;
use conversation::shard::votes::LEARNER_SLOTS_MAX;
use conversation::shard::{Learner, Voters};
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use mesh::Channel;
use store::Store;
use wire::change::Event;
use wire::command::Delivery;
use wire::limits::MESH_FRAME_BYTES;
use wire::stream::{FromVoter, ToVoter, Vote, VoteRequest};
use wire::{Durability, NodeId, Position, RegionId, ShardId};

use super::{Intake, gate};
use crate::mutants;
use crate::votes::Traces;

/// Maximum number of concurrent store operations per stream. Further requests are rejected, so a
/// slow region builds no backlog.
const OPERATIONS_MAX: usize = 64;

/// Serves the stream until the peer closes it.
pub(super) async fn run(
    intake: Arc<Intake>,
    shard: ShardId,
    voters: Vec<RegionId>,
    owner: NodeId,
    channel: Channel,
) {
    let Some(voters) = Voters::new(voters).filter(|_| may_request(&intake, shard, &owner)) else {
        return tracing::warn!(
            "rejected a request for votes from a node that may not own the shard"
        );
    };
    let (mut sender, mut receiver) = channel.split();
    let mut voter = Voter {
        region_store: intake.store.local(),
        intake,
        shard,
        owner: owner.clone(),
        published: Position::default(),
        learner: Learner::new(voters),
        undecided: BTreeMap::new(),
        operations: FuturesUnordered::new(),
    };
    let mesh = voter.intake.mesh.clone();
    let mut silence = std::pin::pin!(mesh.wait_until_silent(&owner));
    loop {
        let reply = tokio::select! {
            biased;
            Some(cast) = voter.operations.next() => cast.map(|cast| voter.on_cast(cast)),
            received = receiver.recv() => {
                let Ok(Some(bytes)) = received else { return };
                match ToVoter::from_bytes(&bytes) {
                    Ok(frame) => voter.on_frame(frame),
                    Err(error) => return tracing::warn!(%error, "malformed frame, closing the stream"),
                }
            }
            () = &mut silence => {
                silence.set(mesh.wait_until_silent(&owner));
                voter.complete_votes(voters);
                None
            }
        };
        voter.publish_committed();
        if let Some(reply) = reply
            && sender.send(reply).await.is_err()
        {
            return;
        }
    }
}

fn may_request(intake: &Intake, shard: ShardId, peer: &NodeId) -> bool {
    shard.durability == Durability::MultiRegion
        && intake.world.has_shard(&shard)
        && [peer, intake.mesh.node()].iter().all(|node| gate::may_own(&intake.world, &shard, node))
}

struct Voter {
    intake: Arc<Intake>,
    region_store: Arc<dyn Store>,
    shard: ShardId,
    owner: NodeId,
    learner: Learner,
    /// The last position that was passed to the standby.
    published: Position,
    /// The newest frames that are not known to be committed.
    undecided: BTreeMap<Position, (Bytes, Traces)>,
    operations: FuturesUnordered<BoxFuture<'static, Option<Cast>>>,
}

/// The result of a request.
struct Cast {
    rid: u64,
    appended: Option<Position>,
    vote: Option<Vote>,
}

impl Voter {
    /// Returns the response if it is immediate.
    fn on_frame(&mut self, frame: ToVoter) -> Option<Bytes> {
        let is_full = self.operations.len() >= OPERATIONS_MAX;
        match frame {
            ToVoter::Request { rid, .. } if is_full => {
                telemetry::queue::dropped("core_votes");
                return Some(reply(rid, None));
            }
            ToVoter::Request { rid, request, traces } => self.start_vote(rid, request, traces),
            ToVoter::Voted { at, committed } => {
                self.learner.on_committed(Position { slot: committed, ..at });
                self.learner.on_vote(at, self.owner.region, at.epoch);
            }
            ToVoter::Recorded if !is_full => {
                let intake = self.intake.clone();
                let shard = self.shard;
                self.operations.push(Box::pin(async move {
                    intake.standby.set_lease(shard, intake.store.lease(shard).await.ok()?);
                    None
                }));
            }
            ToVoter::Recorded | ToVoter::Unknown(_) => {}
        }
        None
    }

    fn start_vote(&mut self, rid: u64, request: VoteRequest, traces: Traces) {
        let mut appended = None;
        if let VoteRequest::Append { at, frame } = &request {
            appended = Some(*at);
            self.undecided.insert(*at, (frame.clone(), traces));
            if self.undecided.len() > LEARNER_SLOTS_MAX {
                self.undecided.pop_first();
            }
        }
        let store = self.region_store.clone();
        let shard = self.shard;
        self.operations.push(Box::pin(async move {
            let vote = store::votes::vote(&*store, shard, &request).await;
            let vote = vote.inspect_err(|error| tracing::debug!(%error, "failed to vote")).ok();
            Some(Cast { rid, appended, vote })
        }));
    }

    /// Starts to collect votes for the term's undecided frames that this region has stored.
    fn complete_votes(&self, voters: Voters) {
        let intake = self.intake.clone();
        let shard = self.shard;
        let mut learner = self.learner.clone();
        let Position { epoch, slot } = learner.committed();
        // Without a mark from the owner, these would be the oldest frames instead of the newest.
        if slot.0 == 0 {
            return;
        }
        self.operations.push(Box::pin(async move {
            let store = &*intake.store;
            let rows = store.local().read_log(shard, slot, LEARNER_SLOTS_MAX).await.ok()?;
            let ballots =
                rows.into_iter().filter(|row| row.at.epoch == epoch).map(|row| async move {
                    let request = VoteRequest::Append { at: row.at, frame: row.frame };
                    (row.at, store::votes::from_majority(store, shard, voters, &request).await)
                });
            for (at, votes) in join_all(ballots).await {
                for (region, vote) in votes.unwrap_or_default() {
                    learner.on_vote(at, region, vote.fence);
                }
            }
            intake.standby.raise_committed(shard, learner.committed());
            None
        }));
    }

    fn on_cast(&mut self, Cast { rid, appended, vote }: Cast) -> Bytes {
        if let (Some(at), Some(vote)) = (appended, &vote) {
            self.learner.on_vote(at, self.intake.mesh.node().region, vote.fence);
        }
        reply(rid, vote)
    }

    fn publish_committed(&mut self) {
        let committed = self.learner.committed();
        if std::mem::replace(&mut self.published, committed) != committed {
            self.intake.standby.raise_committed(self.shard, committed);
        }
        while let Some(first) = self.undecided.first_entry()
            && (*first.key() < committed || mutants::is_active("delivered-without-majority"))
        {
            let (at, (frame, traces)) = first.remove_entry();
            if at.epoch == committed.epoch {
                self.intake
                    .relays
                    .publish_early(self.shard, &self.owner, || messages(&frame, &traces));
            }
        }
    }
}

fn reply(rid: u64, vote: Option<Vote>) -> Bytes {
    let bytes = FromVoter::Reply { rid, vote }.to_bytes();
    if bytes.len() <= MESH_FRAME_BYTES { bytes } else { reply(rid, None) }
}

/// Returns the new messages of a frame. Other changes may need state that only the owner has.
fn messages(frame: &Bytes, traces: &Traces) -> Vec<Delivery> {
    let changes = LogFrame::from_bytes(frame).map(|frame| frame.changes).unwrap_or_default();
    let trace = |index| traces.iter().find(|(traced, _)| *traced == index).map(|(_, span)| *span);
    let changes = changes.into_iter().enumerate();
    changes
        .filter(|(_, change)| matches!(change.event, Event::Message(_)))
        .map(|(index, change)| Delivery { change, view: None, trace: trace(index) })
        .collect()
}
