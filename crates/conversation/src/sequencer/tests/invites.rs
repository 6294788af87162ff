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
    UserCommand::Invite { key: key(n), max_uses, ttl_ms: HOUR }.into()
}

fn join(n: u8) -> Command {
    UserCommand::Join { key: key(n) }.into()
}

fn revoke(n: Option<u8>) -> Command {
    UserCommand::RevokeInvites { key: n.map(key) }.into()
}

fn later(group: &Conversation, ms: u64, by: &str, command: Command) -> Decision {
    group.decide(moment(NOW + ms, 1), &actor(by), command, None)
}

#[test]
fn an_invite_enforces_its_use_limit_and_counts_each_user_once() {
    let mut group = group();
    let made = run(&mut group, "ann", invite(1, Some(2)));
    let Decision::Commit(changes) = &made else { panic!("{made:?}") };
    assert_eq!(Outcome::of(&changes[0]), Outcome::Invited { expires_at_ms: NOW + HOUR });
    let again = run(&mut group, "ann", invite(1, Some(2)));
    assert_eq!(again, Decision::Already(Outcome::Invited { expires_at_ms: NOW + HOUR }));

    let already = Decision::Already(Outcome::View { created: false });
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
    let refusal =
        |group: &Conversation, by: &Actor, n| match group.decide(moment(NOW, 1), by, join(n), None)
        {
            Decision::Refuse(refusal) => refusal,
            other => panic!("{other:?}"),
        };
    let wrong = refusal(&group, &actor("eve"), 2);
    let nowhere = Conversation::empty(id(ConversationKind::Group, [8; 16]));
    let stranger = Actor { tenant: TenantId::new("other").unwrap(), ..actor("eve") };
    assert_eq!(refusal(&nowhere, &actor("eve"), 1), wrong);
    assert_eq!(refusal(&group, &stranger, 1), wrong, "of another tenant");
    assert_eq!(wrong.code, ErrorCode::NotFound);
    run(&mut group, "ann", revoke(Some(1)));
    assert_eq!(refusal(&group, &actor("eve"), 1), wrong, "revoked");
    run(&mut group, "ann", invite(3, None));
    run(&mut group, "ann", UserCommand::Leave);
    assert_eq!(refusal(&group, &actor("eve"), 3), wrong, "the invite's creator has left");
    let back = UserCommand::ChangeMembers { add: vec![user("ann")], remove: vec![], roles: vec![] };
    assert!(matches!(run(&mut group, "bob", back), Decision::Commit(_)));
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
    assert!(matches!(later(&group, HOUR - 1, "cat", join(1)), Decision::Commit(_)));
    assert_eq!(code(later(&group, HOUR, "cat", join(1))), ErrorCode::InviteExpired);
    for (max_uses, ttl_ms) in [(Some(0), 1), (None, 0), (None, INVITE_MS_MAX + 1)] {
        let command = UserCommand::Invite { key: key(2), max_uses, ttl_ms };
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
    assert_eq!(code(run(&mut group, "bob", revoke(Some(30)))), ErrorCode::Forbidden, "another's");
    assert_eq!(code(run(&mut group, "bob", revoke(None))), ErrorCode::Forbidden);
    run(&mut group, "bob", revoke(Some(3)));
    run(&mut group, "ann", invite(99, None));
    assert!(matches!(later(&group, 0, "eve", join(99)), Decision::Commit(_)));
    assert_eq!(code(later(&group, 0, "eve", join(3))), ErrorCode::NotFound);
    run(&mut group, "ann", revoke(None));
    assert_eq!(code(later(&group, 0, "eve", join(99))), ErrorCode::NotFound);
}

#[test]
fn a_join_from_a_lost_region_is_recovered_and_counted_once() {
    let (mut lost, mut here) = (group(), group());
    let made = run(&mut lost, "ann", invite(1, Some(2)));
    let joined = run(&mut lost, "cat", join(1));
    for decision in [&made, &joined, &joined] {
        let Decision::Commit(changes) = decision else { panic!("{decision:?}") };
        if let Some(again) = here.recover(moment(NOW, 2), &changes[0], None, u64::MAX) {
            here.apply(&again, at(2, 9)).unwrap();
        }
    }
    assert_eq!(here.members().len(), 3);
    run(&mut here, "dan", join(1));
    assert_eq!(code(run(&mut here, "eve", join(1))), ErrorCode::InviteUsedUp);
}
