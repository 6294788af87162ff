//! Cases for the shard lease and the fence.

use conversation::shard::{Cas, FenceMode, Lease, Nonce};
use futures_util::future::join_all;
use wire::{Durability, Epoch, Era, NodeId, Restore, Slot};

use super::{Fixture, REGIONS};

pub(super) async fn cases(fixture: &Fixture<'_>) {
    an_unclaimed_shard_has_the_default_lease_and_no_fence(fixture).await;
    a_claim_takes_the_next_term_once(fixture).await;
    exactly_one_of_many_concurrent_claims_is_applied(fixture).await;
    only_the_current_claim_can_be_sealed_and_only_once(fixture).await;
    the_fence_only_rises_and_every_region_sees_it(fixture).await;
    only_one_claim_enters_an_era(fixture).await;
    the_key_record_changes_only_from_the_observed_state(fixture).await;
}

async fn the_key_record_changes_only_from_the_observed_state(fixture: &Fixture<'_>) {
    let (store, zone) = (fixture.store(1), super::NARROW_ZONE);
    assert_eq!(store.key_record(zone).await, Ok(None));
    for (observed, record, outcome) in [
        (Some(vec![1]), 2, Cas::Refused),
        (None, 1, Cas::Applied),
        (None, 3, Cas::Refused),
        (Some(vec![1]), 2, Cas::Applied),
        (Some(vec![1]), 3, Cas::Refused),
    ] {
        assert_eq!(store.swap_key_record(zone, observed, vec![record]).await, Ok(outcome));
    }
    assert_eq!(store.key_record(zone).await, Ok(Some(vec![2])));
    assert_eq!(store.local().key_record(zone).await, Ok(Some(vec![2])));
    assert!(fixture.store(2).key_record(zone).await.is_err(), "region 2 is outside the zone");
}

async fn only_one_claim_enters_an_era(fixture: &Fixture<'_>) {
    let (store, owner, zone) = (fixture.store(1), node(1, "a"), super::NARROW_ZONE);
    for shard in fixture.shards() {
        for (nonce, era, outcome) in
            [(1, 1, Cas::Applied), (2, 1, Cas::Refused), (3, 3, Cas::Applied), (4, 2, Cas::Refused)]
        {
            let claim = store.claim(shard, Era(era).floor(), &owner, Nonce(nonce), FenceMode::Read);
            assert_eq!(claim.await, Ok(outcome));
        }
        assert_eq!(store.lease(shard).await.map(|it| it.epoch), Ok(Era(3).floor().next()));
    }
    let restore = Restore { era: Era(2), shared_until_ms: Some(7) };
    assert_eq!(crate::restore::last(&*store, zone).await, Ok(Restore::default()));
    assert_eq!(crate::restore::record(&*store, zone, restore).await, Ok(()));
    assert_eq!(crate::restore::last(&*store, zone).await, Ok(restore));
}

fn node(region: u16, name: &str) -> NodeId {
    format!("r{region}/core/{name}").parse().expect("valid node id")
}

async fn an_unclaimed_shard_has_the_default_lease_and_no_fence(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        assert_eq!(fixture.store(1).lease(shard).await, Ok(Lease::default()));
        assert_eq!(fixture.store(1).fence(shard).await, Ok(Epoch(0)));
    }
}

async fn a_claim_takes_the_next_term_once(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let (one, two) = (fixture.store(1), fixture.store(2));
        assert_eq!(
            one.claim(shard, Epoch(0), &node(1, "a"), Nonce(7), FenceMode::Read).await,
            Ok(Cas::Applied)
        );
        assert_eq!(
            two.claim(shard, Epoch(0), &node(2, "b"), Nonce(8), FenceMode::Read).await,
            Ok(Cas::Refused),
            "{shard}"
        );
        let lease = fixture.store(3).lease(shard).await.expect("readable");
        assert_eq!(
            (lease.epoch, lease.owner, lease.nonce),
            (Epoch(1), Some(node(1, "a")), Nonce(7))
        );
        assert!(!lease.sealed);
        assert_eq!(
            two.claim(shard, Epoch(1), &node(2, "b"), Nonce(8), FenceMode::Read).await,
            Ok(Cas::Applied)
        );
        assert_eq!(
            one.lease(shard).await.map(|lease| (lease.epoch, lease.nonce)),
            Ok((Epoch(2), Nonce(8)))
        );
    }
}

