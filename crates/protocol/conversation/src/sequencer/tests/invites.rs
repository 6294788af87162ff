//! Tests for invite links.

use wire::InviteKey;
use wire::change::{JoinPolicy, Setting};
use wire::limits::{INVITE_MS_MAX, INVITES, INVITES_PER_MEMBER};

use super::*;

const HOUR: u64 = 60 * 60 * 1_000;

fn key(n: u8) -> InviteKey {
    [n; 16]
}

fn invite(n: u8, max_uses: Option<u32>) -> Command {
    UserCommand::Invite { key: key(n), max_uses, ttl_ms: HOUR, generation: 1 }.into()
}

fn join(n: u8) -> Command {
    UserCommand::Join { key: key(n) }.into()
}

fn revoke(n: Option<u8>) -> Command {
    UserCommand::RevokeInvites { key: n.map(key) }.into()
}

fn decide_after(group: &Conversation, ms: u64, by: &str, command: Command) -> Decision {
    group.decide(context(NOW + ms, 1), &actor(by), command, None)
}

#[test]
fn an_invite_enforces_its_use_limit_and_counts_each_user_once() {
    let mut group = group();
    let created = run(&mut group, "ann", invite(1, Some(2)));
    let Decision::Commit(changes) = &created else { panic!("{created:?}") };
    assert_eq!(Outcome::from_change(&changes[0]), Outcome::Invited { expires_at_ms: NOW + HOUR });
    let again = run(&mut group, "ann", invite(1, Some(2)));
    assert_eq!(again, Decision::AlreadyApplied(Outcome::Invited { expires_at_ms: NOW + HOUR }));

    let already = Decision::AlreadyApplied(Outcome::View { created: false });
    assert_eq!(
        run(&mut group, "bob", join(1)),
        already,
        "an existing member does not consume a use"
    );
    run(&mut group, "cat", join(1));
    assert_eq!(run(&mut group, "cat", join(1)), already);
    run(&mut group, "dan", join(1));
    assert_eq!(run(&mut group, "dan", join(1)), already, "a retry of the last use");
    assert_eq!(code(run(&mut group, "eve", join(1))), ErrorCode::InviteUsedUp);
    let members = group.view(REGION, None, None).members;
    assert!(members.iter().any(|it| it.user_id == user("dan") && it.role == Role::Member));
}

#[test]
fn an_invalid_code_reveals_nothing() {
    let mut group = group();
    run(&mut group, "ann", invite(1, None));
    let refusal = |group: &Conversation, by: &Actor, n| match group.decide(
        context(NOW, 1),
        by,
        join(n),
        None,
    ) {
        Decision::Reject(refusal) => refusal,
        other => panic!("{other:?}"),
    };
    let wrong = refusal(&group, &actor("eve"), 2);
    let missing = Conversation::empty(id(ConversationKind::Group, [8; 16]));
    let other_tenant = Actor { tenant: TenantId::new("other").unwrap(), ..actor("eve") };
    assert_eq!(refusal(&missing, &actor("eve"), 1), wrong);
    assert_eq!(refusal(&group, &other_tenant, 1), wrong, "of another tenant");
    assert_eq!(wrong.code, ErrorCode::NotFound);
    run(&mut group, "ann", revoke(Some(1)));
    assert_eq!(refusal(&group, &actor("eve"), 1), wrong, "revoked");
    run(&mut group, "ann", invite(3, None));
    run(&mut group, "ann", UserCommand::Leave { barred: Vec::new() });
    assert_eq!(refusal(&group, &actor("eve"), 3), wrong, "the invite's creator has left");
    let rejoin = UserCommand::change_members(vec![user("ann")], vec![], vec![]);
    assert!(matches!(run(&mut group, "bob", rejoin), Decision::Commit(_)));
    assert_eq!(
        refusal(&group, &actor("eve"), 3),
        wrong,
        "the invite stays invalid after its creator rejoins"
    );
}

#[test]
fn an_invite_expires_after_its_ttl() {
    let mut group = group();
    run(&mut group, "ann", invite(1, None));
    assert!(matches!(decide_after(&group, HOUR - 1, "cat", join(1)), Decision::Commit(_)));
    assert_eq!(code(decide_after(&group, HOUR, "cat", join(1))), ErrorCode::InviteExpired);
    for (max_uses, ttl_ms) in [(Some(0), 1), (None, 0), (None, INVITE_MS_MAX + 1)] {
        let command = UserCommand::Invite { key: key(2), max_uses, ttl_ms, generation: 1 };
        assert_eq!(code(run(&mut group, "ann", command)), ErrorCode::BadRequest);
    }
}

