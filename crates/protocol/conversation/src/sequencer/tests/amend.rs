//! Tests for edits, deletions, reactions and thread replies.

use wire::change::Reacted;
use wire::command::{Amendment, Edit};

use super::*;

fn amend(name: &str, seq: u64, amendment: Amendment) -> Command {
    UserCommand::Amend { client_msg_id: ClientMsgId::new(name).unwrap(), seq, amendment }.into()
}

pub(super) fn edit(name: &str, seq: u64, body: &str) -> Command {
    amend(name, seq, Amendment::Edit(draft(name, body).into()))
}

pub(super) fn delete(name: &str, seq: u64) -> Command {
    amend(name, seq, Amendment::Delete)
}

pub(super) fn react(name: &str, seq: u64, emoji: &str, active: bool) -> Command {
    amend(name, seq, Amendment::React { emoji: emoji.into(), active })
}

/// Runs a command as a shard owner does, first loading any required message from the changes in
/// `log`.
pub(super) fn run_logged(
    group: &mut Conversation,
    log: &mut Vec<Recorded>,
    by: &str,
    command: Command,
) -> Decision {
    let first = group.needs_first_attempt(&actor(by), &command, None);
    if let Some(needed) = first.or_else(|| group.needs_message(&actor(by), &command)) {
        let generation = group.messages_generation();
        group.load_message(generation, &needed, read(log, &needed));
        assert_eq!(group.needs_message(&actor(by), &command), None);
    }
    let decision = run(group, by, command);
    if let Decision::Commit(changes) = &decision {
        log.extend(changes.iter().cloned().map(Recorded::from));
    }
    decision
}

pub(super) fn read(log: &[Recorded], needed: &RequiredMessage) -> LoadedMessage {
    let mut loaded = LoadedMessage::default();
    for change in log {
        match &change.event {
            Event::Message(message) if message.seq == needed.seq => {
                loaded.change = Some(change.clone());
            }
            Event::Revised(revised) if revised.message.seq == needed.seq => {
                let event = Event::Message(revised.message.clone());
                loaded.change = Some(Change { event, ..change.clone().into_change() }.into());
            }
            Event::Reacted(reacted) if reacted.seq == needed.seq => {
                let Reacted { emoji, count, active, generation, .. } = reacted;
                loaded.generations.retain(|(known, _)| known != emoji);
                loaded.generations.push((emoji.clone(), *generation));
                loaded.reactions.retain(|(known, _)| known != emoji);
                loaded.reactions.push((emoji.clone(), *count));
                if reacted.reactor().is_none_or(|user| Some(user) == needed.user.as_ref()) {
                    loaded.user_reactions.retain(|known| known != emoji);
                    loaded.user_reactions.extend(active.then(|| emoji.clone()));
                }
            }
            _ => {}
        }
    }
    loaded
}

/// Returns a group in which `ann` (the owner) and `bob` have each sent one message, and its log.
fn group_with_two_messages() -> (Conversation, Vec<Recorded>) {
    let (mut group, mut log) = (group(), Vec::new());
    run_logged(&mut group, &mut log, "ann", send("a-1", "hello"));
    run_logged(&mut group, &mut log, "bob", send("b-1", "helo"));
    (group, log)
}

