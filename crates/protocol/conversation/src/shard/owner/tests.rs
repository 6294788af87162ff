use std::time::Duration;

use super::*;
use crate::shard::{Nonce, Starts};

const INCARNATION: Nonce = Nonce(8);

fn owner(start: u64) -> Owner {
    owner_by(AckBy::Fence, start)
}

fn owner_by(ack_by: AckBy, start: u64) -> Owner {
    let starts = Starts::from_iter([(Epoch(3), Slot(start))]);
    Owner::new(&Term {
        epoch: Epoch(3),
        nonce: Nonce(1),
        start: Slot(start),
        starts,
        checkpoint: Slot(0),
        tail: vec![],
        ack_by,
        incarnation: Some(INCARNATION),
        loss: None,
        forks: vec![],
        last_fork: Epoch(0),
    })
}

fn at(ms: u64) -> Uptime {
    Uptime(Duration::from_millis(ms))
}

fn grant(until_ms: u64) -> Option<LeaseGrant> {
    Some(LeaseGrant { incarnation: INCARNATION, until: at(until_ms) })
}

fn append(owner: &mut Owner, frame: &'static str) -> Slot {
    owner.append(Bytes::from_static(frame.as_bytes())).unwrap().at.slot
}

fn durable(owner: &mut Owner, slot: Slot) {
    assert_eq!(owner.on_append(slot, Appended::Durable), Ok(None));
}

fn read_fence(owner: &mut Owner) {
    let read = owner.start_fence_read().unwrap();
    owner.on_fence(read, Some(Epoch(3))).unwrap();
}

#[test]
fn frames_take_consecutive_slots_from_the_start_of_the_term() {
    let mut owner = owner(7);
    assert_eq!(owner.next_slot(), Slot(7));
    let row = owner.append(Bytes::from_static(b"a")).unwrap();
    assert_eq!(row.at, Position { epoch: Epoch(3), slot: Slot(7) });
    assert_eq!(append(&mut owner, "b"), Slot(8));
    assert_eq!(owner.next_slot(), Slot(9));
    assert_eq!(owner.in_flight(), 2);
}

#[test]
fn nothing_is_acknowledged_without_a_fence_read_started_after_it_was_durable() {
    let mut owner = owner(0);
    let first = append(&mut owner, "a");
    assert_eq!(owner.start_fence_read(), None, "nothing is durable");
    durable(&mut owner, first);
    let read = owner.start_fence_read().unwrap();
    let second = append(&mut owner, "b");
    durable(&mut owner, second);
    assert_eq!(
        owner.on_fence(read, Some(Epoch(3))),
        Ok(0..1),
        "the second was durable only after the read started"
    );
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, Some(Epoch(2))), Ok(1..2));
    assert_eq!(owner.committed(), Position { epoch: Epoch(3), slot: Slot(2) });
    assert_eq!(owner.start_fence_read(), None, "nothing is left to cover");
}

#[test]
fn a_gap_delays_the_acknowledgement_of_later_slots() {
    let mut owner = owner(0);
    for frame in ["a", "b", "c"] {
        append(&mut owner, frame);
    }
    durable(&mut owner, Slot(1));
    durable(&mut owner, Slot(2));
    assert_eq!(owner.start_fence_read(), None);
    durable(&mut owner, Slot(0));
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..3), "one read covers them all");
}

#[test]
fn concurrent_fence_reads_may_complete_in_any_order() {
    let mut owner = owner(0);
    let first = append(&mut owner, "a");
    let second = append(&mut owner, "b");
    durable(&mut owner, first);
    let early = owner.start_fence_read().unwrap();
    assert_eq!(owner.start_fence_read(), None, "a read in progress already covers these slots");
    durable(&mut owner, second);
    let late = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(late, Some(Epoch(3))), Ok(0..2));
    assert_eq!(owner.on_fence(early, Some(Epoch(3))), Ok(2..2), "each slot is acknowledged once");
}

#[test]
fn a_failed_fence_read_is_retried() {
    let mut owner = owner(0);
    let slot = append(&mut owner, "a");
    durable(&mut owner, slot);
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, None), Ok(0..0));
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..1));
}

#[test]
fn an_append_with_unknown_outcome_is_retried_with_the_same_frame_and_slot() {
    let mut owner = owner(0);
    let row = owner.append(Bytes::from_static(b"a")).unwrap();
    append(&mut owner, "b");
    assert_eq!(owner.on_append(row.at.slot, Appended::Unknown), Ok(Some(row.clone())));
    assert_eq!(
        owner.on_append(row.at.slot, Appended::Unknown),
        Ok(Some(row.clone())),
        "every retry uses the same row"
    );
    durable(&mut owner, row.at.slot);
    assert_eq!(
        owner.on_append(row.at.slot, Appended::Unknown),
        Ok(None),
        "the late result of an earlier attempt is ignored"
    );
    assert_eq!(
        owner.on_append(Slot(99), Appended::Durable),
        Ok(None),
        "an unassigned slot is ignored"
    );
}

