use wire::{ConversationKind, RegionId, ZoneId};

use super::*;

const NOW: u64 = 1_700_000_000_000;

fn shard(n: u16, durability: Durability) -> ShardId {
    ShardId { zone: ZoneId(1), home: RegionId(1 + n), durability, n }
}

fn starts(pairs: &[(u64, u64)]) -> Starts {
    pairs.iter().map(|&(epoch, slot)| (Epoch(epoch), Slot(slot))).collect()
}

fn entry(visible: u64, epoch: u64, slot: u64) -> DedupeEntry {
    let at = Position { epoch: Epoch(epoch), slot: Slot(slot) };
    DedupeEntry { seq: 1, epoch: Epoch(visible), ts_ms: NOW, fingerprint: 1, at, ver: 2 }
}

/// Returns the location of a conversation that moved from shard 0, in epoch 3, to shard 1.
fn moved(durability: Durability, epoch_starts: &Starts) -> Location {
    let initial = Location::initial(shard(0, durability));
    let context = DecisionContext {
        now_ms: NOW,
        shard: shard(0, durability),
        epoch: Epoch(3),
        starts: epoch_starts,
        edit_window_ms: None,
        custom_reactions: &[],
        timeline: &wire::timeline::UNREAD,
        has_forks: false,
        era: wire::Era(0),
    };
    let out = initial.move_out(context, Epoch(3), shard(1, durability), 9).unwrap();
    Location { placement: out.to, arrived: true, epoch_base: Epoch(3), tenures: out.tenures }
}

#[test]
fn only_the_current_shard_serves_a_conversation_and_none_during_a_move() {
    let (from, to) = (shard(0, Durability::Region), shard(1, Durability::Region));
    let location = moved(Durability::Region, &starts(&[(3, 0)]));
    assert!(location.serves(to) && !location.serves(from));
    let in_transit = Location { arrived: false, ..location };
    assert!(!in_transit.serves(to) && !in_transit.serves(from));
}

#[test]
fn the_client_visible_epoch_continues_from_the_previous_shard() {
    let location = moved(Durability::MultiRegion, &starts(&[(3, 0)]));
    assert_eq!([1, 2].map(|epoch| location.visible_epoch(Epoch(epoch))), [Epoch(4), Epoch(5)]);
}

#[test]
fn a_send_from_an_earlier_shard_is_validated_by_that_shards_starts() {
    // In shard 0, epoch 1 lost slot 4 to epoch 3. Shard 1 has no record of that.
    let location = moved(Durability::Region, &starts(&[(1, 0), (3, 4)]));
    let dest_starts = starts(&[(1, 0), (2, 7)]);
    assert!(location.is_entry_valid(&entry(1, 1, 3), &dest_starts));
    assert!(
        !location.is_entry_valid(&entry(1, 1, 4), &dest_starts),
        "void in the shard that sequenced it"
    );
    assert!(location.is_entry_valid(&entry(3, 3, 4), &dest_starts));
    assert!(
        location.is_entry_valid(&entry(4, 1, 4), &dest_starts),
        "the same position is valid in the current shard"
    );
    assert!(!location.is_entry_valid(&entry(4, 1, 7), &dest_starts), "void in the current shard");
}

#[test]
fn a_row_is_validated_by_the_starts_of_the_shard_that_wrote_it() {
    let stamp = |epoch, slot| Position { epoch: Epoch(epoch), slot: Slot(slot) };
    // In shard 0, epoch 1 lost slot 4 to epoch 3. In shard 1, epoch 1 (client-visible epoch 4) lost
    // slot 7.
    let (source_starts, dest_starts) = (starts(&[(1, 0), (3, 4)]), starts(&[(1, 0), (2, 7)]));
    let location = moved(Durability::Region, &source_starts);
    assert_eq!(location.validating_shard(), shard(1, Durability::Region));
    for (row, is_valid) in [
        ((1, 3), true),
        ((1, 4), false),
        ((3, 4), true),
        ((4, 4), true),
        ((4, 7), false),
        ((5, 7), true),
    ] {
        assert_eq!(
            location.is_row_valid(stamp(row.0, row.1), &dest_starts),
            Some(is_valid),
            "{row:?}"
        );
    }
    // A move in progress may still be undone, so the source shard's current starts apply.
    let in_transit = Location { arrived: false, ..location.clone() };
    assert_eq!(in_transit.validating_shard(), shard(0, Durability::Region));
    assert_eq!(in_transit.is_row_valid(stamp(3, 9), &source_starts), Some(true));
    assert_eq!(
        in_transit.is_row_valid(stamp(3, 9), &starts(&[(1, 0), (3, 4), (5, 9)])),
        Some(false)
    );
    assert!(location.is_confirmed() && !in_transit.is_confirmed());
    let expired = Location {
        tenures: vec![Tenure { after: Epoch(2), ..location.tenures[0].clone() }],
        ..location
    };
    assert_eq!(expired.is_row_valid(stamp(2, 1), &dest_starts), None);
}

#[test]
fn a_multi_region_conversation_carries_no_epoch_starts() {
    let location = moved(Durability::MultiRegion, &starts(&[(1, 0), (3, 4)]));
    assert!(location.tenures.is_empty());
    assert!(location.is_entry_valid(&entry(1, 1, 9), &starts(&[(1, 0)])));
}

