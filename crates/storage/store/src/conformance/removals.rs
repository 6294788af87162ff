//! Cases for removed rows and purges.

use bytes::Bytes;
use conversation::projection::{ClusteringKey, Kind, Partition, ReplyRow, RowId, StampedRow};
use conversation::scrub::RowQuery;
use wire::change::{Closed, Event};
use wire::{ClientMsgId, ConversationKind, Durability, Epoch, Slot};

use super::projections::{change, message, put, user};
use super::{Fixture, at, conversation, listed_sends};
use crate::{Mark, Purge, SettledLog};

pub(super) async fn cases(fixture: &Fixture<'_>) {
    a_removal_hides_older_versions_but_not_newer_ones(fixture).await;
    removed_rows_do_not_count_towards_a_limit(fixture).await;
    a_row_is_removed_at_the_stamp_with_which_it_was_read(fixture).await;
    a_purge_drops_void_frames_and_keeps_live_data(fixture).await;
    Box::pin(the_lost_sends_of_an_erased_conversation_are_listed_or_purged(fixture)).await;
}

async fn the_lost_sends_of_an_erased_conversation_are_listed_or_purged(fixture: &Fixture<'_>) {
    let (store, shard) = (fixture.store(1), fixture.shard(Durability::Region));
    let [erased, kept] = [1, 2].map(|n| conversation(shard, n, ConversationKind::Group));
    let closed = Event::Closed(Closed { tenant: "demo".parse().expect("valid id") });
    let send = |id| change(id, 1, message(1, "ann", "hello"));
    put(&*store, shard, 1, 0, vec![send(erased), send(kept), change(erased, 2, closed)]).await;
    let listed = store.raw_rows(&RowQuery::AllSends(erased)).await.expect("readable");
    let removals = listed.into_iter().map(|row| StampedRow::removal(row.id, at(1, 1)));
    store.project(shard, removals.collect()).await.expect("projected");
    let starts = [(Epoch(1), Slot(0))].into_iter().collect();
    let log = SettledLog { shard, starts, end: at(1, 0) };
    let request = Purge { has_erasures: true, ..Purge::new(shard.zone, vec![log], false, 0) };
    let outcome = store.purge(&request).await.expect("purged");
    assert!(outcome.failed.is_empty(), "{outcome:?}");
    for (id, count) in [(erased, 0), (kept, 1)] {
        assert_eq!(listed_sends(&*store, id, &user("ann")).await.map(|it| it.len()), Some(count));
    }
}

async fn a_removal_hides_older_versions_but_not_newer_ones(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let (store, id) = (fixture.store(1), conversation(shard, 1, ConversationKind::Group));
        let sends = || (1..=3).map(|n| change(id, n, message(n, "ann", "hello"))).collect();
        let (ann, first) = (user("ann"), ClientMsgId::new("m1").expect("valid id"));
        let counts = async || {
            let ids = listed_sends(&*store, id, &ann).await;
            let dedupe = store.dedupe(id, &ann, &first).await.expect("readable");
            let messages = store.messages(id, 1, 9).await.expect("readable");
            (messages.len(), dedupe.is_some(), ids.map(|ids| ids.len()))
        };
        put(&*store, shard, 1, 1, sends()).await;
        assert_eq!(counts().await, (3, true, Some(3)));
        let rows = [
            (Partition::bucket(id, 1), Kind::Message, ClusteringKey::Number(1)),
            (Partition::Sender(id, ann.clone()), Kind::Dedupe, ClusteringKey::Send(first.clone())),
        ];
        let remove =
            |(partition, kind, key)| StampedRow::removal(RowId { partition, kind, key }, at(1, 5));
        store.project(shard, rows.map(remove).into()).await.expect("projected");
        put(&*store, shard, 1, 4, sends()).await;
        assert_eq!(counts().await, (2, false, Some(2)), "a late projection loses");
        put(&*store, shard, 1, 6, sends()).await;
        assert_eq!(counts().await, (3, true, Some(3)));
    }
}

