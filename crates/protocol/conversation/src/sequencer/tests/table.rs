//! Tests for the key-value tables used by services.

use wire::command::{Answer, TableWrite};

use super::person::after_takeover;
use super::*;

fn table() -> Conversation {
    Conversation::empty(id(ConversationKind::Registry, [1; 16]))
}

fn write(key: &str, value: Option<&str>, etag: u64, if_match: Option<u64>) -> MeshCommand {
    let value = value.map(|value| value.to_owned().into());
    MeshCommand::Write(TableWrite {
        table: "t".into(),
        key: key.into(),
        value,
        etag,
        if_match,
        expires_ms: None,
        may_split: false,
    })
}

fn keys(answer: Answer) -> (String, bool) {
    let Answer::Entries { entries, has_more, .. } = answer else { panic!("{answer:?}") };
    (entries.iter().map(|entry| entry.key.as_str()).collect::<Vec<_>>().join(" "), has_more)
}

#[test]
fn one_of_two_conditional_writes_wins_and_its_retry_after_takeover_succeeds() {
    let mut first = table();
    let won = run(&mut first, "ann", write("k", Some("a"), 1, Some(0)));
    let mut next = after_takeover(first.id(), vec![won]);
    assert_eq!(code(run(&mut next, "ann", write("k", Some("b"), 2, Some(0)))), ErrorCode::Conflict);
    let retry = run(&mut next, "ann", write("k", Some("a"), 1, Some(0)));
    assert_eq!(retry, Decision::AlreadyApplied(Outcome::Noted));
    assert!(matches!(run(&mut next, "ann", write("k", None, 3, Some(1))), Decision::Commit(_)));
    assert_eq!(code(run(&mut next, "ann", write("k", Some("c"), 4, Some(1)))), ErrorCode::Conflict);
}

#[test]
fn a_page_matches_its_prefix_and_omits_deleted_entries() {
    let mut table = table();
    for key in ["a", "b/1", "b/2", "b/3", "b/4", "c"] {
        run(&mut table, "ann", write(key, Some("1"), 1, None));
    }
    run(&mut table, "ann", write("b/2", None, 2, None));
    assert_eq!(keys(table.entries("b/", Some(""), 2)), ("b/1 b/3".into(), true));
    assert_eq!(keys(table.entries("b/", Some("b/3"), 2)), ("b/4".into(), false));
}

#[test]
fn a_full_table_rejects_writes_until_an_entry_is_deleted() {
    let (mut table, value) = (table(), "x".repeat(128 * 1024));
    for n in 0..128 {
        run(&mut table, "ann", write(&n.to_string(), Some(&value), 1, None));
    }
    let more = || write("more", Some("1"), 1, None);
    assert_eq!(code(run(&mut table, "ann", more())), ErrorCode::QuotaExceeded);
    run(&mut table, "ann", write("0", None, 2, None));
    assert!(matches!(run(&mut table, "ann", more()), Decision::Commit(_)));
}

fn expiring(key: &str, expires_ms: u64) -> MeshCommand {
    let MeshCommand::Write(write) = write(key, Some("1"), 1, None) else { unreachable!() };
    MeshCommand::Write(TableWrite { expires_ms: Some(expires_ms), ..write })
}

#[test]
fn expired_and_deleted_keys_make_room_in_a_full_table() {
    let mut table = table();
    for n in 1..16_384 {
        run(&mut table, "ann", expiring(&n.to_string(), u64::MAX));
    }
    for command in [expiring("a", 1), expiring("b", 1), expiring("c", u64::MAX)] {
        assert!(matches!(run(&mut table, "ann", command), Decision::Commit(_)));
    }
    assert_eq!(code(run(&mut table, "ann", expiring("d", 1))), ErrorCode::QuotaExceeded);
    run(&mut table, "ann", write("c", None, 2, None));
    assert!(matches!(run(&mut table, "ann", expiring("d", 1)), Decision::Commit(_)));
}

#[test]
fn an_expiry_survives_a_takeover_but_not_a_new_value() {
    let mut first = table();
    let writes = [expiring("a", NOW), write("a", Some("2"), 2, None), expiring("b", NOW)];
    let decisions = writes.map(|command| run(&mut first, "ann", command));
    let mut next = after_takeover(first.id(), decisions.into());
    run(&mut next, "ann", write("c", Some("1"), 1, None));
    assert_eq!(keys(next.entries("", None, 9)), ("a c".into(), false));
}

#[test]
fn writes_after_a_jump_of_the_clock_delete_only_what_was_nearly_due_until_the_next_day() {
    const DAY_MS: u64 = 86_400_000;
    let mut table = table();
    let mut decisions = vec![
        run(&mut table, "ann", expiring("due", NOW + 1)),
        run(&mut table, "ann", expiring("later", NOW + 30 * DAY_MS)),
    ];
    let write_on_day = |table: &mut Conversation, day: u64, etag| {
        let command = write("new", Some("1"), etag, None);
        let decision = table.decide(context(NOW + day * DAY_MS, 1), &actor("ann"), command, None);
        let Decision::Commit(changes) = &decision else { panic!("{decision:?}") };
        changes.iter().for_each(|change| table.apply(change, at(1, change.ver)).unwrap());
        decision
    };
    decisions.extend([1, 2].map(|etag| write_on_day(&mut table, 365, etag)));
    let mut next = after_takeover(table.id(), decisions);
    write_on_day(&mut next, 365, 3);
    assert_eq!(keys(next.entries("", None, 9)).0, "later new");
    write_on_day(&mut next, 366, 4);
    assert_eq!(keys(next.entries("", None, 9)).0, "new");
}

