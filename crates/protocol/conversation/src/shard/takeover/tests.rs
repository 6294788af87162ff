use bytes::Bytes;
use wire::NodeId;

use super::*;
use crate::log::LogRow;
use crate::shard::tail::TAIL_PAGE_ROWS;
use crate::shard::{Nonce, Starts};

mod timed;

const OWN_NONCE: Nonce = Nonce(77);

fn node() -> NodeId {
    "r1/core/1".parse().unwrap()
}

fn at(epoch: u64, slot: u64) -> Position {
    Position { epoch: Epoch(epoch), slot: Slot(slot) }
}

fn row(epoch: u64, slot: u64) -> LogRow {
    LogRow { at: at(epoch, slot), frame: Bytes::from(format!("{epoch}/{slot}")) }
}

/// Returns a lease with sealed epochs 1 (from slot 0) and 2 (from slot 2).
fn lease() -> Lease {
    let starts = Starts::from_iter([(Epoch(1), Slot(0)), (Epoch(2), Slot(2))]);
    Lease {
        epoch: Epoch(2),
        owner: Some(node()),
        nonce: Nonce(2),
        sealed: true,
        starts,
        ..Lease::default()
    }
}

fn claimed() -> Lease {
    lease().claimed(Epoch(2), &node(), OWN_NONCE, FenceMode::Read).unwrap()
}

fn claimant() -> Claimant {
    Claimant::untimed(OWN_NONCE, RegionId(1), Durability::MultiRegion)
}

fn claim(observed: u64) -> Op {
    Op::Claim { observed: Epoch(observed), nonce: OWN_NONCE, fence_mode: FenceMode::Read }
}

fn sealed_at(lease: &Lease, epoch: u64, nonce: Nonce, start: u64) -> Lease {
    lease.sealed_at(Durability::MultiRegion, Epoch(epoch), nonce, Slot(start)).unwrap()
}

fn takeover_from(lease: &Lease) -> Takeover {
    Takeover::from_lease(lease, claimant()).unwrap()
}

/// Drives a takeover up to the read of the tail.
fn at_tail(checkpoint: Option<Position>, committed: Option<Position>) -> Takeover {
    let mut takeover = Takeover::new(claimant());
    assert_eq!(takeover.next(), Some(Op::ReadLease));
    takeover.on(OpResult::Lease(lease())).unwrap();
    assert_eq!(takeover.next(), Some(claim(2)));
    takeover.on(OpResult::Cas(Cas::Applied)).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadLease), "the starts are final only now");
    takeover.on(OpResult::Lease(claimed())).unwrap();
    assert_eq!(takeover.next(), Some(Op::WriteFence { epoch: Epoch(3) }));
    takeover.on(OpResult::Fenced).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadMarks { cross_region: false }));
    takeover.on(OpResult::Marks { checkpoint, committed }).unwrap();
    takeover
}

fn at_seal(rows: Vec<LogRow>) -> Takeover {
    let mut takeover = at_tail(None, None);
    takeover.on(OpResult::Tail(rows)).unwrap();
    if matches!(takeover.next(), Some(Op::Rewrite { .. })) {
        takeover.on(OpResult::Rewritten).unwrap();
    }
    takeover
}

#[test]
fn fence_and_marks_run_ahead_only_for_a_multi_region_claim_known_to_be_applied() {
    let ahead = |durability, outcome| {
        let mut takeover =
            Takeover::from_lease(&lease(), Claimant { durability, ..claimant() }).unwrap();
        assert_eq!(takeover.concurrent_ops(), []);
        takeover.on(outcome).unwrap();
        takeover.concurrent_ops()
    };
    assert_eq!(
        ahead(Durability::MultiRegion, OpResult::Cas(Cas::Applied)),
        [Op::WriteFence { epoch: Epoch(3) }, Op::ReadMarks { cross_region: false }]
    );
    assert_eq!(ahead(Durability::MultiRegion, OpResult::Cas(Cas::Refused)), []);
    assert_eq!(ahead(Durability::MultiRegion, OpResult::Unknown), []);
    assert_eq!(ahead(Durability::Region, OpResult::Cas(Cas::Applied)), []);
}