fn revised(decision: &Decision) -> Message {
    match decision {
        Decision::Commit(changes) => match &changes[0].event {
            Event::Revised(revised) => revised.message.clone(),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_the_author_can_edit_a_message() {
    let (mut group, mut log) = group_with_two_messages();
    let edited = run_logged(&mut group, &mut log, "bob", edit("e-1", 2, "hello"));
    let message = revised(&edited);
    assert_eq!((message.seq, message.draft.body.text()), (2, Some("hello")));
    assert_eq!(message.draft.client_msg_id.as_str(), "b-1", "it stays the same message");
    assert_eq!((ack(&edited).seq, ack(&edited).ver), (2, 4));
    assert_eq!(group.head_seq(), 2, "an edit does not get a new seq");
    assert_eq!(
        code(run_logged(&mut group, &mut log, "ann", edit("e-2", 2, "no"))),
        ErrorCode::Forbidden,
        "not even the owner"
    );
    assert_eq!(
        code(run_logged(&mut group, &mut log, "cat", edit("e-3", 2, "no"))),
        ErrorCode::NotAMember
    );
    assert_eq!(
        code(run_logged(&mut group, &mut log, "bob", edit("e-4", 3, "no"))),
        ErrorCode::NotFound
    );
    assert_eq!(
        code(run_logged(&mut group, &mut log, "bob", edit("e-5", 0, "no"))),
        ErrorCode::NotFound
    );
    assert_eq!(
        code(run_logged(&mut group, &mut log, "bob", edit("e-6", 2, ""))),
        ErrorCode::BadRequest
    );
}

#[test]
fn an_edit_keeps_only_the_mentions_and_meta_that_it_omits() {
    let content = |id, name: &str| Draft {
        mentions: vec![user(name)],
        meta: Some(name.into()),
        ..draft(id, "x")
    };
    for (keeps_mentions, keeps_meta, mention, meta) in
        [(true, false, "old", "new"), (false, true, "new", "old")]
    {
        let (mut group, mut log) = (group(), Vec::new());
        run_logged(&mut group, &mut log, "bob", UserCommand::Send(content("m", "old")).into());
        let edit = Amendment::Edit(Edit { draft: content("e", "new"), keeps_mentions, keeps_meta });
        let edited = revised(&run_logged(&mut group, &mut log, "bob", amend("e", 1, edit))).draft;
        assert_eq!((edited.mentions, edited.meta), (vec![user(mention)], Some(meta.into())));
    }
}

#[test]
fn a_repeated_amendment_is_deduplicated_and_shares_its_id_space_with_sends() {
    let (mut group, mut log) = group_with_two_messages();
    let first = ack(&run_logged(&mut group, &mut log, "bob", edit("e-1", 2, "hello")));
    let again = ack(&run_logged(&mut group, &mut log, "bob", edit("e-1", 2, "hello")));
    assert_eq!(again, Ack { duplicate: true, ..first });
    let reused = |decision| assert_eq!(code(decision), ErrorCode::ClientMsgIdReused);
    reused(run_logged(&mut group, &mut log, "bob", edit("e-1", 2, "other")));
    reused(run_logged(&mut group, &mut log, "bob", delete("e-1", 2)));
    reused(run_logged(&mut group, &mut log, "bob", send("e-1", "hello")));
    let resent = ack(&run_logged(&mut group, &mut log, "bob", send("b-1", "helo")));
    assert_eq!(
        (resent.seq, resent.duplicate),
        (2, true),
        "an edited message still matches the original send"
    );
}

#[test]
fn a_retry_of_an_edited_message_is_recognised_from_its_row() {
    let (mut group, mut log) = group_with_two_messages();
    let message = revised(&run_logged(&mut group, &mut log, "bob", edit("e-1", 2, "hello")));
    let sent = draft("b-1", "helo");
    assert_eq!(crate::dedupe::fingerprint_of_message(&message), crate::dedupe::fingerprint(&sent));
}

#[test]
fn an_edit_keeps_the_attachments_and_a_deletion_lists_them() {
    let (mut group, mut log) = group_with_two_messages();
    let attachments = vec![wire::message::Attachment::unresolved("med_1")];
    let picture = Draft { attachments: attachments.clone(), ..draft("b-2", "") };
    run_logged(&mut group, &mut log, "bob", UserCommand::Send(picture).into());
    let edited = revised(&run_logged(&mut group, &mut log, "bob", edit("e-1", 3, "a caption")));
    assert_eq!(edited.draft.attachments, attachments);
    let bare = revised(&run_logged(&mut group, &mut log, "bob", edit("e-2", 3, "")));
    assert_eq!((bare.draft.body.text(), &bare.draft.attachments), (Some(""), &attachments));
    let emptied = run_logged(&mut group, &mut log, "bob", edit("e-3", 2, ""));
    assert_eq!(code(emptied), ErrorCode::BadRequest);
    let deleted = revised(&run_logged(&mut group, &mut log, "bob", delete("d-1", 3)));
    assert_eq!(deleted.draft.attachments, []);
    assert!(matches!(&log.last().unwrap().event, Event::Revised(it) if it.detached == ["med_1"]));
}

#[test]
fn a_deleted_message_keeps_its_seq_and_loses_its_content() {
    let (mut group, mut log) = group_with_two_messages();
    run_logged(&mut group, &mut log, "ann", react("r-1", 2, "👍", true));
    assert_eq!(
        code(run_logged(&mut group, &mut log, "bob", delete("d-1", 1))),
        ErrorCode::Forbidden,
        "an ordinary member cannot delete another user's message"
    );
    let message = revised(&run_logged(&mut group, &mut log, "ann", delete("d-2", 2)));
    assert_eq!((message.seq, message.draft.body.text()), (2, Some("")));
    assert_eq!((message.draft.mentions.len(), message.draft.meta), (0, None));
    let revision = message.revision.unwrap();
    assert_eq!((revision.by, revision.deleted), (user("ann"), true));
    for late in [edit("e-1", 2, "back"), delete("d-3", 2), react("r-2", 2, "👍", true)] {
        assert_eq!(code(run_logged(&mut group, &mut log, "bob", late)), ErrorCode::NotFound);
    }
}

#[test]
fn a_removed_author_can_no_longer_edit() {
    let (mut group, mut log) = group_with_two_messages();
    let remove = UserCommand::change_members(vec![], vec![user("bob")], vec![]);
    run(&mut group, "ann", remove);
    assert_eq!(
        code(run_logged(&mut group, &mut log, "bob", edit("e-1", 2, "hello"))),
        ErrorCode::NotAMember
    );
}

#[test]
fn a_reaction_counts_each_user_once() {
    let (mut group, mut log) = group_with_two_messages();
    let mut count = |by: &str, name: &str, emoji: &str, active| match run_logged(
        &mut group,
        &mut log,
        by,
        react(name, 1, emoji, active),
    ) {
        Decision::Commit(changes) => match &changes[0].event {
            Event::Reacted(reacted) => Some(reacted.count),
            other => panic!("{other:?}"),
        },
        Decision::AlreadyApplied(Outcome::Ack(ack)) => {
            assert!(ack.duplicate);
            None
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(count("ann", "1", "👍", true), Some(1));
    assert_eq!(count("bob", "1", "👍", true), Some(2));
    assert_eq!(count("bob", "2", "👍", true), Some(2), "the request changes nothing");
    assert_eq!(count("bob", "3", "🎉", true), Some(1));
    assert_eq!(count("ann", "2", "👍", false), Some(1));
    assert_eq!(count("ann", "3", "👍", false), Some(1));
    assert_eq!(count("bob", "4", "👍", false), Some(0));
    assert_eq!(count("ann", "4", "👍", true), Some(1));
    assert_eq!(count("ann", "3", "👍", false), None, "a late retry undoes nothing");
}

#[test]
fn replies_in_a_thread_are_numbered_and_threads_do_not_nest() {
    let (mut group, mut log) = group_with_two_messages();
    let reply = |name: &str, thread| -> Command {
        UserCommand::Send(Draft { thread: Some(thread), ..draft(name, "re") }).into()
    };
    for n in 1..=3 {
        let decision = run_logged(&mut group, &mut log, "bob", reply(&format!("t-{n}"), 1));
        let Decision::Commit(changes) = &decision else { panic!("{decision:?}") };
        assert_eq!(changes[0].event.message().unwrap().reply_no, Some(n));
    }
    let nested = run_logged(&mut group, &mut log, "ann", reply("t-4", 3));
    assert_eq!(code(nested), ErrorCode::BadRequest);
}

#[test]
fn a_read_started_before_an_eviction_is_discarded() {
    let (mut group, mut log) = group_with_two_messages();
    for n in 3..=80 {
        run_logged(&mut group, &mut log, "ann", send(&format!("a-{n}"), "x"));
    }
    let slow = react("slow", 1, "👍", true);
    let needed = group.needs_message(&actor("bob"), &slow).unwrap();
    let (generation, old) = (group.messages_generation(), read(&log, &needed));
    for seq in 1..=80 {
        run_logged(&mut group, &mut log, "ann", react(&format!("r-{seq}"), seq, "👍", true));
    }
    group.evict_messages(group.head_ver() - 1);
    group.load_message(generation, &needed, old);
    assert!(
        group.needs_message(&actor("bob"), &slow).is_some(),
        "the stale read is missing a reaction"
    );
    let decision = run_logged(&mut group, &mut log, "bob", slow);
    let Decision::Commit(changes) = &decision else { panic!("{decision:?}") };
    assert!(matches!(&changes[0].event, Event::Reacted(reacted) if reacted.count == 2));
    group.evict_messages(0);
    assert!(group.needs_message(&actor("bob"), &react("x", 80, "👍", true)).is_some());
    assert_eq!(group.needs_message(&actor("bob"), &edit("x", 1, "y")), None, "not projected yet");
}

#[test]
fn a_stranded_amendment_is_applied_to_the_current_message() {
    let (mut lost, mut log) = group_with_two_messages();
    // The fork precedes message 2, which is recovered here as message 3.
    let mut survivor = group();
    run(&mut survivor, "ann", send("a-1", "hello"));
    run(&mut survivor, "ann", send("a-2", "meanwhile"));
    run_logged(&mut lost, &mut log, "bob", edit("e-1", 2, "hello"));
    run_logged(&mut lost, &mut log, "ann", react("r-1", 2, "👍", true));
    run_logged(&mut lost, &mut log, "ann", react("r-2", 1, "🎉", true));
    let mut survivor_log = vec![log[0].clone()];
    for stranded in &log[1..] {
        if let Some(needed) = survivor.needs_message_to_recover(stranded, 2) {
            survivor.load_message(
                survivor.messages_generation(),
                &needed,
                read(&survivor_log, &needed),
            );
        }
        let change = survivor.recover(context(NOW, 2), stranded, None, 2).unwrap();
        survivor.apply(&change, at(2, change.ver)).unwrap();
        survivor_log.push(change.into());
        assert_eq!(
            survivor.recover(context(NOW, 2), stranded, None, 2),
            None,
            "a change is recovered only once"
        );
    }
    let seqs: Vec<u64> = survivor_log[1..]
        .iter()
        .map(|change| match &change.event {
            Event::Message(message) => message.seq,
            Event::Revised(revised) => revised.message.seq,
            Event::Reacted(reacted) => reacted.seq,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(seqs, [3, 3, 3, 1]);
}

#[test]
fn a_tenant_can_limit_the_edit_window() {
    let (mut group, mut log) = group_with_two_messages();
    let first = run_logged(&mut group, &mut log, "bob", edit("e-1", 2, "hello"));
    let context_at = |ms| DecisionContext { edit_window_ms: Some(1_000), ..context(NOW + ms, 1) };
    let decide_at = |ms, command| group.decide(context_at(ms), &actor("bob"), command, None);
    assert!(matches!(decide_at(999, edit("e-2", 2, "in time")), Decision::Commit(_)));
    assert_eq!(code(decide_at(1_000, edit("e-2", 2, "late"))), ErrorCode::Forbidden);
    assert_eq!(ack(&decide_at(1_000, edit("e-1", 2, "hello"))).ver, ack(&first).ver, "a retry");
    assert!(
        matches!(decide_at(1_000, delete("d-1", 2)), Decision::Commit(_)),
        "the edit window does not apply to deletions"
    );
}

#[test]
fn a_retry_may_differ_only_in_the_mention_of_a_user_who_was_erased_since() {
    let (mut group, mut log) = (group(), Vec::new());
    let mut send = |body, mention| {
        let draft = Draft { mentions: vec![user(mention)], ..draft("m", body) };
        run_logged(&mut group, &mut log, "ann", UserCommand::Send(draft).into())
    };
    send("hello", "bob");
    assert!(ack(&send("hello", "erased:")).duplicate);
    assert_eq!(code(send("other", "erased:")), ErrorCode::ClientMsgIdReused);

    // A later edit leaves no trace of whom the send and the first edit mentioned.
    let mentioning =
        |name, mention| Draft { mentions: vec![user(mention)], ..draft(name, "hello") };
    let first_edit = |mention| amend("e1", 1, Amendment::Edit(mentioning("e1", mention).into()));
    run_logged(&mut group, &mut log, "ann", first_edit("bob"));
    run_logged(&mut group, &mut log, "ann", edit("e2", 1, "plain"));
    for retry in [first_edit("erased:"), UserCommand::Send(mentioning("m", "erased:")).into()] {
        assert!(ack(&run_logged(&mut group, &mut log, "ann", retry)).duplicate);
    }
}