#[test]
fn carried_tenures_are_bounded_and_expire() {
    let mut location = moved(Durability::Region, &starts(&[(3, 0)]));
    let leave = |location: &Location, now_ms, epoch_starts: &Starts| {
        let context = DecisionContext {
            now_ms,
            shard: location.placement.shard,
            epoch: Epoch(1),
            starts: epoch_starts,
            edit_window_ms: None,
            custom_reactions: &[],
            timeline: &wire::timeline::UNREAD,
            has_forks: false,
            era: wire::Era(0),
        };
        let to = shard(2 + location.placement.generation as u16, Durability::Region);
        location.move_out(context, location.visible_epoch(Epoch(1)), to, 9)
    };
    let short = starts(&[(1, 0)]);
    while location.tenures.len() < TENURES_MAX {
        let out = leave(&location, NOW, &short).unwrap();
        location = Location { placement: out.to, tenures: out.tenures, ..location };
    }
    let refusal = leave(&location, NOW, &short).unwrap_err();
    assert_eq!(
        (refusal.code, refusal.retry_after_ms),
        (ErrorCode::RateLimited, Some(DEDUPE_MS + 1))
    );
    let out = leave(&location, NOW + DEDUPE_MS + 1, &short).unwrap();
    assert_eq!(
        out.tenures.len(),
        TENURES_MAX,
        "the first tenure has left the deduplication window"
    );
    assert_eq!(out.tenures[0].after, location.tenures[1].after);
    let long: Starts = (0..=STARTS_MAX as u64).map(|n| (Epoch(n + 1), Slot(n))).collect();
    location.tenures.clear();
    assert_eq!(leave(&location, NOW, &long).unwrap_err().code, ErrorCode::BadRequest);
}

#[test]
fn a_move_must_keep_zone_and_durability_and_stay_below_the_epoch_limit() {
    let location = Location::initial(shard(0, Durability::MultiRegion));
    let epoch_starts = starts(&[(1, 0)]);
    let context = DecisionContext {
        now_ms: NOW,
        shard: location.placement.shard,
        epoch: Epoch(1),
        starts: &epoch_starts,
        edit_window_ms: None,
        custom_reactions: &[],
        timeline: &wire::timeline::UNREAD,
        has_forks: false,
        era: wire::Era(0),
    };
    let to = shard(1, Durability::MultiRegion);
    for to in [shard(1, Durability::Region), ShardId { zone: ZoneId(2), ..to }] {
        assert_eq!(
            location.move_out(context, Epoch(1), to, 0).unwrap_err().code,
            ErrorCode::BadRequest
        );
    }
    assert!(location.move_out(context, Epoch((1 << 20) + 1), to, 0).is_err());
    assert!(location.move_out(context, Epoch(1 << 20), to, 0).is_ok());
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

    fn frame(slot: u64, departing: &[u8]) -> LogFrame {
        let changes = departing.iter().map(|&unique| {
            let to = Home { generation: 1, shard: shard(1, Durability::MultiRegion) };
            let event =
                Event::MovedOut(MovedOut { to, head_seq: 4, tenures: vec![], followed_ms: None });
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
        mover.on_frame(&frame(0, &[]));
        mover.on_frame(&frame(1, &[7]));
        assert!(offered(&mover).is_empty());
        mover.set_readable(Slot(1));
        assert!(offered(&mover).is_empty(), "the frame with the move is not readable yet");
        mover.set_readable(Slot(2));
        assert_eq!((offered(&mover), offered(&mover)), (vec![id(7)], vec![id(7)]));
        mover.transfer_accepted(id(7), 2);
        assert_eq!(offered(&mover).len(), 1, "a different move was accepted");
        mover.transfer_accepted(id(7), 1);
        assert!(offered(&mover).is_empty());
    }

    #[test]
    fn the_cursor_stays_before_the_first_unfinished_move() {
        let mut mover = Mover::new(shard(0, Durability::MultiRegion), None);
        mover.on_frame(&frame(0, &[]));
        mover.on_frame(&frame(1, &[7]));
        mover.on_frame(&frame(2, &[8]));
        mover.transfer_accepted(id(8), 1);
        let cursor = mover.cursor();
        assert_eq!(cursor, Position { epoch: Epoch(2), slot: Slot(1) });
        let mut later = Mover::new(shard(0, Durability::MultiRegion), Some(cursor));
        later.on_frame(&frame(2, &[8]));
        assert_eq!(later.next_slot(), Slot(1), "a frame at any other slot is ignored");
        later.on_frame(&frame(1, &[7]));
        later.set_readable(Slot(3));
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
        mover.on_frame(&frame(0, &[7]));
        assert!(!mover.may_redirect(&id(7), Slot(1)));
        assert!(mover.may_redirect(&id(8), Slot(1)));
        mover.on_arrived(id(7), 1);
        assert!(mover.may_redirect(&id(7), Slot(1)));
        mover.set_readable(Slot(1));
        assert_eq!(offered(&mover), [id(7)], "losing a region could still undo the arrival");
        mover.transfer_accepted(id(7), 1);
        assert!(mover.may_redirect(&id(7), Slot(1)) && offered(&mover).is_empty());
    }

    #[test]
    fn the_number_of_unfinished_moves_is_bounded() {
        let mut mover = Mover::new(shard(0, Durability::MultiRegion), None);
        for slot in 0..MOVES_OPEN_MAX as u64 {
            assert!(mover.has_room());
            mover.on_frame(&frame(slot, &[slot as u8]));
        }
        assert!(!mover.has_room());
    }
}
