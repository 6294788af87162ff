//! Tests of open groups, the default group and the first sign-in.

use wire::change::{JoinPolicy, RestrictionKind, Setting};
use wire::command::{Administration, TextField};
use wire::person::ProfileChange;

use super::succession::{as_tenant_admin, assign};
use super::*;

pub(super) const JOIN: UserCommand = UserCommand::JoinOpen { is_automatic: false };
const AUTO_JOIN: UserCommand = UserCommand::JoinOpen { is_automatic: true };
const LEAVE: UserCommand = UserCommand::Leave { barred: Vec::new() };

pub(super) fn set_policy(policy: JoinPolicy) -> UserCommand {
    UserCommand::ChangeSettings(vec![Setting::JoinPolicy(policy)])
}

fn administer(setting: Setting) -> Command {
    as_tenant_admin(Administration::ChangeSettings(vec![setting]), &[])
}

#[track_caller]
fn commit(conversation: &mut Conversation, by: &str, command: impl Into<Command>) {
    let decision = run(conversation, by, command);
    assert!(matches!(decision, Decision::Commit(_)), "{decision:?}");
}

#[test]
fn joining_neither_clears_a_mute_nor_overcomes_a_ban() {
    let mut group = group();
    let restrict =
        |kind| UserCommand::Restrict { user: user("eve"), kind: Some(kind), until_ms: None };
    assert_eq!(code(run(&mut group, "eve", JOIN)), ErrorCode::Forbidden);
    commit(&mut group, "ann", set_policy(JoinPolicy::Open));
    commit(&mut group, "eve", JOIN);
    commit(&mut group, "ann", restrict(RestrictionKind::Mute));
    commit(&mut group, "eve", LEAVE);
    commit(&mut group, "eve", JOIN);
    assert_eq!(code(run(&mut group, "eve", send("a", "hi"))), ErrorCode::Forbidden);
    commit(&mut group, "ann", restrict(RestrictionKind::Ban));
    assert_eq!(code(run(&mut group, "eve", JOIN)), ErrorCode::Forbidden);
    let foreigner = Actor { tenant: TenantId::new("other").unwrap(), ..actor("cem") };
    assert_eq!(code(group.decide(context(NOW, 1), &foreigner, JOIN, None)), ErrorCode::NotFound);
}

#[test]
fn auto_join_needs_a_tenant_admin_and_ends_when_the_group_is_closed() {
    let mut group = group();
    let on = || Setting::AutoJoin(true);
    assert_eq!(code(run(&mut group, "root", administer(on()))), ErrorCode::BadRequest);
    commit(&mut group, "ann", set_policy(JoinPolicy::Open));
    assert_eq!(
        code(run(&mut group, "ann", UserCommand::ChangeSettings(vec![on()]))),
        ErrorCode::Forbidden
    );
    commit(&mut group, "root", administer(on()));
    commit(&mut group, "cem", AUTO_JOIN);
    commit(&mut group, "ann", set_policy(JoinPolicy::Invite));
    commit(&mut group, "ann", set_policy(JoinPolicy::Open));
    assert_eq!(code(run(&mut group, "eve", AUTO_JOIN)), ErrorCode::Forbidden);
}

#[test]
fn the_default_group_is_created_once_and_nobody_inherits_it() {
    let mut group = Conversation::empty(id(ConversationKind::Group, [7; 16]));
    let create = || MeshCommand::CreateDefaultGroup("general".into());
    commit(&mut group, "app:", create());
    assert!(group.members().is_empty());
    commit(&mut group, "ann", AUTO_JOIN);
    commit(&mut group, "root", as_tenant_admin(assign("root", Role::Owner), &[]));
    commit(&mut group, "root", LEAVE);
    assert_eq!(group.members()[&user("ann")].role, Role::Member);
    commit(&mut group, "ann", LEAVE);
    commit(&mut group, "bob", AUTO_JOIN);
    for command in [administer(Setting::Name("lobby".into())), MeshCommand::Close.into()] {
        commit(&mut group, "root", command);
        assert_eq!(run(&mut group, "app:", create()), Decision::AlreadyApplied(Outcome::Noted));
    }
}

#[test]
fn later_sign_ins_write_nothing_and_do_not_restore_a_moderated_name() {
    let unique = ConversationId::user_key(&actor("ann").tenant, &user("ann"));
    let mut stream = Conversation::empty(id(ConversationKind::User, unique));
    let commands = [UserCommand::AdoptName("Ann".into()), UserCommand::SignIn];
    for command in commands.clone() {
        commit(&mut stream, "ann", command);
    }
    commit(
        &mut stream,
        "ann",
        MeshCommand::ResetText { field: TextField::DisplayName, text: "Ann".into() },
    );
    for command in commands {
        assert_eq!(run(&mut stream, "ann", command), Decision::AlreadyApplied(Outcome::Noted));
    }
}

#[test]
fn moderation_removes_a_username_from_the_profile() {
    let unique = ConversationId::user_key(&actor("ann").tenant, &user("ann"));
    let mut stream = Conversation::empty(id(ConversationKind::User, unique));
    let change = ProfileChange { username: Some("rude".into()), ..ProfileChange::default() };
    commit(&mut stream, "ann", UserCommand::ChangeProfile(change));
    let reset = MeshCommand::ResetText { field: TextField::Username, text: "rude".into() };
    commit(&mut stream, "ann", reset);
    assert_eq!(stream.person_view(false).profile.username, "");
}