#[test]
fn a_newer_epoch_in_the_fence_ends_the_term_permanently() {
    let mut owner = owner(0);
    let first = append(&mut owner, "a");
    let second = append(&mut owner, "b");
    durable(&mut owner, first);
    let good = owner.start_fence_read().unwrap();
    durable(&mut owner, second);
    let bad = owner.start_fence_read().unwrap();
    let stopped = Stopped { fence: Some(Epoch(4)) };
    assert_eq!(owner.on_fence(bad, Some(Epoch(4))), Err(stopped));
    assert_eq!(
        owner.on_fence(good, Some(Epoch(3))),
        Err(stopped),
        "an earlier successful read no longer acknowledges anything"
    );
    assert_eq!(owner.append(Bytes::new()), Err(stopped));
    assert_eq!(owner.on_append(first, Appended::Unknown), Err(stopped));
    assert_eq!(owner.start_fence_read(), None);
    assert_eq!(owner.committed().slot, Slot(0));
    owner.stop();
    assert_eq!(owner.stopped(), Some(stopped), "the first reason stays");
}

#[test]
fn an_idle_owner_detects_the_end_of_its_term() {
    let mut owner = owner(0);
    assert_eq!(owner.on_idle_fence(Some(Epoch(3))), Ok(()));
    assert_eq!(owner.on_idle_fence(None), Ok(()), "a failed read does not end the term");
    let stopped = Stopped { fence: Some(Epoch(5)) };
    assert_eq!(owner.on_idle_fence(Some(Epoch(5))), Err(stopped));
    assert_eq!(owner.append(Bytes::new()), Err(stopped));
}

#[test]
fn a_stopped_owner_acknowledges_nothing_more() {
    let mut owner = owner(0);
    let slot = append(&mut owner, "a");
    durable(&mut owner, slot);
    let read = owner.start_fence_read().unwrap();
    owner.stop();
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Err(Stopped { fence: None }));
}

#[test]
fn in_lease_mode_slots_durable_before_the_clock_read_are_acknowledged_until_expiry() {
    let mut owner = owner_by(AckBy::FenceAndLease, 0);
    assert_eq!(owner.start_clock_read(), None);
    for frame in ["a", "b", "c"] {
        append(&mut owner, frame);
    }
    durable(&mut owner, Slot(0));
    durable(&mut owner, Slot(2));
    read_fence(&mut owner);
    let read = owner.start_clock_read().unwrap();
    durable(&mut owner, Slot(1));
    read_fence(&mut owner);
    assert_eq!(
        owner.on_clock(read.clone(), at(99), grant(100)),
        Ok(0..1),
        "the rest became durable after the reading"
    );
    assert_eq!(owner.on_clock(read, at(99), grant(100)), Ok(1..1), "each slot once");
    let read = owner.start_clock_read().unwrap();
    for late in [grant(100), None, Some(LeaseGrant { incarnation: Nonce(9), until: at(500) })] {
        assert_eq!(owner.on_clock(read.clone(), at(100), late), Ok(1..1));
    }
    let again = owner.start_clock_read().unwrap();
    assert_eq!(owner.on_clock(again, at(100), grant(200)), Ok(1..3), "renewed");
}

#[test]
fn in_lease_mode_the_fence_acknowledges_nothing_but_still_ends_the_term() {
    let mut owner = owner_by(AckBy::FenceAndLease, 0);
    let slot = append(&mut owner, "a");
    durable(&mut owner, slot);
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..0));
    let clock = owner.start_clock_read().unwrap();
    assert!(owner.on_idle_fence(Some(Epoch(4))).is_err());
    assert!(owner.on_clock(clock, at(1), grant(100)).is_err());
    assert_eq!(owner.start_clock_read(), None);
}

#[test]
fn a_single_region_owner_checks_the_lease_for_slots_confirmed_by_the_fence() {
    let mut owner = owner_by(AckBy::FenceAndLease, 0);
    let first = append(&mut owner, "a");
    let second = append(&mut owner, "b");
    durable(&mut owner, first);
    assert_eq!(owner.start_clock_read(), None, "the fence was not read");
    let read = owner.start_fence_read().unwrap();
    durable(&mut owner, second);
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..0), "the fence alone is not enough");
    let clock = owner.start_clock_read().unwrap();
    assert_eq!(
        owner.on_clock(clock, at(1), grant(100)),
        Ok(0..1),
        "the fence has not confirmed the second slot"
    );
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(1..1));
    let clock = owner.start_clock_read().unwrap();
    assert_eq!(owner.on_clock(clock, at(2), grant(100)), Ok(1..2));
}

