mod amend;
mod channel;
mod conflicts;
mod expiry;
mod freeze;
mod invites;
mod open;
mod outsiders;
mod person;
mod pins;
mod reactions;
mod receipts;
mod recover;
mod restrictions;
mod settings;
mod succession;
mod table;
mod user_stream;

use std::sync::LazyLock;

use wire::change::{Active, Activity, Left, StreamPosition};
use wire::codec::{Record as _, Unknown};
use wire::command::{Ack, Actor, Answer, Command, Draft, MeshCommand, UserCommand};
use wire::limits::{
    ACTIVITIES_PER_NOTE, BODY_BYTES, DEDUPE_MS, GROUP_NAME_BYTES, MEMBERS_PER_PAGE, MENTIONS,
    META_BYTES,
};
use wire::message::{Body, Opaque, Sealed};
use wire::signal::TypingDraft;
use wire::{ClientMsgId, ConversationKind, Durability, RegionId, ShardId, Slot, ZoneId};

use super::*;
use crate::activity;
use crate::moving::DecisionContext;
use crate::projection::{FactsRow, HeadRow, InboxRow, LastMessageRow, MemberRow, RoleRow};

const NOW: u64 = 1_700_000_000_000;
const REGION: RegionId = RegionId(2);

fn id(kind: ConversationKind, unique: [u8; 16]) -> ConversationId {
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 0 };
    ConversationId { kind, shard, unique }
}

fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn actor(name: &str) -> Actor {
    Actor { tenant: TenantId::new("demo").unwrap(), user: user(name), device: None }
}

fn draft(name: &str, body: &str) -> Draft {
    Draft::text(ClientMsgId::new(name).unwrap(), body)
}

fn send(name: &str, body: &str) -> Command {
    UserCommand::Send(draft(name, body)).into()
}

fn at(epoch: u64, slot: u64) -> Position {
    Position { epoch: Epoch(epoch), slot: Slot(slot) }
}

static NEVER_FORKED: LazyLock<Starts> =
    LazyLock::new(|| [(Epoch(1), Slot(0))].into_iter().collect());

/// Returns a decision context for the shard in which all test conversations are created.
fn context(now_ms: u64, epoch: u64) -> DecisionContext<'static> {
    let shard = id(ConversationKind::Group, [0; 16]).shard;
    DecisionContext {
        now_ms,
        shard,
        epoch: Epoch(epoch),
        starts: &NEVER_FORKED,
        edit_window_ms: None,
        custom_reactions: &[],
        timeline: &wire::timeline::UNREAD,
        has_forks: false,
        era: wire::Era(0),
    }
}

/// Decides a command and applies the resulting changes, as a shard owner does.
fn run(conversation: &mut Conversation, by: &str, command: impl Into<Command>) -> Decision {
    let command = command.into();
    if let Some(needed) = conversation.needs_message(&actor(by), &command) {
        load_stored(conversation, &needed);
    }
    let decision = conversation.decide(context(NOW, 1), &actor(by), command, None);
    if let Decision::Commit(changes) = &decision {
        for change in changes {
            conversation.apply(change, at(1, change.ver)).unwrap();
        }
    }
    decision
}

/// Returns the last event of a commit.
fn committed(decision: Decision) -> Event {
    match decision {
        Decision::Commit(mut changes) => changes.pop().unwrap().event,
        other => panic!("not committed: {other:?}"),
    }
}

fn code(decision: Decision) -> ErrorCode {
    match decision {
        Decision::Reject(refusal) => refusal.code,
        other => panic!("not rejected: {other:?}"),
    }
}

/// Returns a group with `ann` as its owner and `bob` as a member.
fn group() -> Conversation {
    let mut group = Conversation::empty(id(ConversationKind::Group, [7; 16]));
    run(&mut group, "ann", UserCommand::create_group("tea", vec![user("bob"), user("ann")]));
    group
}

