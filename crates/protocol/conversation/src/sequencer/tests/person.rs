//! Tests for a user's profile, settings and blocks.

use wire::change::{Joined, StreamPosition, UserEvent};
use wire::command::{Amendment, TextField};
use wire::limits::{BLOCKS, DISPLAY_NAME_BYTES, PINNED_CONVERSATIONS};
use wire::person::{ConversationSettings, ConversationSettingsChange, ProfileChange};

use super::*;
use crate::log::LogFrame;
use crate::projection::project;

fn stream() -> Conversation {
    let key = ConversationId::user_key(&actor("ann").tenant, &user("ann"));
    Conversation::empty(id(ConversationKind::User, key))
}

/// Returns the unopened direct conversation of `ann` and `bob`.
fn direct() -> Conversation {
    let key = ConversationId::direct_key(&actor("ann").tenant, &user("ann"), &user("bob"));
    Conversation::empty(id(ConversationKind::Direct, key))
}

/// Returns the empty part of the directory that lists `ann`.
fn directory() -> Conversation {
    let tenant = actor("ann").tenant;
    let part = wire::directory::Catalog::Users.part_of(&tenant, &user("ann"));
    let key = ConversationId::directory_key(&tenant, part);
    Conversation::empty(id(ConversationKind::People, key))
}

fn block(other: &str, active: bool) -> UserCommand {
    UserCommand::Block { user: user(other), active, since: None }
}

fn note(other: &str, active: bool, epoch: u64, ver: u64) -> MeshCommand {
    let since = StreamPosition { epoch: Epoch(epoch), ver };
    MeshCommand::NoteBlocked { user: user(other), active, since }
}

fn set_name(name: &str) -> UserCommand {
    let display_name = Some(name.into());
    UserCommand::ChangeProfile(ProfileChange { display_name, ..ProfileChange::default() })
}

fn pin(n: u8, pinned: bool) -> UserCommand {
    let change = ConversationSettingsChange { pinned: Some(pinned), ..Default::default() };
    UserCommand::Configure { conversation: id(ConversationKind::Group, [n; 16]), change }
}

fn joined(n: u8) -> MeshCommand {
    let conversation = id(ConversationKind::Group, [n; 16]);
    MeshCommand::NoteJoined {
        conversation,
        name: None,
        joined_seq: 1,
        at_ver: 1,
        since: note_position(1),
    }
}

/// Returns the conversation as the next shard owner would load it after these decisions.
pub(super) fn after_takeover(id: ConversationId, decisions: Vec<Decision>) -> Conversation {
    let changes = decisions.into_iter().flat_map(|decision| match decision {
        Decision::Commit(changes) => changes,
        other => panic!("not committed: {other:?}"),
    });
    let mut rows = LoadedConversation::default();
    for change in changes {
        let (epoch, slot, ts_ms) = (Epoch(1), Slot(change.ver), NOW);
        let frame = LogFrame { epoch, slot, ts_ms, changes: vec![change.into()], receipts: vec![] };
        for row in project(&frame) {
            rows.add(row.id.kind, &row.value).unwrap();
        }
    }
    Conversation::load(id, rows)
}

#[test]
fn a_profile_change_creates_the_user_stream_and_repeating_it_changes_nothing() {
    let mut stream = stream();
    let Decision::Commit(changes) = run(&mut stream, "ann", set_name("Ann")) else {
        panic!("not committed")
    };
    assert!(matches!(changes[0].event, Event::Created(_)));
    let Event::User(UserEvent::ProfileChanged(changed)) = &changes[1].event else {
        panic!("{changes:?}")
    };
    assert_eq!(changed.since, StreamPosition { epoch: Epoch(1), ver: 2 });
    assert_eq!(run(&mut stream, "ann", set_name("Ann")), Decision::AlreadyApplied(Outcome::Person));
    assert_eq!(code(run(&mut stream, "bob", set_name("Bob"))), ErrorCode::NotFound);
    assert_eq!(stream.person().profile().display_name, "Ann");
    run(&mut stream, "ann", set_name(""));
    assert_eq!(stream.person().profile().display_name, "");
    for (name, expected) in [
        ("a\u{202e}b".to_owned(), ErrorCode::BadRequest),
        ("x".repeat(DISPLAY_NAME_BYTES + 1), ErrorCode::TooLarge),
    ] {
        assert_eq!(code(run(&mut stream, "ann", set_name(&name))), expected);
    }
}

