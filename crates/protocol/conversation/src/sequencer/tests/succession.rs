//! Tests of who inherits a group, and of changes by tenant admins and restores.

use wire::change::{Authority, RestrictionKind};
use wire::command::{Administration, ScrubTarget};
use wire::limits::GROUP_MEMBERS;

use super::restrictions::restrict;
use super::*;

fn users(names: &[&str]) -> Vec<UserId> {
    names.iter().map(|name| user(name)).collect()
}

fn owners(group: &Conversation) -> Vec<&str> {
    let owners = group.members().iter().filter(|(_, member)| member.role == Role::Owner);
    owners.map(|(user, _)| user.as_str()).collect()
}

pub(super) fn assign(name: &str, role: Role) -> Administration {
    let roles = vec![(user(name), role)];
    Administration::ChangeMembers { add: users(&[name]), remove: vec![], roles }
}

fn remove(name: &str) -> Administration {
    Administration::ChangeMembers { add: vec![], remove: users(&[name]), roles: vec![] }
}

pub(super) fn as_tenant_admin(change: Administration, barred: &[&str]) -> Command {
    MeshCommand::Administer { authority: Authority::TenantAdmin, change, barred: users(barred) }
        .into()
}

/// Returns `ann`'s group, in which `bob` is muted and the others have joined in this order.
fn crowded() -> Conversation {
    let mut group = group();
    run(&mut group, "ann", restrict("bob", Some(RestrictionKind::Mute)));
    let members = ["zoe", "cat"].map(|name| (name, Role::Member));
    let admins =
        ["bot:1", "hook:1", "app:x", "moderation", "eve", "dan"].map(|name| (name, Role::Admin));
    for (n, (name, role)) in members.into_iter().chain(admins).enumerate() {
        run(&mut group, "ann", send(&format!("m{n}"), "hi"));
        run(&mut group, "root", as_tenant_admin(assign(name, role), &[]));
    }
    group
}

#[test]
fn whatever_the_cause_the_senior_unrestricted_person_succeeds_the_last_owner() {
    let line = ["ann", "eve", "dan", "zoe", "cat"];
    let listed = crowded().list_successors(&actor("ann"), true, NOW);
    assert_eq!(listed, Ok(Answer::Successors(users(&line))));
    for count in 1..=line.len() {
        let (barred, heir) = (&line[1..count], Vec::from_iter(line.get(count).copied()));
        for (by, command) in [
            ("ann", UserCommand::Leave { barred: users(barred) }.into()),
            ("root", as_tenant_admin(remove("ann"), barred)),
            ("root", as_tenant_admin(assign("ann", Role::Admin), barred)),
        ] {
            let mut group = crowded();
            run(&mut group, by, command);
            assert_eq!(owners(&group), heir);
        }
        let (mut group, target) = (crowded(), ScrubTarget::Contributions(user("ann")));
        let erased = group.erased_members(&target, &users(barred), NOW).unwrap();
        assert_eq!(erased.roles.iter().map(|it| it.0.as_str()).collect::<Vec<_>>(), heir);
        for _ in 0..2 {
            run(&mut group, "ann", MeshCommand::AppointSuccessor { barred: users(&line[..count]) });
            assert_eq!(owners(&group), [&["ann"], &heir[..]].concat());
        }
    }
}

#[test]
fn nobody_inherits_while_an_owner_can_use_their_account() {
    let mut group = crowded();
    run(&mut group, "ann", MeshCommand::AppointSuccessor { barred: vec![] });
    run(&mut group, "zoe", UserCommand::Leave { barred: users(&["ann"]) });
    assert_eq!(owners(&group), ["ann"]);
    run(&mut group, "root", as_tenant_admin(assign("cat", Role::Owner), &[]));
    for (barred, expected) in [(vec![], vec!["cat"]), (users(&["cat"]), vec!["cat", "eve"])] {
        let mut group = group.clone();
        run(&mut group, "ann", UserCommand::Leave { barred });
        assert_eq!(owners(&group), expected);
    }
}

#[test]
fn only_a_restore_adds_an_owner_to_a_full_group_and_it_chooses_no_successor() {
    let mut group = group();
    let member = Member { role: Role::Member, joined_seq: 1 };
    group.members.extend((2..GROUP_MEMBERS).map(|n| (user(&format!("u{n}")), member)));
    let appoint = assign("erased:owner", Role::Owner);
    assert_eq!(
        code(run(&mut group, "root", as_tenant_admin(appoint.clone(), &[]))),
        ErrorCode::TooLarge
    );
    for (change, expected) in [(appoint, 2), (remove("ann"), 1), (remove("erased:owner"), 0)] {
        let (authority, barred) = (Authority::Restore, Vec::new());
        run(&mut group, "erased:owner", MeshCommand::Administer { authority, change, barred });
        assert_eq!(owners(&group).len(), expected);
    }
}

#[test]
fn a_muted_or_barred_owner_does_not_prevent_a_succession() {
    for (other, barred) in [("bob", vec![]), ("cat", users(&["cat"]))] {
        let members = |remove, roles| UserCommand::ChangeMembers {
            add: vec![],
            remove,
            roles,
            barred: barred.clone(),
        };
        for command in [
            UserCommand::Leave { barred: barred.clone() },
            members(users(&["ann"]), vec![]),
            members(vec![], vec![(user("ann"), Role::Admin)]),
        ] {
            let mut group = crowded();
            run(&mut group, "root", as_tenant_admin(assign(other, Role::Owner), &[]));
            run(&mut group, "ann", command);
            assert_eq!(owners(&group), [other, "eve"]);
        }
    }
}

#[test]
fn a_muted_user_cannot_be_made_the_only_owner_but_a_restricted_tenant_admin_can_appoint_another() {
    for kind in [RestrictionKind::Mute, RestrictionKind::Ban] {
        let mut group = group();
        run(&mut group, "ann", restrict("bob", Some(RestrictionKind::Mute)));
        run(&mut group, "ann", restrict("root", Some(kind)));
        let roles = vec![(user("ann"), Role::Member), (user("bob"), Role::Owner)];
        let swap = UserCommand::change_members(vec![], vec![], roles);
        assert_eq!(code(run(&mut group, "ann", swap)), ErrorCode::BadRequest);
        run(&mut group, "root", as_tenant_admin(remove("ann"), &[]));
        let appoint = |name| as_tenant_admin(assign(name, Role::Owner), &[]);
        assert_eq!(code(run(&mut group, "root", appoint("bob"))), ErrorCode::BadRequest);
        run(&mut group, "root", appoint("cat"));
        assert_eq!(owners(&group), ["cat"]);
    }
}
