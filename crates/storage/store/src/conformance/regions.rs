//! Cases for the cross-region support of single-region shards: core leases, releases, forks, and
//! the quorum of a specific region.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use conversation::log::LogRow;
use conversation::shard::{Beat, Cas, CoreLease, FenceMode, Nonce};
use futures_util::future::join_all;
use wire::{Durability, Epoch, NodeId, RegionId, Slot, ZoneId};

use super::{Fixture, NARROW_ZONE, WIDE_ZONE, at};
use crate::contract::{CoreKey, StoreError};

/// Time within which an asynchronously replicated write must arrive.
pub(super) const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn cases(fixture: &Fixture<'_>) {
    a_core_is_registered_once_and_renewed_beat_by_beat(fixture).await;
    renewing_and_breaking_a_core_lease_exclude_each_other(fixture).await;
    exactly_one_of_a_concurrent_renewal_and_break_is_applied(fixture).await;
    the_cores_of_a_region_are_listed_and_no_others(fixture).await;
    a_claim_records_the_fence_mode_of_its_term(fixture).await;
    a_release_persists_until_the_next_seal(fixture).await;
    a_seal_in_another_region_marks_a_fork_and_its_owner_closes_it(fixture).await;
    failover_and_failback_are_visible_in_every_region(fixture).await;
    single_region_writes_commit_locally_and_replicate_later(fixture).await;
    a_local_view_reads_both_durabilities_from_its_own_region(fixture).await;
    regions_outside_the_zone_are_rejected(fixture).await;
}

fn node(region: u16, name: &str) -> NodeId {
    format!("r{region}/core/{name}").parse().expect("valid node id")
}

fn core(region: u16, incarnation: u128) -> CoreKey {
    CoreKey { zone: WIDE_ZONE, region: RegionId(region), incarnation: Nonce(incarnation) }
}

async fn a_core_is_registered_once_and_renewed_beat_by_beat(fixture: &Fixture<'_>) {
    let (store, holder, incarnation, key) =
        (fixture.store(1), node(1, "renewed"), Nonce(101), core(1, 101));
    assert_eq!(store.core_lease(key).await, Ok(None));
    assert_eq!(
        store.renew_core(WIDE_ZONE, &holder, incarnation, Beat(0)).await,
        Ok(Cas::Refused),
        "not registered"
    );
    assert_eq!(store.break_core(key, Beat(0)).await, Ok(Cas::Refused), "not registered");
    assert_eq!(store.register_core(WIDE_ZONE, &holder, incarnation).await, Ok(Cas::Applied));
    assert_eq!(
        store.register_core(WIDE_ZONE, &holder, incarnation).await,
        Ok(Cas::Refused),
        "already registered"
    );
    assert_eq!(
        store.renew_core(WIDE_ZONE, &holder, incarnation, Beat(2)).await,
        Ok(Cas::Refused),
        "wrong beat"
    );
    assert_eq!(store.renew_core(WIDE_ZONE, &holder, incarnation, Beat(1)).await, Ok(Cas::Applied));
    assert_eq!(
        store.renew_core(WIDE_ZONE, &holder, incarnation, Beat(1)).await,
        Ok(Cas::Refused),
        "a beat is never used twice"
    );
    let lease = CoreLease { node: holder, incarnation, beat: Beat(2), broken: false };
    assert_eq!(
        fixture.store(3).core_lease(key).await,
        Ok(Some(lease)),
        "every region sees the lease"
    );
}

async fn renewing_and_breaking_a_core_lease_exclude_each_other(fixture: &Fixture<'_>) {
    let (store, claimant, holder, incarnation, key) =
        (fixture.store(1), fixture.store(2), node(1, "broken"), Nonce(102), core(1, 102));
    store.register_core(WIDE_ZONE, &holder, incarnation).await.expect("registered");
    store.renew_core(WIDE_ZONE, &holder, incarnation, Beat(1)).await.expect("renewed");
    assert_eq!(
        claimant.break_core(key, Beat(1)).await,
        Ok(Cas::Refused),
        "the lease has been renewed since"
    );
    assert_eq!(claimant.break_core(key, Beat(2)).await, Ok(Cas::Applied));
    assert_eq!(store.renew_core(WIDE_ZONE, &holder, incarnation, Beat(2)).await, Ok(Cas::Refused));
    assert_eq!(
        claimant.break_core(key, Beat(2)).await,
        Ok(Cas::Applied),
        "revocation is idempotent"
    );
    assert_eq!(
        store.register_core(WIDE_ZONE, &holder, incarnation).await,
        Ok(Cas::Refused),
        "a broken lease stays broken"
    );
    let lease = store.core_lease(key).await.expect("readable").expect("exists");
    assert_eq!((lease.beat, lease.broken), (Beat(2), true));
}

