use wire::change::{
    Expired, Reactors, Restriction, RestrictionKind, Setting, SettingsChanged, StreamPosition,
};
use wire::command::{Answer, Delivery, Query};
use wire::message::Body;

use super::held::Outline;
use super::page::PageFilter;
use super::reference::{change, members, message, pinned, reacted, revised, sent, user};
use super::*;

fn seen_from(change: &Change, first_seq: u64) -> Option<Change> {
    replacement(&Viewer { first_seq, ..Viewer::default() }, change)
}

fn filtered(answer: Answer, is_forward: bool) -> Answer {
    let after = is_forward.then_some(0);
    let mut query = Query::History { before: None, after, limit: 9, notes: false };
    PageFilter::new(&mut query, None, 4).filter(answer)
}

fn history(seqs: &[u64], has_more: bool) -> Answer {
    let messages = seqs.iter().map(|seq| sent(*seq).into()).collect();
    Answer::History {
        messages,
        head_seq: 9,
        head_ver: 9,
        has_more,
        notes: Vec::new(),
        first_seq: 1,
    }
}

#[test]
fn only_changes_to_earlier_messages_are_hidden() {
    for original in
        [sent(3), revised(3, None), pinned(3, vec![3]), change(Event::deleted_reaction(3))]
    {
        assert_eq!(seen_from(&original, 4), Some(change(Event::hidden())));
        assert_eq!(seen_from(&original, 3), None);
    }
}

#[test]
fn lists_of_pins_omit_hidden_messages() {
    assert_eq!(seen_from(&pinned(5, vec![1, 5]), 4), Some(pinned(5, vec![5])));
    assert_eq!(seen_from(&revised(5, Some(vec![1, 4])), 4), Some(revised(5, Some(vec![4]))));
    assert_eq!(seen_from(&revised(5, Some(vec![4])), 4), None);
}

#[test]
fn paging_backwards_ends_at_the_first_visible_message() {
    for (answer, is_forward, expected) in [
        (history(&[3, 4, 5], true), false, history(&[4, 5], false)),
        (history(&[5, 6], true), false, history(&[5, 6], true)),
        (history(&[4, 5], true), true, history(&[4, 5], true)),
    ] {
        assert_eq!(filtered(answer, is_forward), expected);
    }
}

#[test]
fn a_page_of_changes_keeps_a_placeholder_for_each_hidden_change() {
    let page = |first: Change| {
        let changes =
            [first, sent(4)].map(|it| Delivery { change: it.into(), view: None, trace: None });
        Answer::Changes { changes: Vec::from(changes), head_ver: 9 }
    };
    let answer = page(sent(3));
    assert_eq!(filtered(answer, true), page(change(Event::hidden())));
}

#[test]
fn a_reaction_in_a_channel_names_its_user_only_to_them_and_to_whoever_removes_it() {
    let mut change = reacted(1, 1);
    change.conversation.kind = ConversationKind::Channel;
    let users = ["ann", "bob", "cat"].map(user);
    let sights = |change: &Change| users.each_ref().map(|it| sight(&Viewer::member(it), change));
    assert_eq!(sights(&change), [Sight::Whole, Sight::Count, Sight::Count]);
    let Event::Reacted(reaction) = &mut change.event else { unreachable!() };
    reaction.removed = Some(Reactors::User(user("bob")));
    assert_eq!(sights(&change), [Sight::Whole, Sight::Whole, Sight::Count]);
}

#[test]
fn a_mute_in_a_large_channel_is_announced_only_to_the_muted_user() {
    let restriction = Restriction {
        number: 0,
        user: user("bob"),
        kind: Some(RestrictionKind::Mute),
        until_ms: None,
        by: user("ann"),
        since: StreamPosition { epoch: wire::Epoch(1), ver: 9 },
    };
    let mut change = members(|changed| {
        changed.member_count = 20_000;
        changed.restriction = Some(Box::new(restriction.clone()));
    });
    change.conversation.kind = ConversationKind::Channel;
    let sights = ["bob", "cat"].map(|name| sight(&Viewer::member(&user(name)), &change));
    assert_eq!(sights, [Sight::Count, Sight::Nothing]);
}

#[test]
fn hidden_withheld_blocked_and_erased_messages_are_not_noticed() {
    let (ann, bob) = ([user("ann")], user("bob"));
    let viewer = Viewer::member(&bob);
    assert!(viewer.notices(&message(3)));
    let withheld = Message { withheld_from: withheld::add(None, &[&bob]), ..message(3) };
    assert!(!viewer.notices(&withheld));
    assert!(!Viewer { first_seq: 4, ..viewer }.notices(&message(3)));
    assert!(!Viewer { blocked: &ann, ..viewer }.notices(&message(3)));
    assert!(!Viewer { erased: &ann, ..viewer }.notices(&message(3)));
}

