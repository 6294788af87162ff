//! Tests for edits, deletions and reactions on messages that are not projected yet.

use wire::ClientMsgId;
use wire::change::Event;
use wire::command::{Amendment, Answer, Draft, UserCommand};

use super::edge::{ack, actor, newest, send, user};
use super::harness::{Harness, ONE, node};

pub(crate) fn amend(name: &str, seq: u64, amendment: Amendment) -> UserCommand {
    UserCommand::Amend { client_msg_id: ClientMsgId::new(name).unwrap(), seq, amendment }
}

pub(crate) fn react(name: &str, seq: u64) -> UserCommand {
    amend(name, seq, Amendment::React { emoji: "👍".into(), active: true })
}

pub(crate) fn edit(name: &str, seq: u64, body: &str) -> UserCommand {
    let draft = Draft::text(ClientMsgId::new(name).unwrap(), body);
    amend(name, seq, Amendment::Edit(draft.into()))
}

/// All requests are sent before any reply is read, so the messages are amended before they are
/// projected.
#[tokio::test(start_paused = true)]
async fn amendments_pipelined_with_their_message_are_decided_in_order() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let ann = actor("demo", "ann");
    let users: Vec<String> = (0..40).map(|n| format!("u{n}")).collect();
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &users.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let mut stream = edge.open(id.shard).await;
    stream.start(&ann, id, send("m-1", "one")).await;
    stream.start(&ann, id, edit("e-1", 1, "two")).await;
    for (n, name) in users.iter().enumerate() {
        stream.start(&actor("demo", name), id, react(&format!("r-{n}"), 1)).await;
        stream.start(&ann, id, send(&format!("m-{n}x"), "between")).await;
    }
    stream.start(&ann, id, edit("e-2", 1, "three")).await;
    stream.flush().await;
    let answers = stream.recv_replies(3 + 2 * users.len()).await;
    let vers: Vec<u64> = answers.values().cloned().map(|answer| ack(answer).ver).collect();
    assert!(vers.is_sorted(), "versions must follow the request order: {vers:?}");

    let reader = actor("demo", "u7");
    let Answer::History { messages, notes, .. } =
        edge.query(&reader, id, newest(200)).await.unwrap()
    else {
        panic!("a page")
    };
    let Event::Message(first) = &messages[0].event else { panic!("a message") };
    assert_eq!((first.seq, first.draft.body.text()), (1, Some("three")));
    assert_eq!(notes[0].reactions[0].count as usize, users.len());
    assert!(notes[0].reactions[0].me);

    let deleted = edge.request(&ann, id, amend("d-1", 1, Amendment::Delete)).await;
    assert_eq!(ack(deleted).seq, 1);
    let Answer::History { messages, notes, .. } =
        edge.query(&reader, id, newest(200)).await.unwrap()
    else {
        panic!("a page")
    };
    let Event::Message(first) = &messages[0].event else { panic!("a message") };
    let revision = first.revision.as_ref().unwrap();
    assert_eq!((&revision.by, revision.deleted), (&user("ann"), true));
    assert_eq!((first.draft.body.text(), notes.len()), (Some(""), 0));
}

#[tokio::test(start_paused = true)]
async fn a_message_reloaded_for_an_edit_keeps_its_reaction_count() {
    let mut harness = Harness::start(ONE).await;
    let edge = harness.edge(&node("r1/edge/1"));
    let (ann, bob) = (actor("demo", "ann"), actor("demo", "bob"));
    let id = edge.group_in(harness.shard(1, 0));
    edge.create(&ann, id, &["bob"]).await;
    // More messages than an owner caches, so the first one is evicted.
    for seq in 1..=70 {
        edge.send(&ann, id, &format!("m-{seq}"), "one").await;
        ack(edge.request(&ann, id, react(&format!("r-{seq}"), seq)).await);
    }
    ack(edge.request(&ann, id, edit("e", 1, "two")).await);
    ack(edge.request(&bob, id, react("r", 1)).await);
    let Answer::History { notes, .. } = edge.query(&bob, id, newest(200)).await.unwrap() else {
        panic!("a page")
    };
    assert_eq!((notes[0].seq, notes[0].reactions[0].count), (1, 2));
}