async fn exactly_one_of_a_concurrent_renewal_and_break_is_applied(fixture: &Fixture<'_>) {
    let (store, claimant, holder) = (fixture.store(1), fixture.store(2), node(1, "raced"));
    for n in 110..118 {
        let (incarnation, key) = (Nonce(n), core(1, n));
        store.register_core(WIDE_ZONE, &holder, incarnation).await.expect("registered");
        let (renewed, broken) = tokio::join!(
            store.renew_core(WIDE_ZONE, &holder, incarnation, Beat(1)),
            claimant.break_core(key, Beat(1))
        );
        assert!(matches!(
            (renewed, broken),
            (Ok(Cas::Applied), Ok(Cas::Refused)) | (Ok(Cas::Refused), Ok(Cas::Applied))
        ));
    }
}

async fn the_cores_of_a_region_are_listed_and_no_others(fixture: &Fixture<'_>) {
    let names = ["a", "b", "c"];
    let incarnations = || names.iter().zip(130u128..);
    let registrations = incarnations().map(|(name, incarnation)| {
        let store = fixture.store(2);
        async move { store.register_core(WIDE_ZONE, &node(2, name), Nonce(incarnation)).await }
    });
    assert!(join_all(registrations).await.iter().all(|registered| *registered == Ok(Cas::Applied)));
    fixture.store(3).register_core(WIDE_ZONE, &node(3, "a"), Nonce(140)).await.expect("registered");
    fixture
        .store(2)
        .renew_core(WIDE_ZONE, &node(2, "b"), Nonce(131), Beat(1))
        .await
        .expect("renewed");
    fixture.store(3).break_core(core(2, 132), Beat(1)).await.expect("broken");
    let mut listed = fixture.store(1).core_leases(WIDE_ZONE, RegionId(2)).await.expect("readable");
    listed.sort();
    let beats = [(Beat(1), false), (Beat(2), false), (Beat(1), true)];
    let expected = incarnations().zip(beats).map(|((name, incarnation), (beat, broken))| {
        CoreLease { node: node(2, name), incarnation: Nonce(incarnation), beat, broken }
    });
    assert_eq!(listed, expected.collect::<Vec<_>>());
}

async fn a_claim_records_the_fence_mode_of_its_term(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let store = fixture.store(1);
        for (epoch, mode) in (0..).zip([FenceMode::Lease, FenceMode::Read, FenceMode::Lease]) {
            let nonce = Nonce(u128::from(epoch) + 1);
            assert_eq!(
                store.claim(shard, Epoch(epoch), &node(1, "a"), nonce, mode).await,
                Ok(Cas::Applied)
            );
            assert_eq!(store.lease(shard).await.map(|lease| lease.fence_mode), Ok(mode));
            store.seal(shard, Epoch(epoch + 1), nonce, Slot(epoch)).await.expect("sealed");
            let acting = store.lease(shard).await.expect("readable").acting.expect("sealed");
            assert_eq!((acting.region, acting.fence_mode), (RegionId(1), mode));
        }
    }
}

