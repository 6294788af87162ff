//! Tests for the contents and order of the inbox in a user's own stream.

use wire::change::UserEvent;

use super::*;

fn stream() -> Conversation {
    let key = ConversationId::user_key(&actor("ann").tenant, &user("ann"));
    Conversation::empty(id(ConversationKind::User, key))
}

fn joined(n: u8, at_ver: u64) -> MeshCommand {
    let conversation = id(ConversationKind::Group, [n; 16]);
    MeshCommand::NoteJoined {
        conversation,
        name: Some("tea".into()),
        joined_seq: at_ver * 10,
        at_ver,
        since: note_position(at_ver),
    }
}

fn left(n: u8, at_ver: u64) -> MeshCommand {
    MeshCommand::NoteLeft {
        conversation: id(ConversationKind::Group, [n; 16]),
        at_ver,
        since: note_position(at_ver),
    }
}

#[test]
fn the_first_note_creates_the_user_stream() {
    let mut stream = stream();
    assert!(
        stream.readable_by(&actor("ann").tenant, &user("ann")).is_ok(),
        "a user can read their own stream while it is empty"
    );
    assert_eq!(
        stream.readable_by(&actor("bob").tenant, &user("bob")).unwrap_err().code,
        ErrorCode::NotFound
    );
    let Decision::Commit(changes) = run(&mut stream, "ann", joined(1, 1)) else {
        panic!("not committed")
    };
    assert!(matches!(changes[0].event, Event::Created(_)) && changes[0].ver == 1);
    assert!(matches!(changes[1].event, Event::User(UserEvent::Joined(_))) && changes[1].ver == 2);
    assert_eq!(Outcome::from_change(&changes[1]), Outcome::Noted);
    let Decision::Commit(changes) = run(&mut stream, "ann", joined(2, 1)) else {
        panic!("not committed")
    };
    assert_eq!(changes.len(), 1);
}

#[test]
fn registering_creates_the_user_stream_before_the_user_joins_anything() {
    let mut stream = stream();
    let register = || UserCommand::Register;
    assert_eq!(code(run(&mut stream, "bob", register())), ErrorCode::NotFound);
    assert!(matches!(run(&mut stream, "ann", register()), Decision::Commit(_)));
    assert_eq!(run(&mut stream, "ann", register()), Decision::AlreadyApplied(Outcome::Noted));
    run(&mut stream, "ann", joined(1, 1));
    assert_eq!((stream.head_ver(), stream.inbox_items(None, 0).0.len()), (2, 1));
    assert_eq!(code(run(&mut group(), "ann", register())), ErrorCode::BadRequest);
}

#[test]
fn notes_are_ordered_by_at_ver_and_not_by_arrival() {
    let mut stream = stream();
    let noted = Decision::AlreadyApplied(Outcome::Noted);
    run(&mut stream, "ann", left(1, 5));
    assert_eq!(run(&mut stream, "ann", joined(1, 3)), noted, "an older note");
    assert_eq!(run(&mut stream, "ann", left(1, 5)), noted, "the same note");
    assert_eq!(stream.inbox_items(None, 0).0, []);
    run(&mut stream, "ann", joined(1, 9));
    let (lines, more) = stream.inbox_items(None, 0);
    assert_eq!((lines.len(), lines[0].at_ver, lines[0].joined_seq, more), (1, 9, 90, false));
    assert_eq!(stream.head_ver(), 3);
}

#[test]
fn a_user_stream_accepts_only_its_own_users_notes_and_no_messages() {
    let mut stream = stream();
    run(&mut stream, "ann", joined(1, 1));
    assert_eq!(code(run(&mut stream, "ann", send("m", "x"))), ErrorCode::BadRequest);
    assert_eq!(code(run(&mut stream, "bob", send("m", "x"))), ErrorCode::NotFound);
    assert_eq!(code(run(&mut stream, "bob", joined(2, 1))), ErrorCode::NotFound);
    assert_eq!(code(run(&mut group(), "ann", joined(2, 1))), ErrorCode::BadRequest);
}

#[test]
fn a_stream_records_activity_once_and_only_for_joined_conversations() {
    let mut stream = stream();
    run(&mut stream, "ann", joined(1, 1));
    run(&mut stream, "ann", joined(2, 1));
    run(&mut stream, "ann", left(2, 2));
    let activity_at =
        |n: u8, seq: u64| activity::note_for(id(ConversationKind::Group, [n; 16]), seq, NOW + seq);
    let note =
        |activity_at: &[Activity]| MeshCommand::NoteActive { conversations: activity_at.to_vec() };
    let (latest, all) =
        (activity_at(1, 12), [activity_at(1, 12), activity_at(2, 12), activity_at(3, 12)]);
    let Decision::Commit(changes) = run(&mut stream, "ann", note(&all)) else {
        panic!("not committed")
    };
    assert_eq!(
        changes[0].event,
        Event::User(UserEvent::Active(Active { conversations: vec![latest.clone()] }))
    );
    let noted = Decision::AlreadyApplied(Outcome::Noted);
    for old in [latest, activity_at(1, 11)] {
        assert_eq!(run(&mut stream, "ann", note(&[old])), noted);
    }
    let many = vec![activity_at(1, 13); ACTIVITIES_PER_NOTE + 1];
    assert_eq!(code(run(&mut stream, "ann", note(&many))), ErrorCode::TooLarge);
    assert_eq!(code(run(&mut stream, "bob", note(&[activity_at(1, 13)]))), ErrorCode::NotFound);
    assert_eq!(code(run(&mut group(), "ann", note(&[activity_at(1, 13)]))), ErrorCode::BadRequest);
}

#[test]
fn the_inbox_is_paginated_by_conversation_id() {
    let mut stream = stream();
    for n in [3, 1, 4, 2] {
        run(&mut stream, "ann", joined(n, 1));
    }
    run(&mut stream, "ann", left(2, 2));
    let (first, more) = stream.inbox_items(None, 2);
    assert!(more && first.len() == 2);
    let (rest, more) = stream.inbox_items(Some(&first[1].conversation), 2);
    assert!(!more);
    let seen: Vec<u8> = first.iter().chain(&rest).map(|line| line.conversation.unique[0]).collect();
    assert_eq!(seen, [1, 3, 4]);
}

#[test]
fn a_reloaded_stream_remembers_conversations_that_were_left() {
    let mut stream = stream();
    run(&mut stream, "ann", joined(1, 1));
    let conversation = id(ConversationKind::Group, [1; 16]);
    let rows = LoadedConversation {
        inbox: vec![InboxRow {
            stream: stream.id(),
            conversation,
            name: None,
            joined_seq: 0,
            at_ver: 4,
            left: true,
            at: AT,
            joined_ms: 0,
            since: note_position(4),
        }],
        ..rows_of(&stream)
    };
    let mut loaded = Conversation::load(stream.id(), rows);
    assert_eq!(run(&mut loaded, "ann", joined(1, 2)), Decision::AlreadyApplied(Outcome::Noted));
    assert!(matches!(run(&mut loaded, "ann", joined(1, 5)), Decision::Commit(_)));
    let change =
        Event::User(UserEvent::Left(Left { conversation, at_ver: 6, since: note_position(6) }));
    let change =
        Change { conversation: loaded.id(), ver: 99, epoch: Epoch(1), ts_ms: 0, event: change };
    assert!(loaded.apply(&change, at(1, 9)).is_err());
}