async fn a_row_is_removed_at_the_stamp_with_which_it_was_read(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let (store, id) = (fixture.store(1), conversation(shard, 1, ConversationKind::Group));
        let send = |seq| change(id, seq, message(seq, "ann", "hello"));
        let (rows, bucket) = (store.clone().stored_rows().0, Partition::bucket(id, 1));
        let read =
            async || rows.stamped_range(Kind::Message, &bucket, 1..=9).await.expect("readable");
        put(&*store, shard, 1, 3, vec![send(1), send(2)]).await;
        let mut removals = Vec::new();
        for (seq, (stamp, _)) in read().await {
            let key = ClusteringKey::Number(seq);
            let id = RowId { partition: bucket.clone(), kind: Kind::Message, key };
            removals.push(StampedRow::removal(id, stamp));
        }
        put(&*store, shard, 1, 4, vec![send(2)]).await;
        rows.write_settled(shard, removals).await.expect("written");
        assert_eq!(read().await, [(2, (at(1, 4), send(2).to_bytes().into()))]);
    }
}

async fn removed_rows_do_not_count_towards_a_limit(fixture: &Fixture<'_>) {
    let (store, shard) = (fixture.store(1), fixture.shard(Durability::MultiRegion));
    let id = conversation(shard, 1, ConversationKind::Group);
    let row = |seq| ReplyRow { conversation: id, root: 1, seq, reply_no: 1, at: at(1, 1) };
    let reply = |seq| StampedRow::new(&row(seq), at(1, 1));
    // The removals arrive first, and win although the stamps are equal.
    let removals = [2, 4, 5, 6].map(|seq| StampedRow::removal(reply(seq).id, at(1, 1)));
    store.project(shard, removals.into()).await.expect("projected");
    store.project(shard, (2..10).map(reply).collect()).await.expect("projected");
    assert_eq!(store.replies(id, 1, 1, 99, 2).await, Ok(vec![3, 7]));
    assert_eq!(store.replies(id, 1, 4, 6, 1).await, Ok(vec![]));
}

async fn a_purge_drops_void_frames_and_keeps_live_data(fixture: &Fixture<'_>) {
    let (store, shard) = (fixture.store(1), fixture.shard(Durability::MultiRegion));
    let id = conversation(shard, 1, ConversationKind::Group);
    put(&*store, shard, 1, 0, vec![change(id, 1, message(1, "ann", "hello"))]).await;
    // The log spans two chunks, and the second term has replaced the end of the first.
    let end = wire::limits::SLOTS_PER_CHUNK + 2;
    for position in [at(1, 0), at(2, end - 1), at(2, end), at(1, end + 5)] {
        store.append(shard, position, Bytes::from_static(b"frame")).await.expect("appended");
    }
    for mark in [Mark::Checkpoint, Mark::Consumer("b".into()), Mark::Consumer("a".into())] {
        store.write_mark(shard, &mark, at(2, end)).await.expect("written");
    }
    assert_eq!(store.read_log(shard, Slot(0), 9).await.expect("readable").len(), 4);
    store.trim_log(shard, Slot(end)).await.expect("trimmed");
    let starts = [(Epoch(1), Slot(0)), (Epoch(2), Slot(1))].into_iter().collect();
    let log = SettledLog { shard, starts, end: at(2, end) };
    let outcome = store.purge(&Purge::new(shard.zone, vec![log], true, 0)).await.expect("purged");
    assert!(outcome.failed.is_empty(), "{outcome:?}");
    assert_eq!(outcome.purged.len(), if outcome.commands.is_empty() { 3 } else { 0 });
    let rows = store.read_log(shard, Slot(0), 9).await.expect("readable");
    assert_eq!(rows.iter().map(|row| row.at).collect::<Vec<_>>(), [at(2, end)]);
    assert_eq!(store.messages(id, 1, 9).await.expect("readable").len(), 1);
    let cursors = ["a", "b"].map(|name| (name.into(), at(2, end)));
    assert_eq!(store.cursors(shard).await, Ok(cursors.into()));
}