async fn a_release_persists_until_the_next_seal(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let (home, away) = (fixture.store(1), fixture.store(2));
        home.claim(shard, Epoch(0), &node(1, "a"), Nonce(1), FenceMode::Lease)
            .await
            .expect("claimed");
        assert_eq!(
            home.release(shard, Epoch(1), Nonce(1), Slot(5)).await,
            Ok(Cas::Refused),
            "not sealed yet"
        );
        home.seal(shard, Epoch(1), Nonce(1), Slot(0)).await.expect("sealed");
        assert_eq!(
            home.release(shard, Epoch(1), Nonce(2), Slot(5)).await,
            Ok(Cas::Refused),
            "wrong nonce"
        );
        assert_eq!(home.release(shard, Epoch(1), Nonce(1), Slot(5)).await, Ok(Cas::Applied));
        away.claim(shard, Epoch(1), &node(2, "a"), Nonce(2), FenceMode::Lease)
            .await
            .expect("claimed");
        assert_eq!(away.lease(shard).await.map(|lease| lease.released), Ok(Some(Slot(5))));
        assert_eq!(
            home.release(shard, Epoch(1), Nonce(1), Slot(6)).await,
            Ok(Cas::Refused),
            "superseded by a later claim"
        );
        away.seal(shard, Epoch(2), Nonce(2), Slot(5)).await.expect("sealed");
        let lease = away.lease(shard).await.expect("readable");
        assert_eq!(
            (lease.released, lease.forks),
            (None, vec![]),
            "the release is cleared and there is no fork"
        );
    }
}

async fn a_seal_in_another_region_marks_a_fork_and_its_owner_closes_it(fixture: &Fixture<'_>) {
    let shard = fixture.shard(Durability::Region);
    let (home, away, far) = (fixture.store(1), fixture.store(2), fixture.store(3));
    home.claim(shard, Epoch(0), &node(1, "a"), Nonce(1), FenceMode::Lease).await.expect("claimed");
    home.seal(shard, Epoch(1), Nonce(1), Slot(0)).await.expect("sealed");
    away.claim(shard, Epoch(1), &node(2, "a"), Nonce(2), FenceMode::Lease).await.expect("claimed");
    away.seal(shard, Epoch(2), Nonce(2), Slot(7)).await.expect("sealed");
    far.claim(shard, Epoch(2), &node(3, "a"), Nonce(3), FenceMode::Lease).await.expect("claimed");
    far.seal(shard, Epoch(3), Nonce(3), Slot(9)).await.expect("sealed");
    let forks = far.lease(shard).await.expect("readable").forks;
    let listed_forks: Vec<_> =
        forks.iter().map(|fork| (fork.epoch, fork.start, fork.from)).collect();
    assert_eq!(listed_forks, [(Epoch(2), Slot(7), RegionId(1)), (Epoch(3), Slot(9), RegionId(2))]);
    assert_eq!(
        forks[0].old.owner_of(Slot(8)),
        Some(Epoch(1)),
        "the epoch that owned the stranded slots"
    );
    assert_eq!(
        away.close_fork(shard, Epoch(2), Nonce(2), Epoch(2)).await,
        Ok(Cas::Refused),
        "superseded by a later claim"
    );
    assert_eq!(
        far.close_fork(shard, Epoch(3), Nonce(3), Epoch(1)).await,
        Ok(Cas::Refused),
        "no such fork"
    );
    assert_eq!(far.close_fork(shard, Epoch(3), Nonce(3), Epoch(2)).await, Ok(Cas::Applied));
    assert_eq!(
        far.close_fork(shard, Epoch(3), Nonce(3), Epoch(2)).await,
        Ok(Cas::Refused),
        "a fork is closed only once"
    );
    assert_eq!(far.lease(shard).await.map(|lease| lease.forks), Ok(vec![forks[1].clone()]));
    assert_eq!(far.close_fork(shard, Epoch(3), Nonce(3), Epoch(3)).await, Ok(Cas::Applied));
    assert_eq!(far.lease(shard).await.map(|lease| lease.forks), Ok(vec![]));
    assert_eq!(far.lease(shard).await.map(|lease| lease.last_fork), Ok(Epoch(3)));
}