async fn exactly_one_of_many_concurrent_claims_is_applied(fixture: &Fixture<'_>) {
    let shard = fixture.shard(Durability::MultiRegion);
    for epoch in 0..8 {
        let claims = (0..12u16).map(|n| {
            let region = REGIONS[usize::from(n) % 3].0;
            let store = fixture.store(region);
            async move {
                let nonce = Nonce(u128::from(epoch * 100 + u64::from(n)));
                (
                    nonce,
                    store
                        .claim(shard, Epoch(epoch), &node(region, "a"), nonce, FenceMode::Read)
                        .await,
                )
            }
        });
        let results = join_all(claims).await;
        let applied: Vec<Nonce> = results
            .iter()
            .filter(|(_, cas)| *cas == Ok(Cas::Applied))
            .map(|(nonce, _)| *nonce)
            .collect();
        assert_eq!(applied.len(), 1, "{results:?}");
        let lease = fixture.store(1).lease(shard).await.expect("readable");
        assert_eq!((lease.epoch, lease.nonce), (Epoch(epoch + 1), applied[0]));
    }
}

async fn only_the_current_claim_can_be_sealed_and_only_once(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let store = fixture.store(1);
        store
            .claim(shard, Epoch(0), &node(1, "a"), Nonce(1), FenceMode::Read)
            .await
            .expect("claimed");
        assert_eq!(
            store.seal(shard, Epoch(1), Nonce(2), Slot(0)).await,
            Ok(Cas::Refused),
            "wrong nonce"
        );
        assert_eq!(
            store.seal(shard, Epoch(2), Nonce(1), Slot(0)).await,
            Ok(Cas::Refused),
            "wrong epoch"
        );
        assert_eq!(store.seal(shard, Epoch(1), Nonce(1), Slot(4)).await, Ok(Cas::Applied));
        assert_eq!(
            store.seal(shard, Epoch(1), Nonce(1), Slot(5)).await,
            Ok(Cas::Refused),
            "already sealed"
        );
        store
            .claim(shard, Epoch(1), &node(2, "b"), Nonce(3), FenceMode::Read)
            .await
            .expect("claimed");
        let lease = fixture.store(3).lease(shard).await.expect("readable");
        assert!(!lease.sealed);
        assert_eq!(lease.starts.get(Epoch(1)), Some(Slot(4)), "a claim preserves the epoch starts");
        assert_eq!(
            store.seal(shard, Epoch(1), Nonce(1), Slot(9)).await,
            Ok(Cas::Refused),
            "superseded by a later claim"
        );
        assert_eq!(store.seal(shard, Epoch(2), Nonce(3), Slot(9)).await, Ok(Cas::Applied));
        let starts: Vec<_> = store.lease(shard).await.expect("readable").starts.iter().collect();
        assert_eq!(starts, vec![(Epoch(1), Slot(4)), (Epoch(2), Slot(9))]);
    }
}

async fn the_fence_only_rises_and_every_region_sees_it(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        for (write, expected) in [(3, 3), (2, 3), (3, 3), (7, 7), (1, 7)] {
            fixture.store(2).write_fence(shard, Epoch(write)).await.expect("written");
            for region in REGIONS {
                assert_eq!(
                    fixture.store(region.0).fence(shard).await,
                    Ok(Epoch(expected)),
                    "{shard}"
                );
            }
        }
    }
}
