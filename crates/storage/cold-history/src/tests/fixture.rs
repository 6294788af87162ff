//! Three simulated regions, each with a storage in memory.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};

use boxed_async::boxed_async;
use conversation::log::LogFrame;
use conversation::projection::project;
use parking_lot::Mutex;
use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
use wire::change::{Message, Recorded};
use wire::command::{Draft, Refusal};
use wire::message::Revision;
use wire::{ClientMsgId, ConversationKind, Durability, ErrorCode, ShardId, UserId, ZoneId};

use super::*;

pub(super) const REGIONS: [RegionId; 3] = [RegionId(1), RegionId(2), RegionId(3)];
pub(super) const SHARD: ShardId =
    ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::Region, n: 0 };
pub(super) const ID: ConversationId =
    ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [1; 16] };
pub(super) const CHAT: Chat = Chat { id: ID, first_seq: 1, settled_before: at(1 << 20) };
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

pub(super) const fn at(slot: u64) -> Position {
    Position { epoch: Epoch(1), slot: Slot(slot) }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fault {
    Fails,
    Hangs,
    Truncates,
}

#[derive(Default)]
pub(super) struct Storage {
    pub(super) objects: Mutex<BTreeMap<(RegionId, String), Bytes>>,
    pub(super) faults: Mutex<BTreeMap<RegionId, Fault>>,
    gets: AtomicUsize,
}

impl Storage {
    async fn reach(&self, region: RegionId) -> Result<Option<Fault>, Refusal> {
        sleep(Duration::from_millis(5)).await;
        let fault = self.faults.lock().get(&region).copied();
        match fault {
            Some(Fault::Fails) => Err(Refusal::new(ErrorCode::HomeUnavailable, "down")),
            Some(Fault::Hangs) => std::future::pending().await,
            Some(Fault::Truncates) | None => Ok(fault),
        }
    }

    pub(super) fn take_gets(&self) -> usize {
        self.gets.swap(0, SeqCst)
    }

    pub(super) fn contains(&self, text: &str) -> bool {
        let objects = self.objects.lock();
        let mut rows = objects.values().flat_map(|bytes| object::decode(bytes).unwrap());
        rows.any(|(_, (_, value))| String::from_utf8_lossy(&value).contains(text))
    }
}

#[boxed_async]
impl Source for Storage {
    fn copies(&self, _zone: ZoneId) -> usize {
        REGIONS.len()
    }

    async fn get(&self, copy: usize, object: &ColdObjectRow) -> Result<Bytes, Refusal> {
        self.gets.fetch_add(1, SeqCst);
        self.reach(REGIONS[copy]).await?;
        let found = self.objects.lock().get(&(REGIONS[copy], object::name(object))).cloned();
        found.ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such file"))
    }
}

#[boxed_async]
impl Target for Storage {
    async fn put(
        &self,
        region: RegionId,
        object: &ColdObjectRow,
        bytes: Bytes,
    ) -> Result<(), Refusal> {
        let lost = usize::from(self.reach(region).await?.is_some());
        self.objects.lock().insert((region, object::name(object)), bytes.slice(lost..));
        Ok(())
    }

    async fn is_intact(&self, region: RegionId, object: &ColdObjectRow) -> Result<bool, Refusal> {
        self.reach(region).await?;
        let objects = self.objects.lock();
        let found = objects.get(&(region, object::name(object)));
        Ok(found.is_some_and(|bytes| object::sha256(bytes) == object.sha256))
    }
}

pub(super) fn message(seq: u64, text: &str) -> Recorded {
    let event = Event::Message(Message {
        seq,
        sender: UserId::new("ann").unwrap(),
        device: None,
        draft: Draft::text(ClientMsgId::new(format!("m-{seq}")).unwrap(), text),
        recovered: false,
        reply_no: None,
        withheld_from: None,
        revision: None,
        unknown: Default::default(),
    });
    Change { conversation: ID, ver: seq, epoch: Epoch(1), ts_ms: seq, event }.into()
}

pub(super) fn revised(seq: u64, text: &str) -> Recorded {
    let mut change = message(seq, text).into_change();
    if let Event::Message(message) = &mut change.event {
        let by = message.sender.clone();
        message.revision = Some(Revision { by, ts_ms: seq, deleted: false, sent_fingerprint: 1 });
    }
    change.into()
}

pub(super) struct Zone {
    pub(super) stores: Simulated,
    pub(super) storage: Arc<Storage>,
    pub(super) expected: Mutex<Vec<Recorded>>,
    slot: AtomicU64,
}

impl Zone {
    pub(super) async fn with_messages(count: u64) -> Self {
        let stores = Simulated::new(SimulatedOptions {
            seed: 1,
            regions: REGIONS.into(),
            zones: vec![(SHARD.zone, REGIONS.into())],
            fault_profile: FaultProfile::calm(),
            sync_all: false,
        });
        let changes: Vec<_> = (1..=count).map(|seq| message(seq, &format!("<{seq}>"))).collect();
        let expected = Mutex::new(changes.clone());
        let zone = Self { stores, storage: Arc::default(), expected, slot: AtomicU64::new(1) };
        let frame =
            LogFrame { epoch: Epoch(1), slot: Slot(0), ts_ms: 1, changes, receipts: Vec::new() };
        let mut rows = project(&frame);
        rows.retain(|row| [Kind::Message, Kind::Change].contains(&row.id.kind));
        zone.write(rows).await;
        zone
    }

    pub(super) async fn write(&self, rows: Vec<StampedRow>) {
        for region in REGIONS {
            let replica = self.stores.store(region).stored_rows().0;
            replica.write_settled(SHARD, rows.clone()).await.unwrap();
        }
    }

    pub(super) async fn edit(&self, seq: u64, text: &str) {
        let edited = revised(seq, text);
        let row = MessageRow { conversation: ID, seq, change: edited.bytes().clone() };
        self.write(vec![StampedRow::new(&row, at(self.slot.fetch_add(1, SeqCst)))]).await;
        self.expected.lock()[seq as usize - 1] = edited;
    }

    /// Returns a store with an empty cache.
    pub(super) fn reader(&self, region: RegionId) -> Arc<dyn Store> {
        layer(self.stores.store(region), self.storage.clone(), PATIENCE, usize::MAX)
    }

    pub(super) fn revision(&self) -> catalogue::Revision {
        let shard = ShardId { durability: Durability::MultiRegion, n: u16::MAX, ..SHARD };
        catalogue::Revision { store: self.reader(SHARD.home), shard }
    }

    pub(super) fn archiver(&self) -> Archiver {
        Archiver::new(self.revision(), REGIONS.into(), self.storage.clone())
    }

    /// Moves or rewrites the first bucket of messages, and deletes the unused objects.
    pub(super) async fn purge(&self, chat: &Chat) -> Result<(), ArchiveError> {
        let archiver = self.archiver();
        archiver.refresh(chat).await?;
        archiver.archive(chat, 1).await?;
        self.sweep().await
    }

    pub(super) async fn sweep(&self) -> Result<(), ArchiveError> {
        let names = self.storage.objects.lock().keys().map(|(_, name)| name.clone()).collect();
        let garbage = self.archiver().garbage(ID, names).await?;
        self.storage.objects.lock().retain(|(_, name), _| !garbage.contains(name));
        Ok(())
    }

    pub(super) async fn live_messages(&self) -> usize {
        self.stores.store(REGIONS[2]).messages(ID, 1, 2_048).await.unwrap().len()
    }

    pub(super) async fn assert_complete(&self) {
        let expected = self.expected.lock().clone();
        for region in REGIONS {
            let found = self.reader(region).messages(ID, 1, 10_000).await.unwrap();
            assert!(found == expected, "{region:?} has {} of {}", found.len(), expected.len());
        }
    }

    /// Asserts that a purge leaves one object in each region, only the edited row, and no replaced text.
    pub(super) async fn assert_converges(&self, replaced: &str) {
        self.purge(&CHAT).await.unwrap();
        self.assert_complete().await;
        assert_eq!(self.live_messages().await, 1);
        assert_eq!(self.storage.objects.lock().len(), REGIONS.len());
        assert!(self.storage.contains("<1>") && !self.storage.contains(replaced));
    }
}
