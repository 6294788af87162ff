//! Counts the requests that an inbox line costs. Each call of [`Rows`] is one CQL request.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::log::LogFrame;
use conversation::projection::{ClusteringKey, Kind, Partition, RowId, StampedRow, project};
use wire::change::{Change, Created, Event, Message, Role, Setting, SettingsChanged};
use wire::command::Draft;
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, RegionId, ShardId, Slot,
    TenantId, UserId, ZoneId,
};

use crate::contract::{Projections as _, StoreError};
use crate::rows::Rows;

/// Serves point reads and counts them. Every other read fails.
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
        _: &[Kind],
    ) -> Result<Vec<(Kind, Bytes)>, StoreError> {
        Err(StoreError::Closed)
    }

    async fn range_by_number(
        &self,
        _: Kind,
        _: &Partition,
        _: RangeInclusive<u64>,
        _: usize,
    ) -> Result<Vec<(u64, Bytes)>, StoreError> {
        Err(StoreError::Closed)
    }

    async fn range_by_key(
        &self,
        _: Kind,
        _: &Partition,
        _: [Vec<u8>; 2],
        _: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        Ok(Vec::new())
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
        Event::Created(Created { tenant, name: None, by, members }),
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
    assert_eq!(requests_with(ConversationKind::Channel, &[], vec![UserId::everyone()]).await, 4);
}
