//! Counts the requests that an inbox line or a followed thread costs. Each call of [`Rows`] is one
//! CQL request.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogFrame;
use conversation::projection::{ClusteringKey, Kind, Partition, RowId, StampedRow, project};
use wire::change::{
    Change, Created, Event, Message, Role, Setting, SettingsChanged, StreamPosition, ThreadState,
};
use wire::command::Draft;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, RegionId, ShardId, Slot,
    TenantId, UserId, ZoneId,
};

use crate::contract::{Projections as _, StoreError};
use crate::rows::Rows;

/// Serves and counts point reads, ranges and member lists. Every other read fails.
struct Counted {
    rows: BTreeMap<RowId, Bytes>,
    requests: AtomicUsize,
}

#[boxed_async]
impl Rows for Counted {
    fn region(&self) -> RegionId {
        RegionId(1)
    }

    async fn write_rows(&self, _: ShardId, _: Vec<StampedRow>) -> Result<(), StoreError> {
        Err(StoreError::Closed)
    }

    async fn write_settled(&self, _: ShardId, _: Vec<StampedRow>) -> Result<(), StoreError> {
        Err(StoreError::Closed)
    }

    async fn stamped_range(
        &self,
        _: Kind,
        _: &Partition,
        _: RangeInclusive<u64>,
    ) -> Result<Vec<(u64, (wire::Position, Bytes))>, StoreError> {
        Err(StoreError::Closed)
    }

    async fn row(&self, id: &RowId) -> Result<Option<Bytes>, StoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        Ok(self.rows.get(id).cloned())
    }

    async fn rows_at(
        &self,
        partition: &Partition,
        keys: &[(Kind, ClusteringKey)],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let found = keys.iter().cloned().filter_map(|(kind, key)| {
            Some((kind, self.rows.get(&RowId { partition: partition.clone(), kind, key })?.clone()))
        });
        Ok(found.collect())
    }

    async fn rows_of(
        &self,
        _: ConversationId,
        kinds: &[Kind],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        if kinds != [Kind::Member] {
            return Err(StoreError::Closed);
        }
        self.requests.fetch_add(1, Ordering::Relaxed);
        let members = self.rows.iter().filter(|(id, _)| id.kind == Kind::Member);
        Ok(members.map(|(id, value)| (id.kind, value.clone())).collect())
    }

    async fn range_by_number(
        &self,
        kind: Kind,
        bucket: &Partition,
        numbers: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<Vec<(u64, Bytes)>, StoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let id = |n| RowId { partition: bucket.clone(), kind, key: ClusteringKey::Number(n) };
        Ok(numbers.filter_map(|n| Some((n, self.rows.get(&id(n))?.clone()))).take(limit).collect())
    }

    async fn range_by_key(
        &self,
        kind: Kind,
        bucket: &Partition,
        keys: [Vec<u8>; 2],
        limit: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let [from, to] = keys;
        let range = from..to;
        let found = self.rows.iter().filter(|(id, _)| {
            id.kind == kind && id.partition == *bucket && range.contains(&id.key.to_bytes())
        });
        Ok(found.map(|(_, value)| value.clone()).take(limit).collect())
    }

    async fn keys(&self, _: Kind, _: &Partition, _: usize) -> Result<Vec<Vec<u8>>, StoreError> {
        Err(StoreError::Closed)
    }

    async fn scan(
        &self,
        _: ShardId,
        _: Option<ConversationId>,
        _: usize,
    ) -> Result<Vec<ConversationId>, StoreError> {
        Err(StoreError::Closed)
    }
}

/// Reads Bob's line of a conversation in which Ann has sent one message, without the rows of the
/// `missing` kinds. Returns the number of requests.
async fn requests(kind: ConversationKind, missing: &[Kind]) -> usize {
    requests_with(kind, missing, Vec::new()).await
}