#[test]
fn every_profile_change_has_a_later_time_and_only_a_new_name_updates_the_directory() {
    let (mut stream, mut last_ms) = (stream(), 0);
    let (text, none) = (|| Some("x".into()), ProfileChange::default);
    for (change, has_new_name) in [
        (ProfileChange { status_text: Some("first".into()), ..none() }, true),
        (ProfileChange { display_name: text(), ..none() }, true),
        (ProfileChange { username: text(), ..none() }, true),
        (ProfileChange { status_text: text(), ..none() }, false),
    ] {
        let event = committed(run(&mut stream, "ann", UserCommand::ChangeProfile(change)));
        let Event::User(UserEvent::ProfileChanged(changed)) = event else { panic!("{event:?}") };
        assert_eq!(changed.has_new_name, has_new_name, "{changed:?}");
        assert!(changed.profile.changed_ms > last_ms);
        last_ms = changed.profile.changed_ms;
    }
}

#[test]
fn moderation_resets_a_text_unless_it_has_changed_since() {
    let mut stream = stream();
    let text = |text: &str| Some(text.into());
    let (display_name, username, status_text) = (text("a"), text("b"), text("c"));
    let change = ProfileChange { display_name, username, status_text, ..ProfileChange::default() };
    run(&mut stream, "ann", UserCommand::ChangeProfile(change));
    for (field, text, expected) in [
        (TextField::DisplayName, "former", ["a", "b", "c"]),
        (TextField::DisplayName, "a", ["", "b", "c"]),
        (TextField::Username, "b", ["", "", "c"]),
        (TextField::StatusText, "c", ["", "", ""]),
    ] {
        run(&mut stream, "ann", MeshCommand::ResetText { field, text: text.into() });
        let profile = stream.person().profile();
        assert_eq!([&*profile.display_name, &profile.username, &profile.status_text], expected);
    }
}

#[test]
fn a_block_records_the_position_at_which_it_was_made() {
    let mut stream = stream();
    run(&mut stream, "ann", set_name("Ann"));
    let since = StreamPosition { epoch: Epoch(1), ver: 3 };
    let Decision::Commit(changes) = run(&mut stream, "ann", block("bob", true)) else {
        panic!("not committed")
    };
    assert_eq!(Outcome::from_change(&changes[0]), Outcome::Blocked(Some(since)));
    let again = run(&mut stream, "ann", block("bob", true));
    assert_eq!(again, Decision::AlreadyApplied(Outcome::Blocked(Some(since))));
    let never = run(&mut stream, "ann", block("cem", false));
    assert_eq!(
        never,
        Decision::AlreadyApplied(Outcome::Blocked(None)),
        "unblocking a user who was never blocked records nothing"
    );
    assert_eq!(code(run(&mut stream, "ann", block("ann", true))), ErrorCode::BadRequest);
    assert_eq!(stream.person_view(true).private.unwrap().blocked, [user("bob")]);
    assert_eq!(stream.person_view(false).private, None);
    run(&mut stream, "ann", block("bob", false));
    for n in 1..BLOCKS {
        run(&mut stream, "ann", block(&format!("u{n}"), true));
    }
    assert_eq!(code(run(&mut stream, "ann", block("dan", true))), ErrorCode::QuotaExceeded);
    assert!(matches!(run(&mut stream, "ann", block("bob", true)), Decision::Commit(_)));
}

#[test]
fn a_blocked_user_cannot_open_or_send_to_the_direct_conversation() {
    let open = |with: &str| UserCommand::OpenDirect { with: user(with) };
    let mut direct = direct();
    let noted = run(&mut direct, "ann", note("bob", true, 1, 5));
    assert_eq!(code(run(&mut direct, "bob", open("ann"))), ErrorCode::Blocked);
    let opened = run(&mut direct, "ann", open("bob"));
    let sent = run(&mut direct, "ann", send("a1", "hello"));
    assert!(matches!(sent, Decision::Commit(_)), "the blocking user can still send");
    let mut next = after_takeover(direct.id(), vec![noted, opened, sent]);
    for direct in [&mut direct, &mut next] {
        assert_eq!(code(run(direct, "bob", send("b1", "hi"))), ErrorCode::Blocked);
        let amend = |amendment| {
            let client_msg_id = ClientMsgId::new("r").unwrap();
            UserCommand::Amend { client_msg_id, seq: 1, amendment }
        };
        let react = Amendment::React { emoji: "👍".into(), active: true };
        assert_eq!(code(run(direct, "bob", amend(react))), ErrorCode::Blocked);
        run(direct, "ann", note("bob", false, 1, 6));
        assert!(matches!(run(direct, "bob", send("b1", "hi")), Decision::Commit(_)));
        run(direct, "ann", note("bob", true, 1, 7));
        let retry = run(direct, "bob", send("b1", "hi"));
        assert!(
            ack(&retry).duplicate,
            "a send acknowledged before the block is still acknowledged"
        );
    }
}

