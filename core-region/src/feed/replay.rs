//! Replays past changes for a watch from the projections, from the last change that the edge has up
//! to the head at which the watch started. The stream's outbox provides backpressure.

use std::sync::Arc;

use store::Store;
use tokio::sync::Semaphore;
use wire::change::Recorded;
use wire::command::{Delivery, View};
use wire::{ConversationId, Epoch, Slot};

use crate::outbox::Outbox;
use consumer::Projected;
use consumer::retry::retry_forever;

/// Number of changes per read.
const PAGE: usize = 64;

/// The parameters of a replay.
pub(crate) struct Replay {
    pub(crate) to: Arc<Outbox>,
    pub(crate) conversation: ConversationId,
    pub(crate) generation: u64,
    /// The start of the range, exclusive.
    pub(crate) after: After,
    /// The end of the range, inclusive. This version is committed.
    pub(crate) up_to_ver: u64,
    /// The conversation at `up_to_ver` or slightly later. It is attached to membership changes.
    pub(crate) view: Option<Box<View>>,
}

/// The last change that an edge has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct After {
    pub(crate) ver: u64,
    /// The epoch of that change, if the edge knows it.
    pub(crate) epoch: Option<Epoch>,
}

impl After {
    /// Returns whether the edge may have received a change that was lost when a later term started.
    pub(crate) fn may_be_lost(self, head_epoch: Epoch) -> bool {
        self.epoch.is_some_and(|epoch| epoch < head_epoch)
    }
}

/// The result of a replay.
pub(crate) struct Done {
    pub(crate) conversation: ConversationId,
    pub(crate) generation: u64,
    /// Whether all changes were queued in the outbox, in order.
    pub(crate) complete: bool,
}

/// Runs a replay once all slots before `committed` are projected.
pub(crate) async fn run(
    store: Arc<dyn Store>,
    read_permits: Arc<Semaphore>,
    mut projected: Projected,
    committed: Slot,
    replay: Replay,
) -> Done {
    let complete = projected.wait_for(committed).await.is_ok()
        && deliver(&store, &read_permits, &replay).await.is_some();
    Done { conversation: replay.conversation, generation: replay.generation, complete }
}

/// Returns the last `ver` that the edge has in common with this log, given that the edge's last
/// change is from `epoch`. This is the last change from that epoch or an earlier one, up to the
/// edge's version.
async fn last_common_ver(
    store: &Arc<dyn Store>,
    read_permits: &Semaphore,
    replay: &Replay,
    epoch: Epoch,
) -> Option<u64> {
    let mut up_to = replay.after.ver.min(replay.up_to_ver);
    let mut step = 1;
    while up_to > 0 {
        let from = up_to.saturating_sub(step);
        let page = read_changes(store, read_permits, replay, from, step).await?;
        let common =
            page.iter().take_while(|change| change.ver <= up_to && change.epoch <= epoch).last();
        match common {
            Some(common) => return Some(common.ver),
            None => up_to = from,
        }
        step = PAGE as u64;
    }
    Some(0)
}

/// Reads a page of changes. Returns `None` if the store is corrupt.
async fn read_changes(
    store: &Arc<dyn Store>,
    read_permits: &Semaphore,
    replay: &Replay,
    after_ver: u64,
    limit: u64,
) -> Option<Vec<Recorded>> {
    let limit = usize::try_from(limit).map_or(PAGE, |limit| limit.min(PAGE));
    // An outage of cold history must not keep the permit from other reads.
    let attempt = || async {
        let _permit = read_permits.acquire().await;
        store.changes(replay.conversation, after_ver, limit).await
    };
    let page = retry_forever(attempt).await;
    page.inspect_err(
        |error| tracing::warn!(%error, conversation = %replay.conversation, "failed to read changes for a replay"),
    )
    .ok()
}

/// Queues the replayed changes in the outbox. Returns `None` if the store is corrupt or a change is
/// missing.
async fn deliver(store: &Arc<dyn Store>, read_permits: &Semaphore, replay: &Replay) -> Option<()> {
    let mut last = match replay.after.epoch {
        Some(epoch) => last_common_ver(store, read_permits, replay, epoch).await?,
        None => replay.after.ver,
    };
    while last < replay.up_to_ver {
        let page = read_changes(store, read_permits, replay, last, replay.up_to_ver - last).await?;
        if page.first()?.ver != last + 1 {
            tracing::error!(
                conversation = %replay.conversation,
                after = last,
                "gap in the projected changes, ending the watch"
            );
            return None;
        }
        for change in page {
            if change.ver != last + 1 || change.ver > replay.up_to_ver {
                break;
            }
            last = change.ver;
            let view = change.event.view_needed().then(|| replay.view.clone()).flatten();
            replay.to.deliver_or_wait(&Delivery::encode(&change, &view, None)).await;
        }
    }
    Some(())
}
