//! Decodes lease rows in the format that was used before timed leases existed.

use conversation::shard::{Acting, FenceMode, Lease, Nonce, Starts};
use serde::Deserialize;
use wire::{Epoch, NodeId};

#[derive(Deserialize)]
struct Untimed {
    epoch: Epoch,
    owner: Option<NodeId>,
    nonce: Nonce,
    sealed: bool,
    starts: Starts,
    fence_mode: FenceMode,
}

/// Returns `None` if the bytes are not a row in the old format.
pub(super) fn read(bytes: &[u8]) -> Option<Lease> {
    let row: Untimed = postcard::from_bytes(bytes).ok()?;
    let Untimed { epoch, owner, nonce, sealed, starts, fence_mode } = row;
    // Region failover did not exist then, so all terms ran in the region of the last claimant.
    let region = starts.last().and(owner.as_ref()).map(|owner| owner.region);
    let acting = region.map(|region| Acting { region, fence_mode });
    Some(Lease { epoch, owner, nonce, sealed, starts, fence_mode, acting, ..Lease::default() })
}