#[test]
fn a_late_note_of_a_block_changes_nothing_even_after_a_region_was_lost() {
    let mut direct = direct();
    run(&mut direct, "ann", note("bob", true, 1, 9));
    for (active, epoch, ver) in [(false, 1, 8), (false, 1, 9)] {
        let late = run(&mut direct, "ann", note("bob", active, epoch, ver));
        assert!(matches!(late, Decision::AlreadyApplied(_)));
    }
    assert!(direct.is_blocked(&user("bob")) && !direct.is_blocked(&user("ann")));
    // After a fork, the stream continues in a new epoch at a lower `ver`.
    run(&mut direct, "ann", note("bob", false, 2, 4));
    assert!(!direct.is_blocked(&user("bob")));
    assert_eq!(code(run(&mut direct, "cem", note("bob", true, 3, 1))), ErrorCode::BadRequest);
}

#[test]
fn a_user_can_configure_only_conversations_they_are_in() {
    let mut stream = stream();
    assert_eq!(code(run(&mut stream, "ann", pin(1, true))), ErrorCode::NotAMember);
    let mut decisions =
        vec![run(&mut stream, "ann", joined(1)), run(&mut stream, "ann", joined(2))];
    decisions.push(run(&mut stream, "ann", pin(1, true)));
    let same = Decision::AlreadyApplied(Outcome::Configured(id(ConversationKind::Group, [1; 16])));
    assert_eq!(run(&mut stream, "ann", pin(1, true)), same);
    for stream in [&stream, &after_takeover(stream.id(), decisions)] {
        let (lines, _) = stream.inbox_items(None, 0);
        let pinned = ConversationSettings { pinned: true, ..ConversationSettings::default() };
        assert_eq!([lines[0].settings, lines[1].settings], [pinned, Default::default()]);
    }
    for n in 3..=u8::try_from(PINNED_CONVERSATIONS).unwrap() + 2 {
        run(&mut stream, "ann", joined(n));
        let is_full = usize::from(n) > PINNED_CONVERSATIONS + 1;
        let pinned = run(&mut stream, "ann", pin(n, true));
        assert_eq!(matches!(pinned, Decision::Reject(_)), is_full, "{n}");
    }
}

#[test]
fn per_conversation_settings_survive_leaving_the_conversation() {
    let mut stream = stream();
    run(&mut stream, "ann", joined(1));
    run(&mut stream, "ann", pin(1, true));
    let conversation = id(ConversationKind::Group, [1; 16]);
    run(
        &mut stream,
        "ann",
        MeshCommand::NoteLeft { conversation, at_ver: 2, since: note_position(2) },
    );
    assert_eq!(stream.inbox().count(), 0);
    let again =
        Joined { conversation, name: None, joined_seq: 1, at_ver: 3, since: note_position(3) };
    let Joined { name, joined_seq, at_ver, .. } = again;
    run(
        &mut stream,
        "ann",
        MeshCommand::NoteJoined { conversation, name, joined_seq, at_ver, since: note_position(3) },
    );
    let (lines, _) = stream.inbox_items(None, 0);
    assert!(lines[0].settings.pinned && stream.inbox().count() == 1);
}

#[test]
fn a_directory_finds_a_user_by_name_username_and_id() {
    let (mut directory, since) = (directory(), note_position(2));
    let (display_name, username) = ("Queen".into(), "stuart".into());
    run(&mut directory, "ann", MeshCommand::NoteListed { display_name, username, since });
    for query in ["queen", "stuart", "ann"] {
        assert_eq!(directory.directory().find(query, None, 9), [(query.into(), user("ann"))]);
    }
}

/// Name updates are sent to a directory's original shard and do not follow redirects.
#[test]
fn a_directory_cannot_be_moved() {
    let mut directory = directory();
    let since = StreamPosition { epoch: Epoch(1), ver: 2 };
    let listed = MeshCommand::NoteListed { display_name: "Ann".into(), username: "".into(), since };
    assert!(matches!(run(&mut directory, "ann", listed), Decision::Commit(_)));
    let to = ShardId { home: RegionId(9), ..directory.id().shard };
    assert_eq!(code(run(&mut directory, "ann", MeshCommand::Move { to })), ErrorCode::NotFound);
}