#[test]
fn a_takeover_goes_through_its_steps_in_order() {
    let mut takeover = at_tail(Some(at(2, 1)), Some(at(2, 3)));
    assert_eq!(takeover.next(), Some(Op::ReadTail { from: Slot(1), limit: TAIL_PAGE_ROWS }));
    // The rows of epoch 1 at slot 2 and of epoch 2 at slot 1 are void. Slot 4 is missing.
    let rows = vec![row(1, 1), row(2, 1), row(1, 2), row(2, 2), row(2, 3), row(2, 5)];
    takeover.on(OpResult::Tail(rows)).unwrap();
    let kept = vec![row(1, 1), row(2, 2), row(2, 3)];
    assert_eq!(takeover.next(), Some(Op::Rewrite { rows: kept.clone() }));
    takeover.on(OpResult::Rewritten).unwrap();
    assert_eq!(
        takeover.next(),
        Some(Op::Seal { epoch: Epoch(3), nonce: OWN_NONCE, start: Slot(4) })
    );
    takeover.on(OpResult::Cas(Cas::Applied)).unwrap();
    assert_eq!(takeover.next(), None);
    let term = takeover.finished().unwrap();
    assert_eq!((term.epoch, term.start, term.checkpoint), (Epoch(3), Slot(4), Slot(1)));
    assert_eq!(term.tail, kept);
    assert_eq!(term.starts.get(Epoch(3)), Some(Slot(4)));
    assert_eq!(term.committed(), at(3, 4));
}

#[test]
fn the_first_owner_of_a_shard_finds_nothing_and_starts_at_slot_zero() {
    let mut takeover = takeover_from(&Lease::default());
    takeover.on(OpResult::Cas(Cas::Applied)).unwrap();
    takeover
        .on(OpResult::Lease(
            Lease::default().claimed(Epoch(0), &node(), OWN_NONCE, FenceMode::Read).unwrap(),
        ))
        .unwrap();
    takeover.on(OpResult::Fenced).unwrap();
    takeover.on(OpResult::Marks { checkpoint: None, committed: None }).unwrap();
    takeover.on(OpResult::Tail(vec![])).unwrap();
    assert_eq!(
        takeover.next(),
        Some(Op::Seal { epoch: Epoch(1), nonce: OWN_NONCE, start: Slot(0) })
    );
}

#[test]
fn a_claim_with_unknown_outcome_is_resolved_by_its_nonce() {
    for first in [OpResult::Unknown, OpResult::Cas(Cas::Refused)] {
        let mut takeover = takeover_from(&lease());
        takeover.on(first.clone()).unwrap();
        // The claim has not been applied so far, so it is retried.
        takeover.on(OpResult::Lease(lease())).unwrap();
        assert_eq!(takeover.next(), Some(claim(2)));
        // The first attempt took effect after all, so the second is rejected.
        takeover.on(OpResult::Cas(Cas::Refused)).unwrap();
        takeover.on(OpResult::Lease(claimed())).unwrap();
        assert_eq!(takeover.epoch(), Some(Epoch(3)));

        let mut takeover = takeover_from(&lease());
        takeover.on(first).unwrap();
        let rival = lease().claimed(Epoch(2), &node(), Nonce(5), FenceMode::Read).unwrap();
        let error = TakeoverError::Superseded { epoch: Epoch(3), owner: Some(node()) };
        assert_eq!(takeover.on(OpResult::Lease(rival)), Err(error));
        assert_eq!(takeover.next(), None);
        assert_eq!(takeover.finished(), None);
    }
}

#[test]
fn failed_idempotent_operations_are_retried() {
    let mut takeover = at_tail(None, None);
    let op = takeover.next();
    takeover.on(OpResult::Unknown).unwrap();
    assert_eq!(takeover.next(), op);
    takeover.on(OpResult::Tail(vec![row(1, 0), row(1, 1)])).unwrap();
    let op = takeover.next();
    assert!(matches!(op, Some(Op::Rewrite { .. })));
    takeover.on(OpResult::Unknown).unwrap();
    assert_eq!(takeover.next(), op);
}

#[test]
fn a_seal_with_unknown_outcome_is_resolved_by_a_read() {
    for first in [OpResult::Unknown, OpResult::Cas(Cas::Refused)] {
        let rows = || vec![row(1, 0), row(1, 1)];
        let mut takeover = at_seal(rows());
        takeover.on(first.clone()).unwrap();
        takeover.on(OpResult::Lease(claimed())).unwrap();
        assert!(
            matches!(takeover.next(), Some(Op::Seal { .. })),
            "the seal was not applied, so it is retried"
        );
        takeover.on(first.clone()).unwrap();
        takeover.on(OpResult::Lease(sealed_at(&claimed(), 3, OWN_NONCE, 2))).unwrap();
        assert_eq!(takeover.finished().unwrap().start, Slot(2));

        let mut takeover = at_seal(rows());
        takeover.on(first).unwrap();
        let newer = claimed().claimed(Epoch(3), &node(), Nonce(9), FenceMode::Read).unwrap();
        assert!(matches!(
            takeover.on(OpResult::Lease(newer)),
            Err(TakeoverError::Superseded { epoch: Epoch(4), .. })
        ));
    }
}