fn ack(decision: &Decision) -> Ack {
    match decision {
        Decision::Commit(changes) => match Outcome::from_change(changes.last().unwrap()) {
            Outcome::Ack(ack) => ack,
            other => panic!("not an ack: {other:?}"),
        },
        Decision::AlreadyApplied(Outcome::Ack(ack)) => ack.clone(),
        other => panic!("not an ack: {other:?}"),
    }
}

fn note_position(ver: u64) -> wire::change::StreamPosition {
    wire::change::StreamPosition { epoch: Epoch(1), ver }
}

#[test]
fn a_group_begins_with_its_creator_as_owner() {
    let group = group();
    let view = group.view(REGION, None, None);
    assert_eq!((view.head_ver, view.head_seq, view.acting_region), (1, 0, REGION));
    assert_eq!(view.name.as_deref(), Some("tea"));
    let members: Vec<_> =
        view.members.iter().map(|m| (m.user_id.as_str(), m.role, m.joined_seq)).collect();
    assert_eq!(members, [("ann", Role::Owner, 1), ("bob", Role::Member, 1)]);
}

#[test]
fn creating_a_group_twice_is_idempotent() {
    let mut group = group();
    let again = || UserCommand::create_group("tea", vec![]);
    assert_eq!(
        run(&mut group, "ann", again()),
        Decision::AlreadyApplied(Outcome::View { created: true })
    );
    assert_eq!(
        code(run(&mut group, "bob", again())),
        ErrorCode::NotFound,
        "another user cannot retry the creation"
    );
    assert_eq!(group.head_ver(), 1);
}

#[test]
fn a_group_needs_a_valid_name_and_a_limited_number_of_members() {
    let mut empty = Conversation::empty(id(ConversationKind::Group, [7; 16]));
    let mut create = |name: &str, members: usize| {
        let members = (0..members).map(|n| user(&format!("u{n}"))).collect();
        code(run(&mut empty, "ann", UserCommand::create_group(name, members)))
    };
    assert_eq!(create("", 0), ErrorCode::BadRequest);
    assert_eq!(create("tea\u{202e}aet", 0), ErrorCode::BadRequest);
    assert_eq!(create(&"x".repeat(GROUP_NAME_BYTES + 1), 0), ErrorCode::TooLarge);
    assert_eq!(create("tea", 1_001), ErrorCode::TooLarge);
    let mut direct = Conversation::empty(id(ConversationKind::Direct, [7; 16]));
    let command = UserCommand::create_group("tea", vec![]);
    assert_eq!(code(run(&mut direct, "ann", command)), ErrorCode::BadRequest);
}

#[test]
fn both_sides_of_a_direct_conversation_open_the_same_one() {
    let tenant = actor("ann").tenant;
    let key = ConversationId::direct_key(&tenant, &user("ann"), &user("bob"));
    let mut direct = Conversation::empty(id(ConversationKind::Direct, key));
    let open = |with: &str| UserCommand::OpenDirect { with: user(with) };
    assert_eq!(code(run(&mut direct, "ann", open("ann"))), ErrorCode::BadRequest);
    assert_eq!(
        code(run(&mut direct, "ann", open("cat"))),
        ErrorCode::BadRequest,
        "the id belongs to a different pair of users"
    );
    assert!(matches!(run(&mut direct, "bob", open("ann")), Decision::Commit(_)));
    assert_eq!(
        run(&mut direct, "ann", open("bob")),
        Decision::AlreadyApplied(Outcome::View { created: false })
    );
    let leave = UserCommand::change_members(vec![], vec![user("ann")], vec![]);
    assert_eq!(
        code(run(&mut direct, "ann", leave)),
        ErrorCode::BadRequest,
        "its members never change"
    );
    assert_eq!(ack(&run(&mut direct, "ann", send("1", "hi"))).seq, 1);
    assert_eq!(code(run(&mut direct, "cat", send("1", "hi"))), ErrorCode::NotFound);
}

