//! Rebuilds of a trimmed log and accepted losses while an object of cold history is unreadable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use cold_history::catalogue::Revision;
use cold_history::{Archiver, Chat, Source, Target};
use consumer::rebuild::Rebuild;
use conversation::log::LogFrame;
use conversation::projection::{ColdObjectRow, Kind, StampedRow, project, project_all};
use conversation::rebuild::Gap;
use parking_lot::Mutex;
use store::Store;
use store::embedded::{Embedded, EmbeddedOptions, SettleError, Settlement};
use wire::change::{Change, Event, Message};
use wire::command::{Draft, Refusal};
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, Era, ErrorCode, Position,
    RegionId, ShardId, Slot, UserId, ZoneId,
};

const SHARD: ShardId =
    ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 0 };
const ID: ConversationId =
    ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [1; 16] };
const LAST_COLD: u64 = 2_048;
const HEAD: u64 = LAST_COLD + 300;

#[derive(Default)]
struct Storage {
    object: Mutex<Bytes>,
    is_down: AtomicBool,
}

#[boxed_async]
impl Source for Storage {
    fn copies(&self, _zone: ZoneId) -> usize {
        1
    }

    async fn get(&self, _copy: usize, _object: &ColdObjectRow) -> Result<Bytes, Refusal> {
        if self.is_down.load(SeqCst) {
            return Err(Refusal::new(ErrorCode::HomeUnavailable, "down"));
        }
        Ok(self.object.lock().clone())
    }
}

#[boxed_async]
impl Target for Storage {
    async fn put(&self, _: RegionId, _: &ColdObjectRow, bytes: Bytes) -> Result<(), Refusal> {
        *self.object.lock() = bytes;
        Ok(())
    }

    async fn is_intact(&self, _: RegionId, _: &ColdObjectRow) -> Result<bool, Refusal> {
        Ok(true)
    }
}

/// Returns the frame of a message whose `ver` and slot equal its seq.
fn frame(seq: u64) -> LogFrame {
    let event = Event::Message(Message {
        seq,
        sender: UserId::new("ann").unwrap(),
        device: None,
        draft: Draft::text(ClientMsgId::new(format!("m-{seq}")).unwrap(), "text"),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    });
    let (epoch, ts_ms) = (Epoch(1), 1);
    let changes = vec![Change { conversation: ID, ver: seq, epoch, ts_ms, event }.into()];
    LogFrame { epoch, slot: Slot(seq), ts_ms, changes, receipts: Vec::new() }
}

/// A conversation whose first bucket is in a storage that is down.
struct Outage {
    embedded: Arc<Embedded>,
    store: Arc<dyn Store>,
    storage: Arc<Storage>,
    _dir: tempfile::TempDir,
}

impl Outage {
    async fn start(lost_change: Option<u64>) -> Self {
        let (dir, regions) = (tempfile::tempdir().unwrap(), vec![SHARD.home]);
        let zones = vec![(SHARD.zone, regions.clone())];
        let options = EmbeddedOptions::new(dir.path(), vec![(SHARD.home, "one".into())], zones);
        let (embedded, _) = Embedded::open(options).unwrap();
        let (live, storage) = (embedded.store(SHARD.home), Arc::<Storage>::default());
        let frames: Vec<_> = (1..=HEAD).map(frame).collect();
        live.project(SHARD, project_all(&frames)).await.unwrap();

        let revision = Revision { store: live.clone(), shard: ShardId { n: u16::MAX, ..SHARD } };
        let archiver = Archiver::new(revision, regions, storage.clone());
        let end = Position { epoch: Epoch(1), slot: Slot(HEAD + 1) };
        archiver.archive(&Chat { id: ID, first_seq: 1, settled_before: end }, 1).await.unwrap();
        assert_eq!(archiver.moved_rows(), LAST_COLD);
        if let Some(seq) = lost_change {
            let row = project(&frame(seq)).into_iter().find(|row| row.id.kind == Kind::Change);
            live.project(SHARD, vec![StampedRow::removal(row.unwrap().id, end)]).await.unwrap();
        }
        storage.is_down.store(true, SeqCst);
        let store = cold_history::layer(live, storage.clone(), Duration::from_secs(60), usize::MAX);
        Self { embedded, store, storage, _dir: dir }
    }

    async fn settle(&self, cold_losses: &[ConversationId]) -> Result<Settlement, SettleError> {
        self.embedded.settle(SHARD.zone, self.store.clone(), &[SHARD], cold_losses).await
    }
}

#[tokio::test]
async fn a_rebuild_reads_no_object_that_precedes_its_gap() {
    let outage = Outage::start(None).await;
    for from in [LAST_COLD + 1, HEAD - 256, HEAD - 255, HEAD - 254, HEAD] {
        let starts = [(Epoch(1), Slot(0))].into_iter().collect();
        let gap = Gap { shard: SHARD, starts, from: Slot(from), until: Slot(HEAD + 1) };
        let (mut rebuild, mut vers) = (Rebuild::new(outage.store.clone(), gap), Vec::new());
        while let Some(frame) = rebuild.next().await.unwrap() {
            vers.extend(frame.changes.iter().map(|change| change.ver));
        }
        assert_eq!(vers, Vec::from_iter(from..=HEAD));
    }
}

#[tokio::test]
async fn a_loss_is_not_settled_until_the_object_of_a_lost_change_returns() {
    let outage = Outage::start(Some(7)).await;
    for others in [vec![], vec![ConversationId { unique: [2; 16], ..ID }]] {
        let refusal = outage.settle(&others).await.unwrap_err().to_string();
        assert!(refusal.contains(&format!("`--accept-cold-loss {ID}`")), "{refusal}");
    }
    outage.storage.is_down.store(false, SeqCst);
    let complete = Settlement { era: Era(1), messages: HEAD, ..Settlement::default() };
    assert_eq!(outage.settle(&[]).await.unwrap(), complete);
    assert_eq!(outage.store.changes(ID, 6, 1).await.unwrap(), frame(7).changes);
}

#[tokio::test]
async fn an_accepted_cold_loss_gives_up_only_the_message_without_a_change() {
    let outage = Outage::start(Some(7)).await;
    assert_eq!(outage.settle(&[ID]).await.unwrap().missing, [(ID, 1)].into());
    outage.storage.is_down.store(false, SeqCst);
    let page = outage.store.messages(ID, 6, 8).await.unwrap();
    let deleted = page.iter().map(|change| change.event.message().unwrap().is_deleted());
    assert_eq!(Vec::from_iter(deleted), [false, true, false]);
}

#[tokio::test]
async fn the_lost_change_of_a_recent_message_needs_no_object() {
    let outage = Outage::start(Some(LAST_COLD + 7)).await;
    assert_eq!(outage.settle(&[]).await.unwrap().messages, HEAD);
}