#[test]
fn consent_may_overtake_its_join_survives_a_takeover_and_ends_with_the_membership() {
    let conversation = id(ConversationKind::Group, [1; 16]);
    let consent = |ver| MeshCommand::NoteConsented { conversation, since: note_position(ver) };
    let mut first = stream();
    let decisions = [consent(2), joined(1)].map(|note| run(&mut first, "ann", note));
    let mut next = after_takeover(first.id(), decisions.into());
    assert!(next.inbox().has_consent(&conversation));
    assert_eq!(run(&mut next, "ann", consent(3)), Decision::AlreadyApplied(Outcome::Noted));

    let since = note_position(6);
    let added =
        MeshCommand::NoteJoined { conversation, name: None, joined_seq: 4, at_ver: 6, since };
    for (note, has_consent) in [(added, false), (consent(4), false), (consent(7), true)] {
        run(&mut next, "ann", note);
        assert_eq!(next.inbox().has_consent(&conversation), has_consent);
    }
}

#[test]
fn consent_survives_a_restated_membership_but_not_a_new_one_after_a_fork() {
    let conversation = id(ConversationKind::Group, [1; 16]);
    for (joined_seq, has_consent) in [(1, true), (4, false)] {
        let mut stream = stream();
        run(&mut stream, "ann", joined(1));
        run(
            &mut stream,
            "ann",
            MeshCommand::NoteConsented { conversation, since: note_position(7) },
        );
        let since = StreamPosition { epoch: Epoch(2), ver: 6 };
        let note =
            MeshCommand::NoteJoined { conversation, name: None, joined_seq, at_ver: 6, since };
        run(&mut stream, "ann", note);
        assert_eq!(stream.inbox().has_consent(&conversation), has_consent);
    }
}

fn place(with: &str, n: Option<u16>) -> UserCommand {
    let shard = n.map(|n| wire::ShardId { n, ..direct().id().shard });
    UserCommand::PlaceDirect { with: user(with), shard }
}

/// Returns the number of the shard that a response names, and whether the conversation is new.
fn placed(record: &Conversation, decision: &Decision) -> (u16, bool) {
    let outcome = match decision {
        Decision::Commit(changes) => Outcome::from_change(&changes[0]),
        Decision::AlreadyApplied(outcome) => outcome.clone(),
        other => panic!("{other:?}"),
    };
    match record.answer(outcome, wire::RegionId(1), None) {
        wire::command::Answer::Direct { conversation, is_new, .. } => {
            (conversation.shard.n, is_new)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_first_placement_of_a_direct_conversation_redirects_every_later_command() {
    let mut record = direct();
    let first = run(&mut record, "ann", place("bob", Some(70)));
    assert_eq!(placed(&record, &first), (70, true));
    let mut next = after_takeover(record.id(), vec![first]);
    for record in [&mut record, &mut next] {
        let open = UserCommand::OpenDirect { with: user("ann") };
        let decisions = [
            run(record, "bob", place("ann", Some(71))),
            run(record, "bob", place("ann", None)),
            run(record, "bob", open),
            run(record, "bob", note("ann", true, 1, 5)),
        ];
        assert!(decisions.iter().all(|decision| placed(record, decision) == (70, false)));
        assert_eq!(record.head_ver(), 1);
    }
}

#[test]
fn neither_a_blocked_user_nor_a_late_opener_places_a_direct_conversation() {
    let mut record = direct();
    let own = record.id().shard.n;
    run(&mut record, "ann", note("bob", true, 1, 5));
    let blocked = run(&mut record, "bob", place("ann", Some(70)));
    assert_eq!(placed(&record, &blocked), (own, true));
    run(&mut record, "ann", UserCommand::OpenDirect { with: user("bob") });
    let late = run(&mut record, "ann", place("bob", Some(70)));
    assert_eq!(placed(&record, &late), (own, false));
}

#[test]
fn a_stranded_block_is_recovered_unless_it_was_lifted_since() {
    let mut lost = direct();
    let Decision::Commit(stranded) = run(&mut lost, "ann", note("bob", true, 1, 5)) else {
        panic!("the block was not committed");
    };
    let mut successor = direct();
    let recover = |into: &Conversation| into.recover(context(NOW, 2), &stranded[0], None, 1);
    assert_eq!(recover(&successor).map(|change| change.event).as_ref(), Some(&stranded[0].event));
    run(&mut successor, "ann", note("bob", false, 1, 6));
    assert_eq!(recover(&successor), None);
}