#[test]
fn seq_and_ver_are_dense() {
    let mut group = group();
    for n in 1..=3u64 {
        let decision = run(&mut group, "bob", send(&format!("m{n}"), "hi"));
        assert_eq!(
            ack(&decision),
            Ack { seq: n, epoch: Epoch(1), ts_ms: NOW, duplicate: false, ver: n + 1 }
        );
        assert_eq!(group.head_ver(), n + 1);
    }
    let add = UserCommand::change_members(vec![user("cat")], vec![], vec![]);
    run(&mut group, "ann", add);
    assert_eq!((group.head_seq(), group.head_ver()), (3, 5));
    assert_eq!(group.members()[&user("cat")].joined_seq, 4);
    assert_eq!(ack(&run(&mut group, "cat", send("c", "hi"))).seq, 4);
}

#[test]
fn a_retry_keeps_its_seq_and_a_different_body_is_rejected() {
    let mut group = group();
    run(&mut group, "bob", send("m1", "hi"));
    run(&mut group, "ann", send("m1", "hi"));
    let again = run(&mut group, "bob", send("m1", "hi"));
    assert_eq!(ack(&again), Ack { seq: 1, epoch: Epoch(1), ts_ms: NOW, duplicate: true, ver: 2 });
    assert_eq!(code(run(&mut group, "bob", send("m1", "ho"))), ErrorCode::ClientMsgIdReused);
    let other = UserCommand::Send(Draft { reply_to: Some(1), ..draft("m1", "hi") });
    assert_eq!(code(run(&mut group, "bob", other)), ErrorCode::ClientMsgIdReused);
    assert_eq!(group.head_seq(), 2, "the same id from a different sender is a different message");
}

#[test]
fn a_retry_across_takeover_keeps_its_seq() {
    let mut group = group();
    run(&mut group, "bob", send("m1", "hi"));
    let sent = DedupeEntry {
        seq: 1,
        epoch: Epoch(1),
        ts_ms: NOW,
        fingerprint: crate::dedupe::fingerprint(&draft("m1", "hi")),
        at: at(1, 2),
        ver: 2,
    };
    // The next owner loads the conversation and the dedupe row from the projections.
    let mut loaded = Conversation::load(group.id(), rows_of(&group));
    let retry = send("m1", "hi");
    assert!(loaded.needs_dedupe_lookup(&actor("bob"), &retry));
    let decision = loaded.decide(context(NOW + 5, 2), &actor("bob"), retry, Some(&sent));
    assert_eq!(
        ack(&decision),
        Ack { seq: 1, epoch: Epoch(1), ts_ms: NOW, duplicate: true, ver: 2 }
    );
    // A send that was never committed is appended once, after the head.
    let decision = loaded.decide(context(NOW + 5, 2), &actor("bob"), send("m2", "hi"), None);
    assert_eq!(
        ack(&decision),
        Ack { seq: 2, epoch: Epoch(2), ts_ms: NOW + 5, duplicate: false, ver: 3 }
    );
    let Decision::Commit(changes) = decision else { unreachable!() };
    loaded.apply(&changes[0], at(2, 3)).unwrap();
    assert!(!loaded.needs_dedupe_lookup(&actor("bob"), &send("m2", "hi")), "now it is in memory");
}

/// Returns a message as stored in its row.
fn stored_message(seq: u64) -> Recorded {
    let message = Message {
        seq,
        sender: user("ann"),
        device: None,
        draft: draft("said", "something"),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    };
    let (conversation, event) = (group().id(), Event::Message(message));
    Change { conversation, ver: seq + 1, epoch: Epoch(1), ts_ms: NOW, event }.into()
}

/// Caches a message as if it had been read from the store.
fn load_stored(conversation: &mut Conversation, needed: &RequiredMessage) {
    let loaded =
        LoadedMessage { change: Some(stored_message(needed.seq)), ..LoadedMessage::default() };
    conversation.load_message(conversation.messages_generation(), needed, loaded);
}

/// The position of every row returned by `rows_of`.
const AT: Position = Position { epoch: Epoch(1), slot: Slot(3) };

