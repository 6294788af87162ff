//! Tests for bans and mutes, and for who may return by an invite link.

use wire::change::RestrictionKind::{self, Ban, Mute};
use wire::change::{JoinPolicy, Setting};
use wire::limits::RESTRICTIONS;

use super::*;

pub(super) fn restrict(name: &str, kind: Option<RestrictionKind>) -> Command {
    UserCommand::Restrict { user: user(name), kind, until_ms: None }.into()
}

fn set_role(name: &str, role: Role) -> Command {
    let roles = vec![(user(name), role)];
    UserCommand::change_members(vec![user(name)], vec![], roles).into()
}

fn invite(n: u8) -> Command {
    UserCommand::Invite { key: [n; 16], max_uses: None, ttl_ms: 1_000, generation: 1 }.into()
}

/// Returns the error code of a command at `NOW + ms`, without applying it.
fn refusal(
    group: &Conversation,
    ms: u64,
    by: &str,
    command: impl Into<Command>,
) -> Option<ErrorCode> {
    match group.decide(context(NOW + ms, 1), &actor(by), command, None) {
        Decision::Reject(refusal) => Some(refusal.code),
        _ => None,
    }
}

#[test]
fn whoever_may_remove_a_user_may_restrict_them() {
    use ErrorCode::{BadRequest, Forbidden, NotAMember};
    let mut group = group();
    for (name, role) in [("adm", Role::Admin), ("adm2", Role::Admin), ("own", Role::Owner)] {
        run(&mut group, "ann", set_role(name, role));
    }
    for (by, target, expected) in [
        ("eve", "bob", Some(NotAMember)),
        ("bob", "eve", Some(Forbidden)),
        ("adm", "bob", None),
        ("adm", "eve", None),
        ("adm", "adm2", Some(Forbidden)),
        ("adm", "ann", Some(Forbidden)),
        ("ann", "adm", None),
        ("ann", "own", None),
    ] {
        for kind in [Some(Ban), Some(Mute), None] {
            assert_eq!(refusal(&group, 0, by, restrict(target, kind)), expected, "{by} {target}");
        }
    }
    assert_eq!(refusal(&group, 0, "ann", restrict("ann", Some(Ban))), Some(BadRequest));
    assert_eq!(refusal(&group, 0, "adm", restrict("adm", None)), Some(Forbidden), "their own mute");
}

#[test]
fn a_timed_restriction_ends_without_a_change() {
    let mut group = group();
    let timed = |name, kind, ms: u64| UserCommand::Restrict {
        user: user(name),
        kind: Some(kind),
        until_ms: Some(NOW + ms),
    };
    assert_eq!(refusal(&group, 0, "ann", timed("bob", Mute, 0)), Some(ErrorCode::BadRequest));
    run(&mut group, "ann", timed("bob", Mute, 10));
    run(&mut group, "ann", timed("eve", Ban, 10));
    for (ms, expected) in [(9, Some(ErrorCode::Forbidden)), (10, None)] {
        assert_eq!(refusal(&group, ms, "bob", send("m", "hi")), expected);
        assert_eq!(refusal(&group, ms, "ann", set_role("eve", Role::Member)), expected);
    }
}

#[test]
fn restrictions_are_bounded_and_ended_ones_make_room() {
    let mut group = group();
    for n in 0..RESTRICTIONS {
        run(&mut group, "ann", restrict(&format!("u{n}"), Some(Ban)));
    }
    assert_eq!(code(run(&mut group, "ann", restrict("eve", Some(Ban)))), ErrorCode::QuotaExceeded);
    run(&mut group, "ann", restrict("u7", None));
    let bytes = group.estimated_bytes();
    assert!(matches!(run(&mut group, "ann", restrict("eve", Some(Ban))), Decision::Commit(_)));
    assert_eq!(group.estimated_bytes(), bytes);
    let banned = ["u6", "u7", "eve"].map(|name| group.is_banned(&user(name), NOW));
    assert_eq!(banned, [true, false, true]);
}

#[test]
fn a_link_works_only_while_its_creator_may_invite() {
    let mut group = group();
    let policy =
        |policy| Command::from(UserCommand::ChangeSettings(vec![Setting::JoinPolicy(policy)]));
    run(&mut group, "ann", set_role("bob", Role::Admin));
    run(&mut group, "bob", invite(1));
    for (change, works) in [
        (set_role("bob", Role::Member), false),
        (policy(JoinPolicy::Link), true),
        (policy(JoinPolicy::Invite), false),
        (set_role("bob", Role::Admin), true),
        (restrict("bob", Some(Ban)), false),
        (restrict("bob", None), false),
        (set_role("bob", Role::Admin), false),
    ] {
        run(&mut group, "ann", change.clone());
        let refused = refusal(&group, 0, "eve", UserCommand::Join { key: [1; 16] });
        assert_eq!(refused, (!works).then_some(ErrorCode::NotFound), "{change:?}");
        let Answer::Invites(listed) = group.list_invites(context(NOW, 1)) else { panic!() };
        assert_eq!(listed.len(), usize::from(works));
    }
}

#[test]
fn a_stranded_addition_does_not_undo_a_ban() {
    let mut survivor = group();
    run(&mut survivor, "ann", invite(1));
    let lost = survivor.clone();
    run(&mut survivor, "ann", restrict("eve", Some(Ban)));
    let join = UserCommand::Join { key: [1; 16] }.into();
    for (by, command) in [("ann", set_role("eve", Role::Admin)), ("eve", join)] {
        let Decision::Commit(changes) = run(&mut lost.clone(), by, command) else { panic!() };
        assert_eq!(survivor.recover(context(NOW, 2), &changes[0], None, u64::MAX), None);
    }
}
