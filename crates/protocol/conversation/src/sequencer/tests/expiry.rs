//! Tests for the retention floor.

use super::amend::{delete, edit, react};
use super::pins::{pin, pins, with_messages};
use super::*;

fn expire(first_seq: u64) -> MeshCommand {
    MeshCommand::Expire { first_seq, detached: Vec::new(), after_ver: 0, last_stamp: at(1, 2) }
}

#[test]
fn an_expired_message_loses_its_pin_and_cannot_be_amended() {
    let mut group = with_messages(3);
    for seq in [3, 1, 2] {
        run(&mut group, "ann", pin(seq, true));
    }
    let Event::Expired(expired) = committed(run(&mut group, "ann", expire(2))) else { panic!() };
    assert_eq!((expired.first_seq, expired.pins), (2, Some(vec![3, 2])));
    assert_eq!((group.first_seq(), pins(&group)), (2, vec![3, 2]));
    for late in [edit("e", 1, "x"), delete("d", 1), react("r", 1, "👍", true), pin(1, true)] {
        assert_eq!(code(run(&mut group, "ann", late)), ErrorCode::NotFound);
    }
}

#[test]
fn the_floor_never_falls_and_never_passes_the_head() {
    let mut group = with_messages(3);
    assert_eq!(code(run(&mut group, "ann", expire(5))), ErrorCode::Conflict);
    let Event::Expired(expired) = committed(run(&mut group, "ann", expire(4))) else { panic!() };
    assert_eq!(expired.pins, None);
    for first_seq in [2, 4] {
        let again = run(&mut group, "ann", expire(first_seq));
        assert_eq!(again, Decision::AlreadyApplied(Outcome::Noted));
    }
    assert_eq!(ack(&run(&mut group, "ann", expire(0))).seq, 4, "a dry run returns the floor");
}

#[test]
fn a_message_expires_only_after_the_watermark_has_passed_its_frame() {
    assert_eq!(group().watermark_to_expire(at(1, 7)), Slot(8));
}
