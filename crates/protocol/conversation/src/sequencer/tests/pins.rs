//! Tests for pinned messages.

use wire::command::Amendment;
use wire::limits::PINS;

use super::amend::{read, run_logged};
use super::*;

pub(super) fn pin(seq: u64, pinned: bool) -> Command {
    UserCommand::Pin { seq, pinned }.into()
}

pub(super) fn pins(group: &Conversation) -> Vec<u64> {
    group.outline(REGION).pins
}

pub(super) fn with_messages(count: usize) -> Conversation {
    let mut group = group();
    for n in 0..count {
        run(&mut group, "ann", send(&format!("m-{n}"), "x"));
    }
    group
}

fn delete(seq: u64) -> Command {
    let client_msg_id = ClientMsgId::new(format!("d-{seq}")).unwrap();
    UserCommand::Amend { client_msg_id, seq, amendment: Amendment::Delete }.into()
}

#[test]
fn a_pin_stays_until_it_is_removed_or_its_message_is_deleted() {
    let mut group = with_messages(3);
    for seq in [2, 1, 3] {
        run(&mut group, "bob", pin(seq, true));
    }
    let ver = group.head_ver();
    let again = run(&mut group, "bob", pin(1, true));
    assert_eq!(again, Decision::AlreadyApplied(Outcome::View { created: false }));
    assert_eq!((pins(&group), group.head_ver()), (vec![2, 1, 3], ver));
    run(&mut group, "ann", pin(1, false));
    assert_eq!(pins(&group), [2, 3]);
    let Decision::Commit(changes) = run(&mut group, "ann", delete(2)) else { panic!("committed") };
    let Event::Revised(revised) = &changes[0].event else { panic!("a deletion") };
    assert_eq!((revised.pins.as_deref(), pins(&group)), (Some(&[3][..]), vec![3]));
    assert_eq!(code(run(&mut group, "ann", pin(2, true))), ErrorCode::NotFound);
    assert_eq!(code(run(&mut group, "ann", pin(9, true))), ErrorCode::NotFound);
    assert_eq!(code(run(&mut group, "cat", pin(1, true))), ErrorCode::NotAMember);
}

#[test]
fn the_number_of_pins_is_limited() {
    let mut group = with_messages(PINS + 1);
    for seq in 1..=PINS as u64 {
        run(&mut group, "ann", pin(seq, true));
    }
    assert_eq!(code(run(&mut group, "ann", pin(PINS as u64 + 1, true))), ErrorCode::TooLarge);
    run(&mut group, "ann", pin(7, false));
    run(&mut group, "ann", pin(PINS as u64 + 1, true));
    assert_eq!(pins(&group).len(), PINS);
}

/// A region is lost with two messages and their pins. Both messages are recovered after one that
/// was sent since, and the pins refer to their new seqs.
#[test]
fn a_stranded_pin_follows_its_message_to_its_new_seq() {
    let (mut lost, mut log) = (with_messages(0), Vec::new());
    for command in [send("b-1", "one"), send("b-2", "two"), pin(2, true), pin(1, true)] {
        run_logged(&mut lost, &mut log, "bob", command);
    }
    let mut survivor = with_messages(1);
    let mut recovered = Vec::new();
    for stranded in &log {
        if let Some(needed) = survivor.needs_message_to_recover(stranded, 1) {
            let generation = survivor.messages_generation();
            survivor.load_message(generation, &needed, read(&recovered, &needed));
        }
        let change = survivor.recover(context(NOW, 2), stranded, None, 1).unwrap();
        survivor.apply(&change, at(2, 9)).unwrap();
        recovered.push(change.into());
    }
    assert_eq!(pins(&survivor), [3, 2]);
}