async fn failover_and_failback_are_visible_in_every_region(fixture: &Fixture<'_>) {
    let store = fixture.store(1);
    assert_eq!(store.failed_over(WIDE_ZONE).await, Ok(BTreeSet::new()));
    assert_eq!(
        store.set_failed_over(WIDE_ZONE, RegionId(2), false).await,
        Ok(Cas::Refused),
        "not failed over"
    );
    assert_eq!(store.set_failed_over(WIDE_ZONE, RegionId(2), true).await, Ok(Cas::Applied));
    assert_eq!(
        store.set_failed_over(WIDE_ZONE, RegionId(2), true).await,
        Ok(Cas::Refused),
        "already failed over"
    );
    assert_eq!(
        fixture.store(3).set_failed_over(WIDE_ZONE, RegionId(3), true).await,
        Ok(Cas::Applied)
    );
    assert_eq!(
        fixture.store(2).failed_over(WIDE_ZONE).await,
        Ok(BTreeSet::from([RegionId(2), RegionId(3)]))
    );
    assert_eq!(
        fixture.store(3).set_failed_over(WIDE_ZONE, RegionId(2), false).await,
        Ok(Cas::Applied)
    );
    assert_eq!(
        fixture.store(2).set_failed_over(WIDE_ZONE, RegionId(3), false).await,
        Ok(Cas::Applied)
    );
    assert_eq!(store.failed_over(WIDE_ZONE).await, Ok(BTreeSet::new()));
    let outside = fixture.subject.store(RegionId(2)).failed_over(NARROW_ZONE).await;
    assert_eq!(outside, Err(StoreError::NotInZone { region: RegionId(2), zone: NARROW_ZONE }));
}

async fn single_region_writes_commit_locally_and_replicate_later(fixture: &Fixture<'_>) {
    let shard = fixture.shard(Durability::Region);
    let (local, other) = (fixture.subject.store(RegionId(2)), fixture.subject.store(RegionId(3)));
    local.append(shard, at(1, 0), Bytes::from_static(b"kept in two")).await.expect("appended");
    local.write_fence(shard, Epoch(4)).await.expect("fenced");
    let row = LogRow { at: at(1, 0), frame: Bytes::from_static(b"kept in two") };
    for view in [local, other.at(RegionId(2))] {
        assert_eq!(view.read_log(shard, Slot(0), 10).await, Ok(vec![row.clone()]));
        assert_eq!(view.fence(shard).await, Ok(Epoch(4)));
    }
    let replicated = async {
        while other.read_log(shard, Slot(0), 10).await.expect("read").is_empty()
            || other.fence(shard).await.expect("read") < Epoch(4)
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(REPLICATION_TIMEOUT, replicated)
        .await
        .expect("the write reaches the other regions");
}

async fn a_local_view_reads_both_durabilities_from_its_own_region(fixture: &Fixture<'_>) {
    let row = LogRow { at: at(1, 0), frame: Bytes::from_static(b"told to all") };
    for shard in fixture.shards() {
        fixture.store(1).append(shard, row.at, row.frame.clone()).await.expect("appended");
        let local = fixture.subject.store(RegionId(3)).at(RegionId(2)).local();
        let replicated = async {
            while local.read_log(shard, Slot(0), 10).await != Ok(vec![row.clone()]) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(REPLICATION_TIMEOUT, replicated)
            .await
            .expect("the write reaches region 3");
    }
    let narrow = wire::ShardId { zone: NARROW_ZONE, ..fixture.shard(Durability::MultiRegion) };
    assert_eq!(
        fixture.subject.store(RegionId(2)).local().read_log(narrow, Slot(0), 1).await,
        Err(StoreError::NotInZone { region: RegionId(2), zone: NARROW_ZONE })
    );
}

async fn regions_outside_the_zone_are_rejected(fixture: &Fixture<'_>) {
    let not_in_zone =
        |region: u16, zone| Err(StoreError::NotInZone { region: RegionId(region), zone });
    let outside = fixture.subject.store(RegionId(2));
    assert_eq!(
        outside.register_core(NARROW_ZONE, &node(2, "a"), Nonce(1)).await,
        not_in_zone(2, NARROW_ZONE)
    );
    assert_eq!(
        outside.core_leases(NARROW_ZONE, RegionId(1)).await,
        Err(StoreError::NotInZone { region: RegionId(2), zone: NARROW_ZONE })
    );
    let narrow = wire::ShardId { zone: NARROW_ZONE, ..fixture.shard(Durability::Region) };
    let view = fixture.subject.store(RegionId(1)).at(RegionId(2));
    let append = view.append(narrow, at(1, 0), Bytes::from_static(b"x")).await;
    assert_eq!(append, Err(StoreError::NotInZone { region: RegionId(2), zone: NARROW_ZONE }));
    let nowhere = fixture.store(1).core_lease(CoreKey { zone: ZoneId(77), ..core(1, 1) }).await;
    assert!(matches!(nowhere, Err(StoreError::NotInZone { .. })));
}
