//! Tests of frozen groups. Those of salvage are in [`super::conflicts`].

use wire::change::{Authority, Setting};
use wire::command::{Administration, TextField};

use super::succession::as_tenant_admin;
use super::*;

pub(super) fn freeze(is_on: bool) -> UserCommand {
    UserCommand::ChangeSettings(vec![Setting::Frozen(is_on)])
}

#[test]
fn a_freeze_stops_services_but_not_a_restore_or_an_erasure() {
    let mut group = group();
    run(&mut group, "app:", freeze(true));
    let change = Administration::ChangeSettings(vec![Setting::Frozen(false)]);
    let reset = MeshCommand::ResetText { field: TextField::GroupName, text: "tea".into() };
    for (by, command) in [
        ("root", as_tenant_admin(change.clone(), &[])),
        ("moderation", reset.into()),
        ("hook:1", MeshCommand::Post(draft("p", "built")).into()),
        ("ann", MeshCommand::AppointSuccessor { barred: vec![user("ann")] }.into()),
    ] {
        assert_eq!(code(run(&mut group, by, command)), ErrorCode::Forbidden, "{by}");
    }
    let restore =
        MeshCommand::Administer { authority: Authority::Restore, change, barred: Vec::new() };
    for command in [restore, MeshCommand::Close] {
        assert!(matches!(run(&mut group.clone(), "bob", command), Decision::Commit(_)));
    }
}

#[test]
fn the_members_of_a_frozen_encrypted_group_keep_their_keys_current() {
    let mut group = Conversation::empty(id(ConversationKind::Group, [7; 16]).encrypted());
    run(&mut group, "app:", UserCommand::create_group("tea", vec![user("ann")]));
    assert!(matches!(run(&mut group, "app:", freeze(true)), Decision::Commit(_)));
    assert_eq!(group.authorize(&actor("ann"), crate::rights::Action::ManageKeys, NOW), Ok(()));
}
