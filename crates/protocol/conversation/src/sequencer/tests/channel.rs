use wire::change::{PostPolicy, Setting};
use wire::limits::CHANNEL_MEMBERS;
use wire::signal::Signal;

use super::*;
use crate::receipts::ReportedReceipt;

/// Returns a channel with `ann` as its owner and `bob` and `cat` as readers.
fn channel() -> Conversation {
    let mut channel = Conversation::empty(id(ConversationKind::Channel, [7; 16]));
    let members = vec![user("bob"), user("cat")];
    run(&mut channel, "ann", UserCommand::create_group("news", members));
    channel
}

fn promote(name: &str) -> UserCommand {
    UserCommand::change_members(vec![], vec![], vec![(user(name), Role::Admin)])
}

#[test]
fn only_admins_can_post_in_a_channel_by_default() {
    let mut channel = channel();
    assert_eq!(code(run(&mut channel, "bob", send("b1", "hi"))), ErrorCode::Forbidden);
    assert_eq!(ack(&run(&mut channel, "ann", send("a1", "hi"))).seq, 1);
    let open = vec![Setting::PostPolicy(PostPolicy::All)];
    run(&mut channel, "ann", UserCommand::ChangeSettings(open));
    assert_eq!(ack(&run(&mut channel, "bob", send("b1", "hi"))).seq, 2);
}

#[test]
fn a_channel_reader_cannot_discover_other_readers() {
    let mut channel = channel();
    let view = channel.view(REGION, Some(&user("bob")), None);
    let shown: Vec<_> = view.members.iter().map(|member| member.user_id.as_str()).collect();
    assert_eq!((shown, view.member_count, view.members_next), (vec!["bob"], 3, None));
    let [member, non_member] = ["cat", "eve"].map(|name| run(&mut channel, "bob", promote(name)));
    assert_eq!(member, non_member, "the error does not reveal membership");
}

#[test]
fn read_cursors_in_a_channel_are_private() {
    let mut channel = channel();
    let mut report = |read| {
        channel.receive_receipt(
            &actor("bob"),
            ReportedReceipt { read, seq: 1, private: false, away: false },
            1,
        )
    };
    assert_eq!(report(false), None);
    let update = report(true).unwrap();
    assert_eq!(update.receipts.iter().map(|it| it.read).collect::<Vec<_>>(), [true]);
    assert_eq!(
        update.delivery.unwrap().signal,
        Signal::Receipt { read: true, seq: 1, private: true, away: false }
    );
}

#[test]
fn channel_ownership_passes_to_an_admin_and_never_to_a_reader() {
    let mut channel = channel();
    let mut ownerless = channel.clone();
    run(&mut ownerless, "ann", UserCommand::Leave { barred: Vec::new() });
    assert!(ownerless.members().values().all(|member| member.role == Role::Member));
    run(&mut channel, "ann", promote("cat"));
    run(&mut channel, "ann", UserCommand::Leave { barred: Vec::new() });
    assert_eq!(channel.members()[&user("cat")].role, Role::Owner);
}

#[test]
fn a_channel_is_limited_to_a_million_members() {
    let mut channel = channel();
    let conversation = channel.id();
    let row = |n| {
        let user = user(&format!("u{n:07}"));
        MemberRow { conversation, user, joined_seq: 1, gone: false, at: at(1, 1), removed_ver: 0 }
    };
    let members = (channel.members().len() + 1..CHANNEL_MEMBERS).map(row).collect();
    channel.load_segment(LoadedSegment { members, roles: Vec::new() });
    let add = |name| UserCommand::change_members(vec![user(name)], vec![], vec![]);
    assert!(matches!(run(&mut channel, "ann", add("last")), Decision::Commit(_)));
    assert_eq!(code(run(&mut channel, "ann", add("late"))), ErrorCode::TooLarge);
}
