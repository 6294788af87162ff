use wire::{ConversationKind, RegionId, ZoneId};

use super::*;

const NOW: u64 = 1_700_000_000_000;

fn shard(n: u16, durability: Durability) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(1 + n), durability, n }
}

fn starts(of: &[(u64, u64)]) -> Starts {
    of.iter().map(|&(epoch, slot)| (Epoch(epoch), Slot(slot))).collect()
}

fn seen(visible: u64, epoch: u64, slot: u64) -> DedupeEntry {
    let at = Position { epoch: Epoch(epoch), slot: Slot(slot) };
    DedupeEntry { seq: 1, epoch: Epoch(visible), ts_ms: NOW, fingerprint: 1, at, ver: 2 }
}

/// Returns the location of a conversation that moved from shard 0, in epoch 3, to shard 1.
fn moved(durability: Durability, of: &Starts) -> Location {
    let born = Location::born_in(shard(0, durability));
    let moment = DecisionContext {
        now_ms: NOW,
        shard: shard(0, durability),
        epoch: Epoch(3),
        starts: of,
        edit_window_ms: None,
    };
    let out = born.leave(moment, Epoch(3), shard(1, durability), 9).unwrap();
    Location { placement: out.to, arrived: true, epoch_base: Epoch(3), tenures: out.tenures }
}

#[test]
fn only_the_current_shard_serves_a_conversation_and_none_during_a_move() {
    let (from, to) = (shard(0, Durability::Region), shard(1, Durability::Region));
    let here = moved(Durability::Region, &starts(&[(3, 0)]));
    assert!(here.serves(to) && !here.serves(from));
    let on_its_way = Location { arrived: false, ..here };
    assert!(!on_its_way.serves(to) && !on_its_way.serves(from));
}

#[test]
fn the_client_visible_epoch_continues_from_the_previous_shard() {
    let here = moved(Durability::MultiRegion, &starts(&[(3, 0)]));
    assert_eq!([1, 2].map(|epoch| here.visible(Epoch(epoch))), [Epoch(4), Epoch(5)]);
}

#[test]
fn a_send_from_an_earlier_shard_is_validated_by_that_shards_starts() {
    // In shard 0, epoch 1 lost slot 4 to epoch 3. Shard 1 has no record of that.
    let here = moved(Durability::Region, &starts(&[(1, 0), (3, 4)]));
    let there = starts(&[(1, 0), (2, 7)]);
    assert!(here.counts(&seen(1, 1, 3), &there));
    assert!(!here.counts(&seen(1, 1, 4), &there), "void in the shard that sequenced it");
    assert!(here.counts(&seen(3, 3, 4), &there));
    assert!(here.counts(&seen(4, 1, 4), &there), "the same position is valid in the current shard");
    assert!(!here.counts(&seen(4, 1, 7), &there), "void in the current shard");
}

#[test]
fn a_row_is_validated_by_the_starts_of_the_shard_that_wrote_it() {
    let stamp = |epoch, slot| Position { epoch: Epoch(epoch), slot: Slot(slot) };
    // In shard 0, epoch 1 lost slot 4 to epoch 3. In shard 1, epoch 1 (client-visible epoch 4) lost
    // slot 7.
    let (left, there) = (starts(&[(1, 0), (3, 4)]), starts(&[(1, 0), (2, 7)]));
    let here = moved(Durability::Region, &left);
    assert_eq!(here.judge(), shard(1, Durability::Region));
    for (row, counts) in [
        ((1, 3), true),
        ((1, 4), false),
        ((3, 4), true),
        ((4, 4), true),
        ((4, 7), false),
        ((5, 7), true),
    ] {
        assert_eq!(here.row_counts(stamp(row.0, row.1), &there), Some(counts), "{row:?}");
    }
    // A move in progress may still be undone, so the source shard's current starts apply.
    let on_its_way = Location { arrived: false, ..here.clone() };
    assert_eq!(on_its_way.judge(), shard(0, Durability::Region));
    assert_eq!(on_its_way.row_counts(stamp(3, 9), &left), Some(true));
    assert_eq!(on_its_way.row_counts(stamp(3, 9), &starts(&[(1, 0), (3, 4), (5, 9)])), Some(false));
    assert!(here.is_certain() && !on_its_way.is_certain());
    let forgotten =
        Location { tenures: vec![Tenure { after: Epoch(2), ..here.tenures[0].clone() }], ..here };
    assert_eq!(forgotten.row_counts(stamp(2, 1), &there), None);
}

