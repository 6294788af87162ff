//! Cases for the deduplication of sends.

use wire::{ClientMsgId, ConversationKind};

use super::projections::{change, message, put, user};
use super::{Fixture, at, conversation};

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
        let sent = async |sender, limit| {
            fixture.store(1).client_msg_ids(id, &user(sender), limit).await.expect("readable")
        };
        let all = sent("ann", 40).await.expect("the ids fit the limit");
        let is_listed = |n| all.iter().any(|id| id.as_str() == format!("m{n}"));
        assert!(all.len() == 40 && (1..=40).all(is_listed), "{all:?}");
        assert_eq!((sent("ann", 39).await, sent("an", 40).await), (None, Some(Vec::new())));
    }
}
