use wire::signal::Signal;
use wire::{ConversationId, ConversationKind, Durability, RegionId, ShardId, ZoneId};

use super::*;

fn conversation(n: u8) -> ConversationId {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    ConversationId { kind: ConversationKind::Group, shard, unique: [n; 16] }
}

fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn device(name: &str) -> Option<DeviceId> {
    Some(DeviceId::new(name).unwrap())
}

fn read(n: u8, name: &str, seq: u64) -> Receipt {
    let (conversation, user) = (conversation(n), user(name));
    Receipt { conversation, user, read: true, device: None, seq, private: false }
}

fn delivered(name: &str, on: &str, seq: u64) -> Receipt {
    Receipt { read: false, device: device(on), ..read(1, name, seq) }
}

#[test]
fn of_each_cursor_the_highest_leaves_once_it_is_released() {
    let mut waiting = Uncommitted::default();
    for receipt in [
        read(1, "ann", 5),
        read(1, "ann", 9),
        read(1, "ann", 7),
        delivered("ann", "phone", 3),
        delivered("ann", "desk", 4),
    ] {
        assert!(waiting.add(receipt));
    }
    assert!(!waiting.is_leaving() && waiting.take(&[]).is_empty());
    assert_eq!(waiting.release(), 1);
    let mut seqs: Vec<u64> = waiting.take(&[]).iter().map(|receipt| receipt.seq).collect();
    seqs.sort_unstable();
    assert_eq!(seqs, [3, 4, 9]);
    assert!(waiting.is_empty());
}

#[test]
fn a_frame_takes_few_receipts_and_those_of_a_conversation_that_leaves() {
    let mut waiting = Uncommitted::default();
    for n in 0..200 {
        waiting.add(read(1, &format!("u{n}"), 1));
    }
    assert_eq!(waiting.release(), 4);
    waiting.add(read(2, "ann", 1));
    waiting.add(read(3, "ann", 1));
    assert_eq!(waiting.take(&[]).len(), 64);
    let taken = waiting.take(&[conversation(2)]);
    assert_eq!(taken.len(), 65);
    assert_eq!(taken.last(), Some(&read(2, "ann", 1)));
    assert_eq!(waiting.take(&[conversation(1)]).len(), 72);
    assert!(!waiting.is_leaving() && !waiting.is_empty(), "that of the third still gathers");
}

#[test]
fn what_waits_is_bounded_and_cursors_that_wait_still_rise() {
    let mut waiting = Uncommitted::default();
    let taken = (0..20_000).filter(|n| waiting.add(read(1, &format!("u{n}"), 1))).count();
    assert_eq!(taken, 8_192);
    assert!(waiting.add(read(1, "u0", 2)));
}

fn told(name: &str, seq: u64) -> SignalDelivery {
    let signal = Signal::Receipt { read: true, seq, private: false };
    SignalDelivery { conversation: conversation(1), user: user(name), signal }
}

fn seq(signalled: &SignalDelivery) -> u64 {
    match signalled.signal {
        Signal::Receipt { seq, .. } => seq,
        Signal::Typing { .. } | Signal::Unknown(_) => panic!("a receipt"),
    }
}

#[test]
fn two_people_hear_of_each_other_at_once_and_a_hundred_in_turns() {
    let mut announcer = Announcer::default();
    for n in 1..100 {
        assert!(announcer.announce(told("ann", n), 2).is_some());
    }
    announcer.next_interval();
    assert!(announcer.next_interval().is_empty() && !announcer.is_in_use());

    let at_once =
        (0..100).filter(|n| announcer.announce(told(&format!("u{n}"), 1), 100).is_some()).count();
    assert_eq!(at_once, 10);
    announcer.announce(told("u10", 2), 100);
    let next = announcer.next_interval();
    assert_eq!((next.len(), seq(&next[0])), (10, 2), "who waits longest, with their last receipt");
    let mut rest = 0;
    while announcer.is_in_use() {
        rest += announcer.next_interval().len();
    }
    assert_eq!(rest, 80);
}

#[test]
fn a_member_is_as_far_as_their_highest_cursors_and_hides_what_they_read_from_others() {
    let receipts = || {
        vec![
            read(1, "ann", 4),
            read(1, "ann", 6),
            delivered("ann", "phone", 8),
            Receipt { private: true, ..read(1, "bob", 3) },
            read(1, "eve", 9),
        ]
    };
    let members = [user("ann"), user("bob"), user("cat")];
    let seen = of_members(&members, receipts(), &user("ann"));
    let cursors: Vec<_> = seen.iter().map(|of| (of.read_seq, of.delivered_seq)).collect();
    assert_eq!(cursors, [(Some(6), 8), (None, 3), (Some(0), 0)]);
    assert_eq!(seen[0].devices, [(DeviceId::new("phone").unwrap(), 8)]);
    assert_eq!(of_members(&members, receipts(), &user("bob"))[1].read_seq, Some(3));
}