#[test]
fn a_second_takeover_in_the_middle_of_the_first_wins() {
    let mut first = at_seal(vec![row(1, 0), row(1, 1)]);
    // In the meantime another core claims, fences, reads and seals.
    let rival = claimed().claimed(Epoch(3), &node(), Nonce(9), FenceMode::Read).unwrap();
    let sealed = sealed_at(&rival, 4, Nonce(9), 2);
    first.on(OpResult::Cas(Cas::Refused)).unwrap();
    let error = TakeoverError::Superseded { epoch: Epoch(4), owner: Some(node()) };
    assert_eq!(first.on(OpResult::Lease(sealed)), Err(error));
    first.on(OpResult::Fenced).unwrap();
    assert_eq!(first.next(), None, "further results have no effect");
}

#[test]
fn a_tail_longer_than_a_page_is_read_page_by_page() {
    let mut takeover = at_tail(Some(at(2, 2)), None);
    let page = |slots: std::ops::Range<u64>| slots.map(|slot| row(2, slot)).collect::<Vec<_>>();
    let full = TAIL_PAGE_ROWS as u64;
    takeover.on(OpResult::Tail(page(2..2 + full))).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadTail { from: Slot(2 + full), limit: TAIL_PAGE_ROWS }));
    takeover.on(OpResult::Tail(page(2 + full..2 + full + 3))).unwrap();
    let Some(Op::Rewrite { rows }) = takeover.next() else { panic!("{takeover:?}") };
    assert_eq!(rows.len() as u64, full + 3);
}

#[test]
fn a_page_that_ends_inside_a_slot_is_not_a_gap() {
    let mut takeover = at_tail(Some(at(2, 2)), None);
    // One slot has enough void rows to fill a page, so a page of this size never reaches the valid
    // row.
    let void: Vec<_> = (0..TAIL_PAGE_ROWS as u64).map(|epoch| row(1_000 + epoch, 2)).collect();
    takeover.on(OpResult::Tail(void)).unwrap();
    assert_eq!(takeover.next(), Some(Op::ReadTail { from: Slot(2), limit: 2 * TAIL_PAGE_ROWS }));
}

#[test]
fn a_full_page_with_a_gap_ends_the_tail() {
    let mut takeover = at_tail(Some(at(2, 2)), None);
    let rows =
        std::iter::once(row(2, 2)).chain((4..3 + TAIL_PAGE_ROWS as u64).map(|slot| row(2, slot)));
    takeover.on(OpResult::Tail(rows.collect())).unwrap();
    assert_eq!(takeover.next(), Some(Op::Rewrite { rows: vec![row(2, 2)] }));
}

#[test]
fn a_log_that_lost_committed_rows_is_rejected() {
    for (marks, rows, end, committed) in [
        ((None, Some(at(2, 4))), vec![row(1, 0), row(1, 1), row(2, 2)], 3, 4),
        // There are no progress marks, but epoch 2 was sealed at slot 2.
        ((None, None), vec![row(1, 0)], 1, 2),
        ((Some(at(2, 3)), Some(at(2, 5))), vec![row(2, 4)], 3, 5),
    ] {
        let mut takeover = at_tail(marks.0, marks.1);
        let error = TakeoverError::LogTruncated { end: Slot(end), committed: Slot(committed) };
        assert_eq!(takeover.on(OpResult::Tail(rows)), Err(error));
    }
}

#[test]
fn a_mark_of_a_lost_term_is_valid_only_up_to_the_fork() {
    let starts = Starts::from_iter([(Epoch(1), Slot(0)), (Epoch(2), Slot(2))]);
    assert_eq!(starts.bound(at(1, 9)), Slot(2));
    // Epoch 1 acknowledged and projected up to slot 9 in a region that was lost. Epoch 2 started at
    // slot 2 in another region.
    let takeover = at_tail(Some(at(1, 9)), Some(at(1, 9)));
    assert_eq!(takeover.next(), Some(Op::ReadTail { from: Slot(2), limit: TAIL_PAGE_ROWS }));
}

#[test]
fn a_lease_row_that_went_backwards_is_rejected() {
    let mut takeover = takeover_from(&lease());
    takeover.on(OpResult::Cas(Cas::Applied)).unwrap();
    let error = TakeoverError::LeaseWentBack { seen: Epoch(2), found: Epoch(0) };
    assert_eq!(takeover.on(OpResult::Lease(Lease::default())), Err(error));
}

#[test]
fn a_mismatched_result_ends_the_state_machine_with_an_error() {
    let mut takeover = Takeover::new(claimant());
    assert_eq!(takeover.on(OpResult::Rewritten), Err(TakeoverError::UnexpectedResult));
    assert_eq!(takeover.next(), None);
}
