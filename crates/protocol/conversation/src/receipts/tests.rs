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
    Receipt {
        conversation,
        user,
        read: true,
        device: None,
        seq,
        private: false,
        away: false,
        epoch: wire::Epoch(1),
    }
}

fn delivered(name: &str, device_name: &str, seq: u64) -> Receipt {
    Receipt { read: false, device: device(device_name), ..read(1, name, seq) }
}

#[test]
fn only_the_highest_receipt_per_cursor_is_released() {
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
    assert!(!waiting.has_released() && waiting.take(&[]).is_empty());
    assert_eq!(waiting.release(), 1);
    let mut seqs: Vec<u64> = waiting.take(&[]).iter().map(|receipt| receipt.seq).collect();
    seqs.sort_unstable();
    assert_eq!(seqs, [3, 4, 9]);
    assert!(waiting.is_empty());
}

#[test]
fn a_frame_takes_a_limited_batch_plus_all_receipts_of_a_departing_conversation() {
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
    assert!(
        !waiting.has_released() && !waiting.is_empty(),
        "the third conversation's receipt is not released yet"
    );
}

#[test]
fn pending_receipts_are_bounded_and_pending_cursors_still_advance() {
    let mut waiting = Uncommitted::default();
    let taken = (0..20_000).filter(|n| waiting.add(read(1, &format!("u{n}"), 1))).count();
    assert_eq!(taken, 8_192);
    assert!(waiting.add(read(1, "u0", 2)));
}

fn read_signal(name: &str, seq: u64) -> SignalDelivery {
    let signal = Signal::Receipt { read: true, seq, private: false, away: false };
    SignalDelivery { conversation: conversation(1), user: user(name), signal }
}

fn seq(delivery: &SignalDelivery) -> u64 {
    match delivery.signal {
        Signal::Receipt { seq, .. } => seq,
        Signal::Typing { .. } | Signal::Draft { .. } | Signal::Unknown(_) => panic!("a receipt"),
    }
}

#[test]
fn receipts_are_announced_immediately_for_two_users_and_in_batches_for_a_hundred() {
    let mut announcer = Announcer::default();
    for n in 1..100 {
        assert!(announcer.announce(read_signal("ann", n), 2).is_some());
    }
    announcer.next_interval();
    assert!(announcer.next_interval().is_empty() && !announcer.is_in_use());

    let at_once = (0..100)
        .filter(|n| announcer.announce(read_signal(&format!("u{n}"), 1), 100).is_some())
        .count();
    assert_eq!(at_once, 10);
    announcer.announce(read_signal("u10", 2), 100);
    let next = announcer.next_interval();
    assert_eq!(
        (next.len(), seq(&next[0])),
        (10, 2),
        "the longest-waiting user comes first, with their latest receipt"
    );
    let mut rest = 0;
    while announcer.is_in_use() {
        rest += announcer.next_interval().len();
    }
    assert_eq!(rest, 80);
}

#[test]
fn members_show_their_highest_cursors_and_private_reads_are_hidden_from_others() {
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
    let seen = member_receipts(&members, receipts(), &user("ann"));
    let cursors: Vec<_> =
        seen.iter().map(|member| (member.read_seq, member.delivered_seq)).collect();
    assert_eq!(cursors, [(Some(6), 8), (None, 0), (Some(0), 0)]);
    assert_eq!(seen[0].devices, [(DeviceId::new("phone").unwrap(), 8)]);
    assert_eq!(member_receipts(&members, receipts(), &user("bob"))[1].read_seq, Some(3));
}
