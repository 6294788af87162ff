use wire::DeviceId;
use wire::signal::Signal;

use super::*;
use crate::receipts::{ReceiptUpdate, ReportedReceipt};

fn with_members(members: usize) -> Conversation {
    let mut group = Conversation::empty(id(ConversationKind::Group, [1; 16]));
    let members = (1..members).map(|n| user(&format!("u{n}"))).collect();
    run(&mut group, "ann", UserCommand::create_group("tea", members));
    for n in 0..5 {
        run(&mut group, "ann", send(&format!("m{n}"), "hi"));
    }
    group
}

fn on_device(name: &str, device: &str) -> Actor {
    Actor { device: Some(DeviceId::new(device).unwrap()), ..actor(name) }
}

fn report(group: &mut Conversation, by: &Actor, read: bool, seq: u64) -> Option<ReceiptUpdate> {
    group.receive_receipt(by, ReportedReceipt { read, seq, private: false, away: false }, 4)
}

fn signal_of(update: Option<ReceiptUpdate>) -> Option<Signal> {
    update.and_then(|update| update.delivery).map(|signalled| signalled.signal)
}

#[test]
fn a_cursor_only_advances_and_never_past_the_committed_seq() {
    let mut group = with_members(3);
    let (phone, desk) = (on_device("u1", "phone"), on_device("u1", "desk"));
    let receipt = |read, seq| Some(Signal::Receipt { read, seq, private: false, away: false });
    assert_eq!(signal_of(report(&mut group, &phone, false, 2)), receipt(false, 2));
    let late = report(&mut group, &desk, false, 1).unwrap();
    assert_eq!(
        (late.receipts.len(), late.delivery),
        (1, None),
        "only the device's cursor advances"
    );
    let read = report(&mut group, &desk, true, 3).unwrap();
    assert_eq!(read.receipts.len(), 2, "reading implies delivery");
    assert_eq!(signal_of(Some(read)), receipt(true, 3));
    for seq in [0, 1, 3] {
        assert_eq!(report(&mut group, &desk, true, seq), None);
    }
    assert_eq!(signal_of(report(&mut group, &desk, true, 99)), receipt(true, 4));
    assert_eq!(report(&mut group, &desk, true, u64::MAX), None);
}

#[test]
fn only_members_have_cursors_and_receipts_in_a_large_group_are_private() {
    let mut group = with_members(201);
    assert_eq!(report(&mut group, &actor("stranger"), true, 2), None);
    let update = report(&mut group, &actor("u1"), true, 2).unwrap();
    assert_eq!(update.audience, 1);
    assert_eq!(
        signal_of(Some(update)),
        Some(Signal::Receipt { read: true, seq: 2, private: true, away: false })
    );
    let mut own = Conversation::empty(id(ConversationKind::User, [1; 16]));
    assert_eq!(report(&mut own, &actor("ann"), true, 1), None);
}

#[test]
fn a_block_hides_receipts_in_both_directions() {
    let key = ConversationId::direct_key(&actor("ann").tenant, &user("ann"), &user("bob"));
    let mut direct = Conversation::empty(id(ConversationKind::Direct, key));
    run(&mut direct, "ann", UserCommand::OpenDirect { with: user("bob") });
    assert!(direct.shares_signals());
    let since = StreamPosition { ver: 1, ..StreamPosition::default() };
    run(&mut direct, "ann", MeshCommand::NoteBlocked { user: user("bob"), active: true, since });
    for name in ["ann", "bob"] {
        assert_eq!(report(&mut direct, &actor(name), false, 1), None);
        let update = report(&mut direct, &actor(name), true, 1).unwrap();
        assert!(update.audience == 1 && update.receipts.iter().all(|receipt| receipt.private));
    }
}

#[test]
fn an_unattended_delivery_is_marked_in_the_log_and_an_attended_one_supersedes_it() {
    let mut group = with_members(2);
    let logged = [true, true, false, true].map(|away| {
        let reported = ReportedReceipt { read: false, seq: 2, private: false, away };
        group.receive_receipt(&actor("u1"), reported, 4).map(|update| update.receipts[0].away)
    });
    assert_eq!(logged, [Some(true), None, Some(false), None]);
}