fn rows_of(conversation: &Conversation) -> LoadedConversation {
    let id = conversation.id();
    let facts = conversation.facts().unwrap();
    LoadedConversation {
        activity: vec![],
        settings: vec![],
        pins: None,
        invites: vec![],
        facts: Some(FactsRow {
            conversation: id,
            tenant: facts.tenant.clone(),
            name: facts.name.clone(),
            by: facts.by.clone(),
            ts_ms: NOW,
            at: AT,
            follows_members: false,
        }),
        head: Some(HeadRow {
            conversation: id,
            head_ver: conversation.head_ver(),
            epoch: Epoch(1),
            ts_ms: NOW,
            at: AT,
        }),
        last_message: Some(LastMessageRow {
            conversation: id,
            seq: conversation.head_seq(),
            ts_ms: NOW,
            at: AT,
        }),
        members: (conversation.members().iter())
            .map(|(user, member)| MemberRow {
                conversation: id,
                user: user.clone(),
                joined_seq: member.joined_seq,
                gone: false,
                at: AT,
                removed_ver: 0,
            })
            .collect(),
        roles: (conversation.members().iter())
            .map(|(user, member)| RoleRow {
                conversation: id,
                user: user.clone(),
                role: member.role,
                at: AT,
            })
            .collect(),
        ..LoadedConversation::default()
    }
}

#[test]
fn a_client_msg_id_can_be_reused_after_thirty_days() {
    let mut group = group();
    run(&mut group, "bob", send("m1", "hi"));
    let decide = |now| group.decide(context(now, 1), &actor("bob"), send("m1", "hi"), None);
    assert!(ack(&decide(NOW + DEDUPE_MS)).duplicate);
    assert_eq!(ack(&decide(NOW + DEDUPE_MS + 1)).seq, 2);
}

#[test]
fn a_removed_sender_still_gets_the_result_of_an_earlier_send() {
    let mut group = group();
    run(&mut group, "bob", send("m1", "hi"));
    run(&mut group, "ann", UserCommand::change_members(vec![], vec![user("bob")], vec![]));
    assert!(ack(&run(&mut group, "bob", send("m1", "hi"))).duplicate);
    assert_eq!(code(run(&mut group, "bob", send("m2", "hi"))), ErrorCode::NotAMember);
}

#[test]
fn non_members_and_other_tenants_learn_nothing() {
    let mut group = group();
    assert_eq!(code(run(&mut group, "eve", send("m1", "hi"))), ErrorCode::NotAMember);
    let other_tenant = Actor { tenant: TenantId::new("other").unwrap(), ..actor("ann") };
    let commands = [
        send("m1", "hi"),
        UserCommand::create_group("tea", vec![]).into(),
        UserCommand::change_members(vec![user("eve")], vec![], vec![]).into(),
    ];
    for command in commands {
        assert!(!group.needs_dedupe_lookup(&other_tenant, &command));
        assert_eq!(
            code(group.decide(context(NOW, 1), &other_tenant, command, None)),
            ErrorCode::NotFound
        );
    }
    assert_eq!(
        group.readable_by(&other_tenant.tenant, &user("ann")).unwrap_err().code,
        ErrorCode::NotFound
    );
    assert_eq!(
        group.readable_by(&actor("eve").tenant, &user("eve")).unwrap_err().code,
        ErrorCode::NotAMember
    );
    assert!(group.readable_by(&actor("bob").tenant, &user("bob")).is_ok());
    let missing = Conversation::empty(group.id());
    assert_eq!(
        missing.readable_by(&actor("bob").tenant, &user("bob")).unwrap_err().code,
        ErrorCode::NotFound
    );
    assert_eq!(
        code(missing.decide(context(NOW, 1), &actor("ann"), send("m", "x"), None)),
        ErrorCode::NotFound
    );
}

