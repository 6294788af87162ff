//! Cases for the deduplication of sends.

use conversation::projection::DedupeRow;
use conversation::scrub::RowQuery;
use wire::{ClientMsgId, ConversationId, ConversationKind, UserId};

use super::projections::{change, message, put, user};
use super::{Fixture, at, conversation};
use crate::Store;

/// Returns the keys of a sender's deduplication rows as an erasure lists them, or `None` if the
/// store cannot list them all.
///
/// # Panics
/// Panics if the read fails.
pub async fn listed_sends(
    store: &dyn Store,
    id: ConversationId,
    sender: &UserId,
) -> Option<Vec<Vec<u8>>> {
    let rows = store.raw_rows(&RowQuery::Sends(id, sender.clone())).await.expect("readable");
    let keys = rows.iter().map(|row| row.id.key.to_bytes());
    keys.map(|key| (key != DedupeRow::OVERFLOW_MARKER).then_some(key)).collect()
}

pub(super) async fn a_send_is_recorded_with_its_log_position(fixture: &Fixture<'_>) {
    for shard in fixture.shards() {
        let id = conversation(shard, 1, ConversationKind::Group);
        put(&*fixture.store(1), shard, 3, 8, vec![change(id, 1, message(1, "ann", "hello"))]).await;
        let lookup = |sender: &'static str, cmid: &'static str| async move {
            let cmid = ClientMsgId::new(cmid).expect("valid id");
            fixture.store(1).dedupe(id, &user(sender), &cmid).await.expect("readable")
        };
        let found = lookup("ann", "m1").await.expect("remembered");
        assert_eq!((found.seq, found.at), (1, at(3, 8)));
        assert_eq!(lookup("bob", "m1").await, None);
        assert_eq!(lookup("ann", "m2").await, None);
        assert_eq!(lookup("an", "nm1").await, None, "sender and id are delimited in the key");
        // A later term writes the first message again.
        let sends = (1..=40).map(|n| change(id, n, message(n, "ann", "hello"))).collect();
        put(&*fixture.store(1), shard, 4, 9, sends).await;
        let sent = async |sender| listed_sends(&*fixture.store(1), id, &user(sender)).await;
        let all = sent("ann").await.expect("no row has overflowed");
        let is_listed = |n| all.contains(&format!("m{n}").into_bytes());
        assert!(all.len() == 40 && (1..=40).all(is_listed), "{all:?}");
        assert_eq!(sent("an").await, Some(Vec::new()));
    }
}
