//! Cases for channel members, which are stored in segments.

use conversation::channel::segment_of;
use wire::limits::CHANNEL_SEGMENTS;
use wire::{ConversationKind, Durability};

use super::projections::{change, created, put, user};
use super::{Fixture, conversation};
use crate::rows::segments::PAGE_ROWS;

pub(super) async fn cases(fixture: &Fixture<'_>) {
    each_channel_member_is_in_one_segment_of_any_size(fixture).await;
}

async fn each_channel_member_is_in_one_segment_of_any_size(fixture: &Fixture<'_>) {
    let id = conversation(fixture.shard(Durability::MultiRegion), 1, ConversationKind::Channel);
    let crowded = (0..).map(|n| format!("c{n}")).filter(|name| segment_of(&user(name)) == 7);
    let spread = (0..100).map(|n| format!("ü{n}"));
    let mut names: Vec<String> = crowded.take(PAGE_ROWS + 1).chain(spread).collect();
    names.sort();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    put(&*fixture.store(1), id.shard, 1, 0, vec![change(id, 1, created(&names))]).await;

    let store = fixture.store(2);
    let loaded = store.conversation(id).await.expect("readable").expect("exists");
    assert_eq!((loaded.members, loaded.roles), (vec![], vec![]));
    for n in 0..CHANNEL_SEGMENTS {
        let segment = store.segment(id, n).await.expect("readable");
        let expected = names.iter().copied().filter(|name| segment_of(&user(name)) == n);
        assert!(segment.members.iter().map(|row| row.user.as_str()).eq(expected.clone()), "{n}");
        assert!(segment.roles.iter().map(|row| row.user.as_str()).eq(expected), "{n}");
    }
}