fn splitting(command: MeshCommand) -> MeshCommand {
    let MeshCommand::Write(write) = command else { unreachable!() };
    MeshCommand::Write(TableWrite { may_split: true, ..write })
}

/// Returns the response and the number of committed changes.
fn outcome(decision: &Decision) -> (Outcome, usize) {
    match decision {
        Decision::Commit(changes) => (Outcome::from_change(changes.last().unwrap()), changes.len()),
        Decision::AlreadyApplied(outcome) => (outcome.clone(), 0),
        other => panic!("{other:?}"),
    }
}

/// Returns a part that has split and was then loaded with only the keys `0` to `599`.
fn split_part() -> Conversation {
    let mut part = table();
    let mut put =
        |n: u32| run(&mut part, "ann", splitting(write(&n.to_string(), Some("1"), 1, None)));
    let mut decisions: Vec<_> = (0..=16_384).map(&mut put).collect();
    assert_eq!(outcome(&decisions[16_383]), (Outcome::Noted, 1));
    assert_eq!(outcome(&decisions[16_384]), (Outcome::Split(part.id().child("16384")), 1));
    assert_eq!((part.table_percent_full(true), part.table_percent_full(false)), (0, 100));
    decisions.drain(600..16_384);
    after_takeover(part.id(), decisions)
}

#[test]
fn a_split_part_serves_its_own_keys_and_never_takes_one_back() {
    let mut part = split_part();
    let redirected = (Outcome::Split(part.id().child("7")), 0);
    let mut write = |value, etag, if_match| {
        outcome(&run(&mut part, "ann", splitting(write("7", value, etag, if_match))))
    };
    assert_eq!(write(Some("2"), 2, Some(1)), (Outcome::Noted, 1));
    assert_eq!(write(None, 3, None), (Outcome::Noted, 1));
    assert_eq!(write(None, 3, None), (Outcome::Noted, 0), "a retry must not reach the child");
    // The key may be in the child by now, so only the child can decide these.
    for (value, if_match) in [(Some("3"), Some(0)), (Some("3"), Some(9)), (None, None)] {
        assert_eq!(write(value, 4, if_match), redirected);
    }
}

#[test]
fn a_redirected_write_deletes_the_expired_entries_of_the_parent() {
    let mut part = split_part();
    let MeshCommand::Write(expiring) = expiring("599", NOW) else { unreachable!() };
    run(&mut part, "ann", MeshCommand::Write(TableWrite { etag: 2, ..expiring }));
    let decision = run(&mut part, "ann", splitting(write("new", Some("1"), 1, None)));
    assert_eq!(outcome(&decision), (Outcome::Split(part.id().child("new")), 2));
    assert_eq!(keys(part.entries("599", None, 1)), (String::new(), false));
}

#[test]
fn the_values_of_a_split_part_grow_to_64_mib() {
    let (mut part, value) = (split_part(), "x".repeat(128 * 1024));
    let mut grow =
        |n: u32| run(&mut part, "ann", splitting(write(&n.to_string(), Some(&value), 2, None)));
    assert!((0..511).all(|n| outcome(&grow(n)) == (Outcome::Noted, 1)));
    assert_eq!(code(grow(511)), ErrorCode::QuotaExceeded);
    assert_eq!(part.table_percent_full(true), 99);
}

#[test]
fn the_table_of_a_user_is_a_quota_and_never_splits() {
    let key = ConversationId::user_key(&actor("ann").tenant, &user("ann"));
    let mut stream = Conversation::empty(id(ConversationKind::User, key));
    let value = "x".repeat(128 * 1024);
    let mut put =
        |n: u32| run(&mut stream, "ann", splitting(write(&n.to_string(), Some(&value), 1, None)));
    assert!((0..128).all(|n| outcome(&put(n)).0 == Outcome::Noted));
    assert_eq!(code(put(128)), ErrorCode::QuotaExceeded);
}

#[test]
fn a_full_directory_splits_and_keeps_its_removed_entries() {
    let catalog = wire::directory::Catalog::AutoJoin;
    let key = ConversationId::directory_key(&actor("ann").tenant, catalog.parts().start);
    let mut root = Conversation::empty(id(ConversationKind::People, key));
    let note = |part: &mut Conversation, n: usize, name: Option<&str>, ver| {
        let group = id(ConversationKind::Group, (n as u128).to_be_bytes());
        let since = wire::change::StreamPosition { epoch: Epoch(1), ver };
        let note = MeshCommand::NoteGroup { catalog, group, name: name.map(Into::into), since };
        outcome(&run(part, "ann", note))
    };
    let full = wire::limits::PEOPLE_PER_PART;
    assert!((0..full).all(|n| note(&mut root, n, None, 2) == (Outcome::Noted, 1)));
    let (Outcome::Split(child), 1) = note(&mut root, full, Some("new"), 1) else { panic!() };
    assert_eq!(note(&mut Conversation::empty(child), full, Some("new"), 1), (Outcome::Noted, 1));
    assert_eq!(note(&mut root, 0, Some("late"), 1), (Outcome::Noted, 0));
    assert_eq!(root.people("", None, 9), Answer::People { matches: vec![], is_split: true });
}
