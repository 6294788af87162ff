//! The stream to a shard's voter in one region. The voter is the core that also relays the shard's
//! feed there and would take the shard over. Requests fail at once while there is no voter.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use conversation::shard::Voters;
use mesh::{Membership, Mesh, Receiver, Sender};
use parking_lot::Mutex;
use tasks::{Backoff, Tasks};
use telemetry::queue;
use tokio::sync::{mpsc, oneshot, watch};
use topology::placement::{self, LiveNodes};
use wire::stream::{FromVoter, Purpose, ToVoter, Vote};
use wire::{NodeId, RegionId, ShardId};

use super::Phase;

/// Maximum number of frames that wait to be sent. Further frames are dropped.
const QUEUED_MAX: usize = 128;
/// Maximum number of unanswered requests. Beyond that, the stream is replaced.
const UNANSWERED_MAX: usize = 4_096;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

type Unanswered = Mutex<HashMap<u64, oneshot::Sender<Vote>>>;

struct Outgoing {
    bytes: Bytes,
    reply: Option<(u64, oneshot::Sender<Vote>)>,
}

pub(super) struct Link {
    queue: mpsc::Sender<Outgoing>,
    /// `None` while there is no stream.
    is_near: watch::Receiver<Option<bool>>,
}

impl Link {
    /// Starts the link's task, which runs until the sender of `phase` is dropped.
    pub(super) fn start(
        mesh: &Mesh,
        tasks: &Tasks,
        shard: ShardId,
        voters: Voters,
        region: RegionId,
        rtt_min: Duration,
        mut phase: watch::Receiver<Phase>,
    ) -> Self {
        let (link, queued) = queue::channel("core_votes", QUEUED_MAX);
        let purpose = Purpose::Votes { shard, voters: voters.regions().collect() };
        let (measured, is_near) = watch::channel(None);
        let task = Task {
            is_near: measured,
            mesh: mesh.clone(),
            purpose,
            rtt_min,
            queued,
            phase: phase.clone(),
        };
        tasks.spawn("vote-link", async move {
            tokio::select! {
                () = task.run(shard, region) => {}
                _ = phase.wait_for(|_| false) => {}
            }
        });
        Self { queue: link, is_near }
    }

    /// Returns whether the region is so close that this core should access its replicas itself.
    pub(super) fn is_near(&self) -> bool {
        *self.is_near.borrow() == Some(true)
    }

    /// Waits until a voter is connected, and returns whether it is too far away to be near.
    pub(super) async fn is_distant(&self) -> bool {
        self.is_near.clone().wait_for(Option::is_some).await.is_ok_and(|it| *it == Some(false))
    }

    /// Queues an encoded request, even if the future is never polled.
    pub(super) fn call(
        &self,
        rid: u64,
        bytes: &Bytes,
    ) -> impl Future<Output = Option<Vote>> + use<> {
        let (reply, vote) = oneshot::channel();
        self.queue(Outgoing { bytes: bytes.clone(), reply: Some((rid, reply)) });
        async { vote.await.ok() }
    }

    /// Queues an encoded frame that has no response.
    pub(super) fn notify(&self, bytes: &Bytes) {
        self.queue(Outgoing { bytes: bytes.clone(), reply: None });
    }

    fn queue(&self, outgoing: Outgoing) {
        if self.queue.try_send(outgoing).is_err() {
            queue::dropped("core_votes");
        }
    }
}

struct Task {
    is_near: watch::Sender<Option<bool>>,
    mesh: Mesh,
    purpose: Purpose,
    rtt_min: Duration,
    queued: mpsc::Receiver<Outgoing>,
    phase: watch::Receiver<Phase>,
}

impl Task {
    async fn run(mut self, shard: ShardId, region: RegionId) {
        let mut membership = self.mesh.membership();
        loop {
            let current = voter(&membership.borrow_and_update(), shard, region);
            tokio::select! {
                () = self.keep_connected(current.as_ref()) => return,
                replaced = membership.wait_for(|it| voter(it, shard, region) != current) => {
                    if replaced.is_err() {
                        return;
                    }
                }
            }
        }
    }

    /// Returns once the link has been dropped.
    async fn keep_connected(&mut self, voter: Option<&NodeId>) {
        let mut backoff = BACKOFF;
        loop {
            self.is_near.send_replace(None);
            if let Some(voter) = voter
                && let Ok(channel) = self.mesh.open(voter, self.purpose.clone()).await
            {
                let ((sender, receiver), unanswered) = (channel.split(), Unanswered::default());
                tokio::select! {
                    _ = self.write(sender, &unanswered) => {}
                    () = read(receiver, &unanswered, &mut backoff) => {}
                }
            }
            tokio::select! {
                () = async { while self.queued.recv().await.is_some() {} } => return,
                () = backoff.pause(), if voter.is_some() => {}
            }
        }
    }

    async fn write(
        &mut self,
        mut sender: Sender,
        unanswered: &Unanswered,
    ) -> Result<(), mesh::SendError> {
        let mut batch = Vec::new();
        self.phase.mark_changed();
        while unanswered.lock().len() < UNANSWERED_MAX {
            tokio::select! {
                count = self.queued.recv_many(&mut batch, QUEUED_MAX) => if count == 0 { break },
                Ok(()) = self.phase.changed() => if *self.phase.borrow() == Phase::Recorded {
                    batch.push(Outgoing { bytes: ToVoter::Recorded.to_bytes(), reply: None });
                },
            }
            for Outgoing { bytes, reply } in batch.drain(..) {
                unanswered.lock().extend(reply);
                sender.feed(bytes).await?;
            }
            sender.flush().await?;
            let is_near = self.mesh.min_rtt(sender.peer()).is_some_and(|rtt| rtt < self.rtt_min);
            self.is_near.send_replace(Some(is_near));
        }
        Ok(())
    }
}

async fn read(mut receiver: Receiver, unanswered: &Unanswered, backoff: &mut Backoff) {
    while let Ok(Some(bytes)) = receiver.recv().await {
        match FromVoter::from_bytes(&bytes) {
            Ok(FromVoter::Reply { rid, vote }) => {
                backoff.reset();
                if let Some((reply, vote)) = unanswered.lock().remove(&rid).zip(vote) {
                    // Other regions may have completed the majority already.
                    let _ = reply.send(vote);
                }
            }
            Ok(FromVoter::Unknown(_)) => {}
            Err(error) => return tracing::warn!(%error, "malformed frame from a voter"),
        }
    }
}

/// Returns the shard's voter in a region.
fn voter(membership: &Membership, shard: ShardId, region: RegionId) -> Option<NodeId> {
    let nodes = membership.draining_flags().filter(|(node, _)| node.region == region);
    placement::voter(&shard, region, &LiveNodes::from_view(nodes))
}