#[test]
fn draft_limits_are_enforced() {
    let mut group = group();
    run(&mut group, "bob", send("m1", "hi"));
    let ok = draft("m2", "hi");
    let opaque = |len| Body::Opaque(Opaque { scheme: "mls".into(), content: vec![7; len].into() });
    let (nonce, ciphertext) = (vec![1].into(), vec![2].into());
    let sealed = Sealed { key_id: "k".into(), nonce, ciphertext };
    let newer = Unknown::new(4711, &b"of a newer node"[..]);
    let mut fields = Vec::new();
    ok.write_fields(&mut fields);
    // No attachments, no alias, and then the fields of a newer node.
    fields.extend([0; 2 + BODY_BYTES + 1]);
    let cases = [
        (Draft::read_fields(&fields).unwrap(), ErrorCode::TooLarge),
        (Draft { body: "".into(), ..ok.clone() }, ErrorCode::BadRequest),
        (Draft { body: "x".repeat(BODY_BYTES + 1).into(), ..ok.clone() }, ErrorCode::TooLarge),
        (Draft { body: opaque(0), ..ok.clone() }, ErrorCode::BadRequest),
        (
            Draft { body: opaque(wire::limits::CIPHERTEXT_BYTES + 1), ..ok.clone() },
            ErrorCode::TooLarge,
        ),
        (Draft { body: Body::Sealed(sealed), ..ok.clone() }, ErrorCode::BadRequest),
        (Draft { body: Body::Unknown(newer), ..ok.clone() }, ErrorCode::UnknownType),
        (Draft { meta: Some("x".repeat(META_BYTES + 1)), ..ok.clone() }, ErrorCode::TooLarge),
        (Draft { mentions: vec![user("ann"); MENTIONS + 1], ..ok.clone() }, ErrorCode::TooLarge),
        (Draft { reply_to: Some(0), ..ok.clone() }, ErrorCode::BadRequest),
        (Draft { reply_to: Some(2), ..ok.clone() }, ErrorCode::BadRequest),
        (Draft { thread: Some(0), ..ok.clone() }, ErrorCode::BadRequest),
        (Draft { thread: Some(u64::MAX), ..ok.clone() }, ErrorCode::BadRequest),
    ];
    for (draft, expected) in cases {
        assert_eq!(code(run(&mut group, "bob", UserCommand::Send(draft))), expected);
    }
    let largest = Draft {
        body: "x".repeat(BODY_BYTES).into(),
        meta: Some("x".repeat(META_BYTES)),
        mentions: vec![user("ann"); MENTIONS],
        reply_to: Some(1),
        ..ok
    };
    assert_eq!(ack(&run(&mut group, "bob", UserCommand::Send(largest))).seq, 2);
}

#[test]
fn only_bots_and_the_backend_stream_replies_of_limited_size_without_encryption() {
    let (plain, last) = (group().id(), BODY_BYTES as u64 - 2);
    for (sender, conversation, offset, expected) in [
        ("bot:1", plain, last, Ok(())),
        ("app:", plain, 0, Ok(())),
        ("ann", plain, 0, Err(ErrorCode::Forbidden)),
        ("bot:1", plain.encrypted(), 0, Err(ErrorCode::Unsupported)),
        ("bot:1", plain, last + 1, Err(ErrorCode::TooLarge)),
    ] {
        let part = TypingDraft { client_msg_id: "r".parse().unwrap(), offset, text: "hi".into() };
        let checked = check_stream(&user(sender), &conversation, Some(&part));
        assert_eq!(checked.map_err(|it| it.code), expected, "{sender} at {offset}");
    }
}

#[test]
fn epoch_and_timestamp_never_decrease() {
    let group = group();
    let decision = group.decide(context(NOW - 500, 0), &actor("bob"), send("m1", "hi"), None);
    assert_eq!(
        ack(&decision),
        Ack { seq: 1, epoch: Epoch(1), ts_ms: NOW, duplicate: false, ver: 2 }
    );
}

#[test]
fn a_gap_is_rejected_and_a_repeated_change_is_ignored() {
    let mut original = group();
    let Decision::Commit(changes) = run(&mut original, "bob", send("m1", "hi")) else {
        unreachable!()
    };
    let mut empty = Conversation::empty(original.id());
    let gap = Gap { conversation: original.id(), head: 0, found: 2 };
    assert_eq!(empty.apply(&changes[0], at(1, 2)), Err(gap));
    assert_eq!(empty.head_ver(), 0);
    assert_eq!(original.apply(&changes[0], at(1, 2)), Ok(()));
    assert_eq!((original.head_seq(), original.head_ver()), (1, 2));
}