#[test]
fn a_release_requires_all_slots_to_be_acknowledged_and_ends_the_term() {
    let mut owner = owner_by(AckBy::FenceAndLease, 4);
    let slot = append(&mut owner, "a");
    assert_eq!(owner.release(), None, "a frame is still in flight");
    durable(&mut owner, slot);
    read_fence(&mut owner);
    let read = owner.start_clock_read().unwrap();
    assert_eq!(owner.on_clock(read.clone(), at(1), grant(100)), Ok(4..5));
    assert_eq!(owner.release(), Some(Slot(5)));
    assert!(
        owner.append(Bytes::new()).is_err() && owner.on_clock(read, at(2), grant(100)).is_err()
    );
    assert_eq!(owner.release(), None, "once");
}

#[test]
fn an_answer_is_confirmed_only_by_a_fence_read_that_started_after_it() {
    let mut owner = owner(0);
    let slot = append(&mut owner, "a");
    durable(&mut owner, slot);
    let early = owner.start_fence_read().unwrap();
    owner.on_answers(1);
    assert_eq!(owner.on_fence(early, Some(Epoch(3))), Ok(0..1));
    assert_eq!(owner.confirmed_answers(), 0);
    let failed = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(failed, None), Ok(1..1));
    assert_eq!(owner.confirmed_answers(), 0);
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(1..1));
    assert_eq!((owner.confirmed_answers(), owner.start_fence_read()), (1, None));
    owner.on_answers(2);
    let read = owner.start_fence_read().unwrap();
    assert!(owner.on_fence(read, Some(Epoch(4))).is_err());
    assert_eq!(owner.confirmed_answers(), 1, "a replaced owner confirms nothing");
}

#[test]
fn a_flood_of_answers_shares_fence_reads() {
    let mut owner = owner(0);
    let mut reads = Vec::new();
    for decided in 1..=10_000 {
        owner.on_answers(decided);
        reads.extend(owner.start_fence_read());
    }
    assert_eq!(reads.len(), 1);
    owner.on_fence(reads.remove(0), Some(Epoch(3))).unwrap();
    let second = owner.start_fence_read().unwrap();
    owner.on_fence(second, Some(Epoch(3))).unwrap();
    assert_eq!((owner.confirmed_answers(), owner.start_fence_read()), (10_000, None));
}

#[test]
fn the_fence_read_of_a_commit_also_confirms_earlier_answers() {
    let mut owner = owner(0);
    owner.on_answers(1);
    let _slow = owner.start_fence_read().unwrap();
    owner.on_answers(2);
    let slot = append(&mut owner, "a");
    durable(&mut owner, slot);
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..1));
    assert_eq!(owner.confirmed_answers(), 2);
}

#[test]
fn under_a_timed_lease_an_answer_needs_the_same_checks_as_a_commit() {
    let mut owner = owner_by(AckBy::FenceAndLease, 0);
    owner.on_answers(1);
    assert_eq!(owner.start_clock_read(), None, "the fence was not read");
    read_fence(&mut owner);
    let expired = owner.start_clock_read().unwrap();
    owner.on_clock(expired, at(100), grant(100)).unwrap();
    assert_eq!(owner.confirmed_answers(), 0);
    let renewed = owner.start_clock_read().unwrap();
    owner.on_answers(2);
    read_fence(&mut owner);
    owner.on_clock(renewed, at(100), grant(200)).unwrap();
    assert_eq!(owner.confirmed_answers(), 1, "the second was decided after the reading");
}

fn voting_owner() -> Owner {
    owner_by(AckBy::Votes(crate::shard::Voters::new([1, 2, 3].map(RegionId)).unwrap()), 0)
}

#[test]
fn in_a_voting_term_a_fence_read_confirms_answers_but_no_frames() {
    let mut owner = voting_owner();
    let slot = append(&mut owner, "a");
    durable(&mut owner, slot);
    assert_eq!(owner.start_fence_read(), None);
    owner.on_answers(1);
    let read = owner.start_fence_read().unwrap();
    assert_eq!(owner.on_fence(read, Some(Epoch(3))), Ok(0..0));
    assert_eq!((owner.take_voted(), owner.confirmed_answers()), (0..0, 1));
}

#[test]
fn votes_confirm_only_the_answers_decided_before_their_frame() {
    let mut owner = voting_owner();
    owner.on_answers(1);
    let slot = append(&mut owner, "a");
    owner.on_answers(2);
    durable(&mut owner, slot);
    for (region, acked) in [(1, 0..0), (1, 0..0), (3, 0..1)] {
        owner.on_vote(slot, RegionId(region), Epoch(3)).unwrap();
        assert_eq!(owner.take_voted(), acked);
    }
    assert_eq!(owner.confirmed_answers(), 1);
}