#[test]
fn a_multi_region_conversation_carries_no_epoch_starts() {
    let here = moved(Durability::MultiRegion, &starts(&[(1, 0), (3, 4)]));
    assert!(here.tenures.is_empty());
    assert!(here.counts(&seen(1, 1, 9), &starts(&[(1, 0)])));
}

#[test]
fn carried_tenures_are_bounded_and_expire() {
    let mut here = moved(Durability::Region, &starts(&[(3, 0)]));
    let leave = |here: &Location, now_ms, of: &Starts| {
        let moment = DecisionContext {
            now_ms,
            shard: here.placement.shard,
            epoch: Epoch(1),
            starts: of,
            edit_window_ms: None,
        };
        let to = shard(2 + here.placement.generation as u16, Durability::Region);
        here.leave(moment, here.visible(Epoch(1)), to, 9)
    };
    let short = starts(&[(1, 0)]);
    while here.tenures.len() < TENURES_MAX {
        let out = leave(&here, NOW, &short).unwrap();
        here = Location { placement: out.to, tenures: out.tenures, ..here };
    }
    let refusal = leave(&here, NOW, &short).unwrap_err();
    assert_eq!(
        (refusal.code, refusal.retry_after_ms),
        (ErrorCode::RateLimited, Some(DEDUPE_MS + 1))
    );
    let out = leave(&here, NOW + DEDUPE_MS + 1, &short).unwrap();
    assert_eq!(
        out.tenures.len(),
        TENURES_MAX,
        "the first tenure has left the deduplication window"
    );
    assert_eq!(out.tenures[0].after, here.tenures[1].after);
    let long: Starts = (0..=STARTS_MAX as u64).map(|n| (Epoch(n + 1), Slot(n))).collect();
    here.tenures.clear();
    assert_eq!(leave(&here, NOW, &long).unwrap_err().code, ErrorCode::BadRequest);
}

#[test]
fn a_move_must_keep_zone_and_durability_and_stay_below_the_epoch_limit() {
    let here = Location::born_in(shard(0, Durability::MultiRegion));
    let of = starts(&[(1, 0)]);
    let moment = DecisionContext {
        now_ms: NOW,
        shard: here.placement.shard,
        epoch: Epoch(1),
        starts: &of,
        edit_window_ms: None,
    };
    let to = shard(1, Durability::MultiRegion);
    for to in [shard(1, Durability::Region), ShardId { zone: ZoneId(2), ..to }] {
        assert_eq!(here.leave(moment, Epoch(1), to, 0).unwrap_err().code, ErrorCode::BadRequest);
    }
    assert!(here.leave(moment, Epoch(EPOCH_TO_MOVE_MAX.0 + 1), to, 0).is_err());
    assert!(here.leave(moment, EPOCH_TO_MOVE_MAX, to, 0).is_ok());
}

#[test]
fn the_placement_with_the_higher_generation_wins() {
    let placement = |n| Home { generation: n, shard: shard(1, Durability::Region) };
    assert!(supersedes(placement(1), None) && supersedes(placement(3), Some(placement(2))));
    assert!(
        !supersedes(placement(1), Some(placement(2)))
            && !supersedes(placement(2), Some(placement(2)))
    );
}

mod the_mover {
    use wire::ConversationId;
    use wire::change::{Event, Recorded};

    use super::*;
    use crate::log::LogFrame;
    use crate::moving::mover::MOVES_OPEN_MAX;

