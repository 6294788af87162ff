//! Tests for the form and number of reactions, and for their removal by admins.

use wire::change::{Reacted, Reactors};
use wire::limits::{EMOJI_BYTES, REACTION_KINDS, REACTIONS_PER_USER};

use super::amend::{react, read, run_logged};
use super::*;

pub(super) fn remove(name: &str, emoji: &str, of: Option<&str>) -> Command {
    let of = of.map_or(Reactors::All, |name| Reactors::User(user(name)));
    let client_msg_id = ClientMsgId::new(name).unwrap();
    UserCommand::RemoveReactions { client_msg_id, seq: 1, emoji: emoji.into(), of }.into()
}

fn group_with_message() -> (Conversation, Vec<Recorded>) {
    let (mut group, mut log) = (group(), Vec::new());
    run_logged(&mut group, &mut log, "ann", send("a-1", "hello"));
    (group, log)
}

fn reacted(decision: Decision) -> Reacted {
    let Decision::Commit(changes) = &decision else { panic!("{decision:?}") };
    let Event::Reacted(reacted) = &changes[0].event else { panic!("{decision:?}") };
    reacted.clone()
}

#[test]
fn a_reaction_is_one_fully_qualified_emoji_or_a_custom_name() {
    let custom = [":party:".to_owned()];
    let stored = |text: &str| stored_reaction(text, &custom, false).ok();
    let family = "👩\u{200d}👩\u{200d}👧";
    let scotland = "🏴\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}";
    for text in ["👍", "👍🏽", "🇩🇪", "1\u{fe0f}\u{20e3}", family, scotland, "🫱🏻\u{200d}🫲🏿", ":party:"]
    {
        assert_eq!(stored(text).as_deref(), Some(text));
    }
    for (text, qualified) in [
        ("\u{2764}", "\u{2764}\u{fe0f}"),
        ("#\u{20e3}", "#\u{fe0f}\u{20e3}"),
        ("👍\u{fe0f}", "👍"),
        ("🏳\u{200d}🌈", "🏳\u{fe0f}\u{200d}🌈"),
    ] {
        assert_eq!(stored(text).as_deref(), Some(qualified));
    }
    for text in
        ["", "ok", "1", "1\u{fe0f}", "👍👍", "👍 ", "🇩", "🇿🇿", "\u{fe0f}", "party", ":other:"]
    {
        assert_eq!(stored(text), None, "{text:?}");
    }
}

#[test]
fn reaction_limits_are_enforced() {
    let (mut group, mut log) = group_with_message();
    let add = (0..5).map(|n| user(&format!("u{n}"))).collect();
    run(&mut group, "ann", UserCommand::change_members(add, vec![], vec![]));
    let kinds: Vec<&str> = emojis::iter().map(|it| it.as_str()).take(REACTION_KINDS + 1).collect();
    let mut run = |by: &str, name: &str, emoji: &str| {
        run_logged(&mut group, &mut log, by, react(name, 1, emoji, true))
    };
    for (n, emoji) in kinds[..REACTION_KINDS].iter().enumerate() {
        reacted(run(&format!("u{}", n / REACTIONS_PER_USER), &format!("r-{n}"), emoji));
    }
    assert_eq!(code(run("bob", "x", kinds[REACTION_KINDS])), ErrorCode::TooLarge);
    assert_eq!(code(run("u0", "x", kinds[REACTIONS_PER_USER])), ErrorCode::TooLarge);
    assert_eq!(reacted(run("u0", "x", kinds[0])).count, 1, "a repetition is not an eleventh");
    for text in ["", "\u{1b}[2J", "spam", "x".repeat(EMOJI_BYTES + 1).as_str()] {
        assert_eq!(code(run("bob", "x", text)), ErrorCode::BadRequest);
    }
    assert_eq!(reacted(run("bob", "y", kinds[7])).count, 2, "more users can add an existing one");
}

#[test]
fn free_text_from_before_the_rule_can_be_removed_but_not_added() {
    for (by, removal) in [
        ("bob", react("r", 1, "spam", false)),
        ("ann", remove("r", "spam", Some("bob"))),
        ("ann", remove("r", "spam", None)),
    ] {
        let (mut group, log) = group_with_message();
        let needed = RequiredMessage { seq: 1, user: Some(user("bob")) };
        let loaded = LoadedMessage {
            reactions: vec![("spam".into(), 1)],
            user_reactions: vec!["spam".into()],
            ..read(&log, &needed)
        };
        group.load_message(group.messages_generation(), &needed, loaded);
        assert_eq!(
            code(run(&mut group, "bob", react("a", 1, "spam", true))),
            ErrorCode::BadRequest
        );
        let other_text = react("b", 1, "more spam", false);
        assert_eq!(code(run(&mut group, "bob", other_text)), ErrorCode::BadRequest);
        let removed = reacted(run(&mut group, by, removal));
        assert_eq!((removed.emoji.as_str(), removed.count), ("spam", 0));
    }
}

#[test]
fn a_reaction_read_before_a_removal_of_all_is_projected_does_not_count() {
    let (mut group, mut log) = group_with_message();
    run_logged(&mut group, &mut log, "bob", react("b-1", 1, "👍", true));
    let mut group = Conversation::load(group.id(), rows_of(&group));
    let needed = RequiredMessage { seq: 1, user: Some(user("bob")) };
    let stale = read(&log, &needed);
    assert_eq!(
        code(run_logged(&mut group.clone(), &mut log, "bob", remove("x", "👍", None))),
        ErrorCode::Forbidden
    );
    reacted(run_logged(&mut group, &mut log, "ann", remove("x", "👍", None)));
    reacted(run_logged(&mut group, &mut log, "ann", react("a-2", 1, "👍", true)));
    group.load_message(group.messages_generation(), &needed, stale);
    assert_eq!(reacted(run(&mut group, "bob", react("b-2", 1, "👍", true))).count, 2);
}