fn outline(change: Change) -> Outline {
    let change = Change { ver: 1, ..change }.into();
    Outline::of(&Delivery { change, view: None, trace: None }).unwrap()
}

#[test]
fn a_held_message_follows_its_edits_until_it_expires() {
    let edit = |ver, text: &str| {
        let mut change = Change { ver, ..revised(3, None) };
        let Event::Revised(revised) = &mut change.event else { unreachable!() };
        revised.message.draft.body = Body::Text(text.into());
        change
    };
    let mut held = outline(sent(3));
    assert!(!held.apply(&revised(4, None)));
    assert!(held.apply(&edit(3, "third")));
    assert!(!held.apply(&edit(2, "second")), "the feed has repeated an earlier edit");
    assert_eq!(held.change.event.message().unwrap().draft.body.text(), Some("third"));
    let expiry = |first_seq| {
        change(Event::Expired(Expired { first_seq, detached: vec![], pins: None, after_ver: 0 }))
    };
    assert!(!held.apply(&expiry(3)));
    assert!(held.apply(&expiry(4)));
    assert_eq!(held.change.event.message(), Some(&redact::tombstone(&message(3), 1)));
}

#[test]
fn a_held_topic_is_replaced_by_the_next_one() {
    let set = |setting| {
        let (by, settings) = (user("ann"), vec![setting]);
        Event::SettingsChanged(SettingsChanged { by, settings, recovered_from: None })
    };
    let mut held = outline(change(set(Setting::Topic("old".into()))));
    assert!(!held.apply(&Change { ver: 2, ..change(set(Setting::Name("name".into()))) }));
    assert!(held.apply(&change(set(Setting::Topic("new".into())))));
    assert_eq!(held.change.event, set(Setting::Topic("new".into())));
}

#[test]
fn a_waiting_event_loses_the_id_of_an_erased_user_and_keeps_its_text() {
    let mut mention = message(3);
    mention.draft.mentions = vec![user("zoe")];
    for (change, erased, kept) in
        [(change(Event::Message(mention)), "zoe", "hello"), (reacted(3, 1), "ann", "👍")]
    {
        let outline =
            Outline::of(&Delivery { change: change.into(), view: None, trace: None }).unwrap();
        assert_eq!(outline.without_erased(|_| false), None);
        let shown = outline.without_erased(|id| *id == user(erased)).unwrap();
        if let Event::Reacted(reacted) = &shown.event {
            assert!(reacted.by.is_erased() && reacted.emoji == kept);
        } else {
            let draft = &shown.event.message().unwrap().draft;
            assert_eq!(draft.mentions, [UserId::erased()]);
            assert_eq!(draft.body, Body::Text(kept.into()));
        }
    }
}

#[test]
fn a_waiting_pin_or_deletion_loses_the_id_of_an_erased_user() {
    let mut deletion = revised(3, None);
    let Event::Revised(edit) = &mut deletion.event else { unreachable!() };
    let message = &mut edit.message;
    *message = redact::tombstone(message, 1);
    message.revision.as_mut().unwrap().by = user("ann");
    let deleted = change(Event::Message(message.clone()));
    for change in [pinned(3, vec![3]), deletion, deleted] {
        let shown = outline(change).without_erased(|id| *id == user("ann")).unwrap();
        assert!(!crate::named_users(&shown.event).contains(&user("ann")), "{shown:?}");
    }
}

#[test]
fn a_pin_that_is_encoded_again_still_hides_the_pins_of_hidden_history() {
    let change = pinned(5, vec![5, 2, 4, 1]);
    let seen = sight(&Viewer { first_seq: 3, ..Viewer::default() }, &change);
    assert_eq!(held::without_hidden_pins(&change, seen), Some(pinned(5, vec![5, 4])));
}

#[test]
fn an_expired_message_leaves_only_its_seq_and_its_amendments_only_their_ver() {
    assert_eq!(expired_placeholder(&sent(3), 4), Some(change(Event::expired_message(3))));
    assert_eq!(expired_placeholder(&revised(3, None), 4), Some(change(Event::hidden())));
    assert_eq!(expired_placeholder(&sent(4), 4), None);
    assert_eq!(expired_placeholder(&pinned(4, vec![3, 4]), 4), None);
}

#[test]
fn a_reply_without_its_content_stays_in_its_thread() {
    let mut reply = message(3);
    (reply.draft.thread, reply.draft.reply_to) = (Some(1), Some(2));
    let (envelope, deleted) = (redact::envelope(&reply).draft, redact::tombstone(&reply, 1).draft);
    assert_eq!(
        (envelope.thread, envelope.reply_to, envelope.body.text()),
        (Some(1), Some(2), Some(""))
    );
    assert_eq!((deleted.thread, deleted.body.text()), (Some(1), Some("")));
}
