//! Cases for the retention floor.

use wire::ConversationKind;
use wire::change::{Event, Expired};

use super::projections::{change, created, message, put, user};
use super::{Fixture, conversation};

pub(super) async fn cases(fixture: &Fixture<'_>) {
    a_floor_hides_earlier_messages_even_after_a_late_projection(fixture).await;
    a_page_continues_after_a_bucket_that_has_expired(fixture).await;
}

fn expired(first_seq: u64) -> Event {
    Event::Expired(Expired { first_seq, detached: Vec::new(), pins: None, after_ver: 0 })
}

async fn a_floor_hides_earlier_messages_even_after_a_late_projection(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let (store, id) = (fixture.store(1), conversation(shard, 1, ConversationKind::Group));
        let inbox = async || {
            let lines = store.inbox_lines(&user("bob"), &[id]).await.expect("readable");
            let previews = store.inbox_previews(&user("bob"), &[], &lines).await.expect("readable");
            (lines[0].read_seq, previews[0].last.clone().map(|last| last.preview))
        };
        let events = [created(&["ann", "bob"]), message(1, "ann", "a"), message(2, "ann", "b")];
        let sent: Vec<_> = (1..).zip(events).map(|(ver, event)| change(id, ver, event)).collect();
        put(&*store, shard, 1, 0, sent.clone()).await;
        assert_eq!((store.first_seq(id).await, inbox().await), (Ok(1), (0, Some("b".into()))));

        put(&*store, shard, 1, 1, vec![change(id, 4, expired(2))]).await;
        let placeholder = |seq| change(id, seq + 1, Event::expired_message(seq));
        assert_eq!(store.changes(id, 1, 2).await, Ok(vec![placeholder(1), sent[2].clone()]));
        assert_eq!(inbox().await, (1, Some("b".into())));

        put(&*store, shard, 1, 2, vec![change(id, 5, expired(3))]).await;
        put(&*store, shard, 1, 1, vec![change(id, 4, expired(2))]).await;
        put(&*store, shard, 1, 0, sent).await;
        assert_eq!(store.changes(id, 1, 2).await, Ok(vec![placeholder(1), placeholder(2)]));
        assert_eq!((store.first_seq(id).await, inbox().await), (Ok(3), (2, None)));
        let loaded = store.conversation(id).await.expect("readable").expect("created");
        assert_eq!(loaded.first_seq(), 3);
    }
}

async fn a_page_continues_after_a_bucket_that_has_expired(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let (store, id) = (fixture.store(1), conversation(shard, 1, ConversationKind::Direct));
        let kept = change(id, 2_050, message(2_049, "ann", "kept"));
        put(&*store, shard, 1, 0, vec![kept.clone(), change(id, 2_051, expired(2_049))]).await;
        assert_eq!(store.messages(id, 1, u64::MAX).await, Ok(vec![kept]));
    }
}
