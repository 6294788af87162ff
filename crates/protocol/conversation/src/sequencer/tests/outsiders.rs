//! Tests that hooks can post and moderators can delete without being members.

use wire::DeviceId;
use wire::client::event::MessagePayload;

use super::amend::run_logged;
use super::*;
use crate::redact::without_content;

fn post(name: &str, body: &str) -> Command {
    MeshCommand::Post(draft(name, body)).into()
}

fn remove(name: &str, seq: u64) -> Command {
    MeshCommand::Remove { client_msg_id: ClientMsgId::new(name).unwrap(), seq }.into()
}

#[test]
fn a_post_of_a_hook_is_deduplicated_like_a_send() {
    let mut group = group();
    let first = ack(&run(&mut group, "hook:1", post("p", "built")));
    let again = ack(&run(&mut group, "hook:1", post("p", "built")));
    assert_eq!((first.seq, first.duplicate, again.seq, again.duplicate), (1, false, 1, true));
    assert_eq!(code(run(&mut group, "hook:1", post("p", "broke"))), ErrorCode::ClientMsgIdReused);
    assert_eq!(code(run(&mut group, "eve", post("p", "built"))), ErrorCode::NotAMember);
    let successor = Conversation::load(group.id(), rows_of(&group));
    assert!(successor.needs_dedupe_lookup(&actor("hook:1"), &post("p", "built")));
}

#[test]
fn the_parts_of_a_post_are_committed_together_or_not_at_all() {
    let mut group = group();
    let parts = |last: &str| {
        Command::from(MeshCommand::PostParts(vec![draft("p", "one"), draft("q", last)]))
    };
    assert_eq!(code(run(&mut group, "hook:1", parts(""))), ErrorCode::BadRequest);
    assert_eq!(code(run(&mut group, "eve", parts("two"))), ErrorCode::NotAMember);
    assert_eq!(group.head_seq(), 0);
    run(&mut group, "hook:1", parts("two"));
    assert!(ack(&run(&mut group, "hook:1", parts("two"))).duplicate);
    assert_eq!((ack(&run(&mut group, "hook:1", post("q", "two"))).seq, group.head_seq()), (2, 2));
}

#[test]
fn only_a_hook_has_a_username_and_deletion_removes_it() {
    let shown = |name: &str, command: Command, transform: fn(Message) -> Message| {
        let by = Actor { device: Some(DeviceId::new("CI").unwrap()), ..actor(name) };
        let Decision::Commit(changes) = group().decide(context(NOW, 1), &by, command, None) else {
            panic!("refused");
        };
        let message = transform(changes[0].event.message().unwrap().clone());
        let shown = MessagePayload::new(&changes[0], &message);
        (shown.bot, shown.username)
    };
    assert_eq!(shown("hook:1", post("p", "x"), |it| it), (true, Some("CI".into())));
    assert_eq!(shown("hook:1", post("p", "x"), without_content), (true, None));
    assert_eq!(shown("ann", send("p", "x"), |it| it), (false, None));
}

#[test]
fn a_moderator_removes_a_message_once() {
    let (mut group, mut log) = (group(), Vec::new());
    run_logged(&mut group, &mut log, "ann", send("a", "rude"));
    assert!(!ack(&run_logged(&mut group, &mut log, "mod", remove("r", 1))).duplicate);
    let Event::Revised(revised) = &log[1].event else { panic!("no deletion") };
    let revision = revised.message.revision.as_ref().unwrap();
    assert_eq!((revision.deleted, revision.by.as_str()), (true, "mod"));
    assert!(ack(&run_logged(&mut group, &mut log, "mod", remove("r", 1))).duplicate);
    for seq in [0, 1, 2] {
        assert_eq!(
            code(run_logged(&mut group, &mut log, "mod", remove("s", seq))),
            ErrorCode::NotFound
        );
    }
}

#[test]
fn another_tenant_can_neither_post_nor_remove() {
    let mut group = group();
    run(&mut group, "ann", send("a", "hello"));
    let other_tenant = Actor { tenant: TenantId::new("other").unwrap(), ..actor("hook:1") };
    for command in [post("p", "x"), remove("r", 1)] {
        let decision = group.decide(context(NOW, 1), &other_tenant, command, None);
        assert_eq!(code(decision), ErrorCode::NotFound);
    }
}

#[test]
fn the_backend_of_another_tenant_may_do_nothing() {
    let foreign = Actor::app(TenantId::new("other").unwrap());
    for action in crate::rights::Action::ALL {
        let refusal = group().authorize(&foreign, *action, NOW).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::NotFound, "{action:?}");
    }
}

#[test]
fn the_backend_cannot_freeze_a_group_that_does_not_exist() {
    let mut empty = Conversation::empty(id(ConversationKind::Group, [7; 16]));
    let freeze = UserCommand::ChangeSettings(vec![wire::change::Setting::Frozen(true)]);
    assert_eq!(code(run(&mut empty, "app:", freeze)), ErrorCode::NotFound);
}