    fn frame(slot: u64, leaves: &[u8]) -> LogFrame {
        let changes = leaves.iter().map(|&unique| {
            let to = Home { generation: 1, shard: shard(1, Durability::MultiRegion) };
            let event = Event::MovedOut(MovedOut { to, head_seq: 4, tenures: vec![] });
            Change { conversation: id(unique), ver: 5, epoch: Epoch(2), ts_ms: NOW, event }
        });
        LogFrame {
            epoch: Epoch(2),
            slot: Slot(slot),
            ts_ms: NOW,
            changes: changes.map(Recorded::from).collect(),
            receipts: vec![],
        }
    }

    fn id(unique: u8) -> ConversationId {
        let shard = shard(0, Durability::MultiRegion);
        ConversationId { kind: ConversationKind::Group, shard, unique: [unique; 16] }
    }

    fn offered(mover: &Mover) -> Vec<ConversationId> {
        mover.offers().map(|offer| offer.conversation).collect()
    }

    #[test]
    fn a_move_is_offered_from_when_it_is_readable_until_it_finishes() {
        let mut mover = Mover::new(shard(0, Durability::MultiRegion), None);
        mover.take(&frame(0, &[]));
        mover.take(&frame(1, &[7]));
        assert!(offered(&mover).is_empty());
        mover.reach(Slot(1));
        assert!(offered(&mover).is_empty(), "the frame with the move is not readable yet");
        mover.reach(Slot(2));
        assert_eq!((offered(&mover), offered(&mover)), (vec![id(7)], vec![id(7)]));
        mover.transfer_accepted(id(7), 2);
        assert_eq!(offered(&mover).len(), 1, "a different move was accepted");
        mover.transfer_accepted(id(7), 1);
        assert!(offered(&mover).is_empty());
    }

    #[test]
    fn the_cursor_stays_before_the_first_unfinished_move() {
        let mut mover = Mover::new(shard(0, Durability::MultiRegion), None);
        mover.take(&frame(0, &[]));
        mover.take(&frame(1, &[7]));
        mover.take(&frame(2, &[8]));
        mover.transfer_accepted(id(8), 1);
        let cursor = mover.cursor();
        assert_eq!(cursor, Position { epoch: Epoch(2), slot: Slot(1) });
        let mut later = Mover::new(shard(0, Durability::MultiRegion), Some(cursor));
        later.take(&frame(2, &[8]));
        assert_eq!(later.next_slot(), Slot(1), "a frame at any other slot is ignored");
        later.take(&frame(1, &[7]));
        later.reach(Slot(3));
        assert_eq!(offered(&later), [id(7)]);
        mover.transfer_accepted(id(7), 1);
        assert_eq!(mover.cursor().slot, Slot(3));
    }

    #[test]
    fn requests_wait_until_the_conversation_has_arrived() {
        let mut mover = Mover::new(shard(0, Durability::MultiRegion), None);
        assert!(
            !mover.may_redirect(&id(7), Slot(1)),
            "the frame with the move has not been processed"
        );
        mover.take(&frame(0, &[7]));
        assert!(!mover.may_redirect(&id(7), Slot(1)));
        assert!(mover.may_redirect(&id(8), Slot(1)));
        mover.arrived(id(7), 1);
        assert!(mover.may_redirect(&id(7), Slot(1)));
        mover.reach(Slot(1));
        assert_eq!(offered(&mover), [id(7)], "losing a region could still undo the arrival");
        mover.transfer_accepted(id(7), 1);
        assert!(mover.may_redirect(&id(7), Slot(1)) && offered(&mover).is_empty());
    }

    #[test]
    fn the_number_of_unfinished_moves_is_bounded() {
        let mut mover = Mover::new(shard(0, Durability::MultiRegion), None);
        for slot in 0..MOVES_OPEN_MAX as u64 {
            assert!(mover.has_room());
            mover.take(&frame(slot, &[slot as u8]));
        }
        assert!(!mover.has_room());
    }
}