#[test]
fn a_change_of_an_unknown_kind_still_advances_ver() {
    let mut group = group();
    let event = Event::Unknown(Unknown::new(999, bytes::Bytes::from_static(b"?")));
    let change = Change { conversation: group.id(), ver: 2, epoch: Epoch(3), ts_ms: NOW, event };
    group.apply(&change, at(3, 0)).unwrap();
    assert_eq!((group.head_ver(), group.head_seq(), group.last_epoch()), (2, 0, Epoch(3)));
}

#[test]
fn a_view_is_paginated_by_user() {
    let mut big = Conversation::empty(id(ConversationKind::Group, [9; 16]));
    let members = (0..MEMBERS_PER_PAGE).map(|n| user(&format!("u{n:05}"))).collect();
    run(&mut big, "ann", UserCommand::create_group("all", members));
    let Answer::View { view, created: true } =
        big.answer(Outcome::View { created: true }, REGION, None)
    else {
        panic!()
    };
    assert_eq!(view.members.len(), MEMBERS_PER_PAGE);
    let next = view.members_next.unwrap();
    let rest = big.view(REGION, None, Some(&next));
    assert_eq!((rest.members.len(), rest.members_next), (1, None));
}

#[test]
fn rows_lost_with_a_region_are_invalid() {
    let forked = Starts::from_iter([(Epoch(1), Slot(0)), (Epoch(2), Slot(3))]);
    let rows = rows_of(&group());
    let id = group().id();
    assert!(rows.is_valid(id, &NEVER_FORKED));
    assert!(!rows.is_valid(id, &forked), "slot 3 belongs to the later term");
    let superseded = Starts::from_iter([(Epoch(0), Slot(0))]);
    assert!(
        rows.is_valid(id, &superseded),
        "a row from a later term is valid; the reader's own term has ended"
    );
    // The creation is valid. The second change replaced a lost one in the later term. The third
    // change is lost.
    let mut source = group();
    let mut commit = |name: &str| match run(&mut source, "ann", send(name, "x")) {
        Decision::Commit(mut changes) => changes.remove(0),
        other => panic!("{other:?}"),
    };
    let (second, third) = (commit("m-1"), commit("m-2"));
    let second = Change { epoch: Epoch(2), ..second };
    let mut replayed = group();
    let starts = BTreeMap::from([(id.shard, forked)]);
    assert_eq!(
        replayed.replay(&[(at(2, 3), second.clone().into()), (at(1, 4), third.into())], &starts),
        Replayed::Truncated
    );
    assert_eq!((replayed.head_ver(), replayed.head_seq(), replayed.last_epoch()), (2, 1, Epoch(2)));
    assert_eq!(
        replayed.replay(&[(at(2, 3), second.into())], &starts),
        Replayed::All,
        "the change was already applied"
    );
}

#[test]
fn a_group_follows_its_members_until_its_creator_or_an_operator_chooses_a_home() {
    assert!(!group().follows_members());
    let create = UserCommand::CreateGroup {
        name: "tea".into(),
        members: Vec::new(),
        settings: Vec::new(),
        follows_members: true,
    };
    for is_automatic in [true, false] {
        let mut group = Conversation::empty(id(ConversationKind::Group, [7; 16]));
        run(&mut group, "ann", create.clone());
        assert!(group.follows_members());
        let to = ShardId { home: REGION, ..group.id().shard };
        if is_automatic {
            let change = group.follow(context(NOW, 1), to).unwrap();
            group.apply(&change, at(1, change.ver)).unwrap();
        } else {
            committed(run(&mut group, "ann", MeshCommand::Move { to }));
        }
        assert_eq!(group.follows_members(), is_automatic);
    }
}
