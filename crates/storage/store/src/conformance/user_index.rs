//! The case for the index by user.

use conversation::projection::{StampedRow, UserIndexRow};
use conversation::scrub::contribution_queries;
use wire::{ConversationKind, Durability};

use super::projections::{change, message, put, user};
use super::{Fixture, at, conversation};

pub(super) async fn the_buckets_of_a_user_are_listed_until_removed(fixture: &Fixture<'_>) {
    let (store, shard) = (fixture.store(1), fixture.shard(Durability::MultiRegion));
    let id = conversation(shard, 1, ConversationKind::Group);
    let sends = [(2_048, "ann"), (2_049, "ann"), (5_000, "anna"), (200_000, "ann")];
    put(&*store, shard, 1, 0, sends.map(|(n, by)| change(id, n, message(n, by, ""))).into()).await;
    for expected in [&[1, 97][..], &[]] {
        let mut rows = Vec::new();
        for query in contribution_queries(id, &user("ann"), 1..=200_000).flatten() {
            rows.extend(store.raw_rows(&query).await.expect("readable"));
        }
        let buckets = rows.iter().filter_map(|row| Some(row.read::<UserIndexRow>()?.bucket));
        assert_eq!(buckets.collect::<Vec<_>>(), expected);
        let removals = rows.into_iter().map(|row| StampedRow::removal(row.id, at(1, 1)));
        store.project(shard, removals.collect()).await.expect("projected");
    }
}
