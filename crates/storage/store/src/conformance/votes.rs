//! Cases for multi-region shards that commit by the votes of regions.

use bytes::Bytes;
use conversation::shard::{Cas, Claimant, FastTakeover, FenceMode, Lease, Nonce, Voters};
use wire::limits::SLOTS_PER_CHUNK;
use wire::stream::VoteRequest;
use wire::{Durability, Epoch, NodeId, RegionId, ShardId, Slot};

use super::{Fixture, REGIONS, at};
use crate::{Store, votes};

pub(super) async fn cases(fixture: &Fixture<'_>) {
    a_voting_term_is_sealed_once_and_its_voters_outlast_the_next_claim(fixture).await;
    only_one_fast_takeover_succeeds_and_it_stops_votes_and_trims(fixture).await;
    a_promise_contains_every_row_that_it_claims_to_cover(fixture).await;
    an_unrecorded_term_is_found_once_it_has_appended(fixture).await;
}

fn voters() -> Voters {
    Voters::new(REGIONS).expect("three regions")
}

fn node() -> NodeId {
    "r1/core/1".parse().expect("a valid ID")
}

fn append(epoch: u64, slot: u64) -> VoteRequest {
    VoteRequest::Append { at: at(epoch, slot), frame: Bytes::from_static(b"frame") }
}

/// Starts a voting term at epoch 1. Returns the lease row before and after the seal.
async fn seal(store: &dyn Store, shard: ShardId) -> (Lease, Lease) {
    store.claim(shard, Epoch(0), &node(), Nonce(1), FenceMode::Read).await.expect("claimed");
    let claimed = store.lease(shard).await.expect("read");
    let voting = Lease { fence_mode: FenceMode::Votes(voters()), ..claimed.clone() };
    let sealed = voting.sealed_at(shard.durability, Epoch(1), Nonce(1), Slot(0)).expect("unsealed");
    assert_eq!(store.swap_lease(shard, &claimed, &sealed).await, Ok(Cas::Applied));
    (claimed, sealed)
}

async fn a_voting_term_is_sealed_once_and_its_voters_outlast_the_next_claim(fixture: &Fixture<'_>) {
    let (store, shard) = (fixture.store(2), fixture.shard(Durability::MultiRegion));
    let (claimed, sealed) = seal(&*fixture.store(1), shard).await;
    assert_eq!(store.swap_lease(shard, &claimed, &claimed).await, Ok(Cas::Refused));
    assert_eq!(store.lease(shard).await.as_ref(), Ok(&sealed));
    store.claim(shard, Epoch(1), &node(), Nonce(2), FenceMode::Read).await.expect("claimed");
    assert_eq!(store.swap_lease(shard, &sealed, &sealed).await, Ok(Cas::Refused));
    assert_eq!(store.lease(shard).await.map(|lease| lease.voters()), Ok(Some(voters())));
}

async fn only_one_fast_takeover_succeeds_and_it_stops_votes_and_trims(fixture: &Fixture<'_>) {
    let (store, shard) = (fixture.store(1), fixture.shard(Durability::MultiRegion));
    let (_, lease) = seal(&*store, shard).await;
    let collect = async |region, request: VoteRequest| {
        votes::from_majority(&*fixture.store(region), shard, voters(), &request)
            .await
            .expect("voted")
    };
    assert!(voters().accept(Epoch(1), &collect(1, append(1, 0)).await));
    assert_eq!(votes::may_trim(&*store, shard, &lease, at(1, 0)).await, Ok(true));
    for (region, nonce, start) in [(2, 50, Some(Slot(1))), (3, 40, None), (1, 60, None)] {
        let claimant = Claimant::untimed(Nonce(nonce), RegionId(region), shard.durability);
        let claimant = Claimant { fence_mode: lease.fence_mode, ..claimant };
        let takeover = FastTakeover::new(&lease, &claimant).expect("a voting term");
        let opening =
            takeover.resolve(&node(), &collect(region, takeover.prepare()).await, [None; 2]);
        assert_eq!(opening.map(|opening| opening.term.start), start, "nonce {nonce}");
    }
    assert!(!voters().accept(Epoch(1), &collect(1, append(1, 1)).await));
    assert_eq!(votes::may_trim(&*store, shard, &lease, at(1, 1)).await, Ok(false));
}

async fn a_promise_contains_every_row_that_it_claims_to_cover(fixture: &Fixture<'_>) {
    let shard = fixture.shard(Durability::MultiRegion);
    let region = votes::in_region(&*fixture.store(1), RegionId(2));
    let slots = [SLOTS_PER_CHUNK - 1, 2 * SLOTS_PER_CHUNK - 2, 9 * SLOTS_PER_CHUNK];
    for slot in slots {
        votes::vote(&*region, shard, &append(1, slot)).await.expect("voted");
    }
    let prepare = VoteRequest::Prepare { epoch: Epoch(2), bids: None, from: None };
    let promise = votes::vote(&*region, shard, &prepare).await.expect("prepared").promise;
    let found: Vec<u64> = promise.rows.iter().map(|(at, _)| at.slot.0).collect();
    let covered: Vec<u64> = slots.into_iter().filter(|slot| *slot < promise.until.0).collect();
    assert!(found == covered && found.len() >= 2, "{found:?} until {:?}", promise.until);
}

async fn an_unrecorded_term_is_found_once_it_has_appended(fixture: &Fixture<'_>) {
    let (store, shard) = (fixture.store(1), fixture.shard(Durability::MultiRegion));
    seal(&*store, shard).await;
    for (request, last) in [(VoteRequest::Open(at(2, 5)), at(1, 0)), (append(2, 5), at(2, 5))] {
        votes::write(&*store, shard, &request).await.expect("written");
        let lease = votes::lease_with_opening(&*fixture.store(3), shard).await.expect("read");
        assert_eq!(lease.starts.last(), Some((last.epoch, last.slot)));
    }
}