#[test]
fn members_can_create_a_few_invites_if_the_join_policy_allows_it() {
    let mut group = group();
    assert_eq!(code(run(&mut group, "bob", invite(1, None))), ErrorCode::Forbidden);
    let link = UserCommand::ChangeSettings(vec![Setting::JoinPolicy(JoinPolicy::Link)]);
    run(&mut group, "ann", link);
    for n in 0..INVITES_PER_MEMBER as u8 {
        run(&mut group, "bob", invite(n, None));
    }
    assert_eq!(code(run(&mut group, "bob", invite(99, None))), ErrorCode::QuotaExceeded);
    for n in INVITES_PER_MEMBER as u8..INVITES as u8 {
        run(&mut group, "ann", invite(n, None));
    }
    assert_eq!(code(run(&mut group, "ann", invite(99, None))), ErrorCode::QuotaExceeded);
    assert_eq!(code(run(&mut group, "bob", revoke(Some(30)))), ErrorCode::Forbidden, "not bob's");
    assert_eq!(code(run(&mut group, "bob", revoke(None))), ErrorCode::Forbidden);
    run(&mut group, "bob", revoke(Some(3)));
    run(&mut group, "ann", invite(99, None));
    assert!(matches!(decide_after(&group, 0, "eve", join(99)), Decision::Commit(_)));
    assert_eq!(code(decide_after(&group, 0, "eve", join(3))), ErrorCode::NotFound);
    run(&mut group, "ann", revoke(None));
    assert_eq!(code(decide_after(&group, 0, "eve", join(99))), ErrorCode::NotFound);
}

#[test]
fn a_join_from_a_lost_region_is_recovered_and_counted_once() {
    let (mut lost, mut survivor) = (group(), group());
    let created = run(&mut lost, "ann", invite(1, Some(2)));
    let joined = run(&mut lost, "cat", join(1));
    for decision in [&created, &joined, &joined] {
        let Decision::Commit(changes) = decision else { panic!("{decision:?}") };
        if let Some(recovered) = survivor.recover(context(NOW, 2), &changes[0], None, u64::MAX) {
            survivor.apply(&recovered, at(2, 9)).unwrap();
        }
    }
    assert_eq!(survivor.members().len(), 3);
    run(&mut survivor, "dan", join(1));
    assert_eq!(code(run(&mut survivor, "eve", join(1))), ErrorCode::InviteUsedUp);
}

#[test]
fn a_removed_member_can_return_only_by_a_newer_link() {
    let mut group = group();
    run(&mut group, "ann", invite(1, None));
    run(&mut group, "ann", UserCommand::change_members(vec![], vec![user("bob")], vec![]));
    run(&mut group, "ann", invite(2, None));
    assert_eq!(code(run(&mut group, "bob", join(1))), ErrorCode::Forbidden);
    let Event::MembersChanged(joined) = committed(run(&mut group, "bob", join(2))) else {
        panic!()
    };
    assert_eq!(joined.member_count, 2);
}

#[test]
fn only_its_creator_or_an_admin_can_revoke_a_link() {
    let mut group = group();
    run(&mut group, "ann", invite(1, None));
    for by in ["bob", "eve"] {
        assert_eq!(code(run(&mut group, by, revoke(Some(1)))), ErrorCode::Forbidden, "{by}");
    }
    run(&mut group, "ann", UserCommand::Leave { barred: Vec::new() });
    assert_eq!(run(&mut group, "ann", revoke(Some(1))), Decision::AlreadyApplied(Outcome::Noted));
}

#[test]
fn a_recovered_link_replaces_no_other_and_is_older_than_a_removal_after_the_fork() {
    let (mut lost, mut survivor) = (group(), group());
    run(&mut lost, "ann", send("m", "hi"));
    let Decision::Commit(changes) = run(&mut lost, "ann", invite(1, None)) else { panic!() };
    run(&mut survivor, "ann", UserCommand::change_members(vec![], vec![user("bob")], vec![]));
    run(&mut survivor, "ann", invite(2, None));
    let recovered = survivor.recover(context(NOW, 2), &changes[0], None, 1).unwrap();
    survivor.apply(&recovered, at(2, 9)).unwrap();
    assert_eq!(code(decide_after(&survivor, 0, "bob", join(1))), ErrorCode::Forbidden);
    for n in [1, 2] {
        assert!(matches!(decide_after(&survivor, 0, "eve", join(n)), Decision::Commit(_)), "{n}");
    }
}

#[test]
fn links_are_listed_in_the_order_of_their_creation() {
    let mut group = group();
    run(&mut group, "ann", invite(2, None));
    run(&mut group, "ann", invite(1, None));
    let Answer::Invites(listed) = group.list_invites(context(NOW, 1)) else { panic!() };
    let listed: Vec<_> = listed.iter().map(|it| (it.key, it.created_ver)).collect();
    assert_eq!(listed, [(key(2), 2), (key(1), 3)]);
}
