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
    })
}

fn keys(answer: Answer) -> (String, bool) {
    let Answer::Entries { entries, has_more } = answer else { panic!("{answer:?}") };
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
    let writes = [expiring("a", 1), write("a", Some("2"), 2, None), expiring("b", 1)];
    let decisions = writes.map(|command| run(&mut first, "ann", command));
    let mut next = after_takeover(first.id(), decisions.into());
    run(&mut next, "ann", write("c", Some("1"), 1, None));
    assert_eq!(keys(next.entries("", None, 9)), ("a c".into(), false));
}