async fn requests_with(kind: ConversationKind, missing: &[Kind], mentions: Vec<UserId>) -> usize {
    let [ann, bob] = ["ann", "bob"].map(|name| UserId::new(name).unwrap());
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    let (conversation, epoch) = (ConversationId { kind, shard, unique: [1; 16] }, Epoch(1));
    let (tenant, by) = (TenantId::new("t").unwrap(), ann.clone());
    let members = vec![(ann.clone(), Role::Member), (bob.clone(), Role::Member)];
    let message = Message {
        seq: 1,
        sender: ann.clone(),
        device: None,
        draft: Draft { mentions, ..Draft::text(ClientMsgId::new("m").unwrap(), "hello") },
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    };
    let settings = vec![Setting::AvatarMediaId("picture".into())];
    let events = [
        Event::Created(Created { tenant, name: None, by, members, follows_members: false }),
        Event::Message(message),
        Event::SettingsChanged(SettingsChanged { by: ann.clone(), settings, recovered_from: None }),
    ];
    let changes = (1..)
        .zip(events)
        .map(|(ver, event)| Change { conversation, ver, epoch, ts_ms: 5, event }.into());
    let frame =
        LogFrame { epoch, slot: Slot(0), ts_ms: 5, changes: changes.collect(), receipts: vec![] };
    let rows = project(&frame).into_iter().filter(|row| !missing.contains(&row.id.kind));
    let rows = rows.map(|row| (row.id, row.value)).collect();
    let store = Counted { rows, requests: AtomicUsize::new(0) };
    let lines = store.inbox_lines(&bob, &[conversation]).await.unwrap();
    let preview = store.inbox_previews(&bob, &[], &lines).await.unwrap().remove(0);
    assert_eq!(preview.avatar.as_deref(), Some("picture"));
    assert_eq!(preview.last.unwrap().preview, "hello");
    assert_eq!(preview.counterpart, (kind == ConversationKind::Direct).then_some(ann));
    store.requests.into_inner()
}

#[tokio::test]
async fn a_line_costs_one_request_or_two_for_a_channel() {
    assert_eq!(requests(ConversationKind::Group, &[]).await, 1);
    assert_eq!(requests(ConversationKind::Direct, &[]).await, 1);
    assert_eq!(requests(ConversationKind::Channel, &[]).await, 2);
}

#[tokio::test]
async fn a_line_whose_preview_has_not_arrived_reads_its_message() {
    assert_eq!(requests(ConversationKind::Group, &[Kind::Preview]).await, 2);
}

#[tokio::test]
async fn an_unread_mention_of_everyone_in_a_channel_triggers_the_search_for_mentions() {
    assert_eq!(requests_with(ConversationKind::Channel, &[], vec![UserId::everyone()]).await, 5);
}

/// Returns the requests, the unread count and the number of followers of a thread in which each of
/// `users` users has replied. Only the first `members` of them are members.
async fn thread_cost(users: u32, members: u32) -> (usize, u32, usize) {
    let user = |n: u32| UserId::new(format!("u{n}")).unwrap();
    let shard =
        ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
    let conversation = ConversationId { kind: ConversationKind::Group, shard, unique: [1; 16] };
    let (tenant, epoch) = (TenantId::new("t").unwrap(), Epoch(1));
    let members = (0..=members).map(|n| (user(n), Role::Member)).collect();
    let mut events = vec![Event::Created(Created {
        tenant,
        name: None,
        by: user(0),
        members,
        follows_members: false,
    })];
    for n in 0..=users {
        let thread = (n > 0).then_some(1);
        events.push(Event::Message(Message {
            seq: u64::from(n) + 1,
            sender: user(n),
            device: None,
            draft: Draft { thread, ..Draft::text(ClientMsgId::new("m").unwrap(), "hello") },
            recovered: false,
            reply_no: thread.map(|_| n),
            withheld_from: None,
            revision: None,
            unknown: Default::default(),
        }));
    }
    let changes = (1..)
        .zip(events)
        .map(|(ver, event)| Change { conversation, ver, epoch, ts_ms: 5, event }.into());
    let frame =
        LogFrame { epoch, slot: Slot(0), ts_ms: 5, changes: changes.collect(), receipts: vec![] };
    let rows = project(&frame).into_iter().map(|row| (row.id, row.value)).collect();
    let store = Counted { rows, requests: AtomicUsize::new(0) };
    let at = StreamPosition { epoch, ver: 3 };
    let state = ThreadState {
        conversation,
        root: 1,
        following: Some(true),
        chosen_at: at,
        read_seq: 0,
        last_seq: 2,
        ts_ms: 5,
        at,
    };
    let lines = store.inbox_lines(&user(0), &[conversation]).await.unwrap();
    let items = store.thread_items(&user(0), &[], &lines, &[state]).await.unwrap();
    let requests = store.requests.load(Ordering::Relaxed);
    (requests, items[0].unread, store.followers(conversation, 1).await.unwrap().users.len())
}

#[tokio::test(start_paused = true)]
async fn a_thread_has_a_bounded_cost_and_a_bounded_number_of_followers() {
    assert_eq!(thread_cost(100, 100).await, (7, 100, 101));
    assert_eq!(thread_cost(5_000, 5_000).await, (7, 1_000, 1_001));
}

#[tokio::test(start_paused = true)]
async fn newer_rows_of_non_members_displace_no_follower() {
    for users in [2_500, 17_000] {
        let (.., followers) = thread_cost(users, 100).await;
        assert_eq!(followers, 101);
    }
}
