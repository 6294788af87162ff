//! Key packages, which are stored in the [table](super::super::table) of their user's stream.
//!
//! A claim is a write to that table, so the log makes sure that it happens once. The exception is a
//! history that loses acknowledged writes. A package is therefore withheld if it is older than a
//! restore.
//!
//! Single-use packages occupy numbered slots that are reused, so the table does not grow with
//! their number.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, format_smolstr};
use wire::change::{Event, Stored, StreamPosition, TableEvent};
use wire::command::{Actor, Answer, DeviceKeys, KeyPackage, Refusal};
use wire::limits::{KEY_PACKAGES_PER_DEVICE, MLS_DEVICES_PER_USER};
use wire::{DeviceId, ErrorCode, codec};
use xxhash_rust::xxh3::xxh3_64;

use super::{MlsDecision, too_many_devices};
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;
use crate::sequencer::decide::stream_created;

const DEVICE_PREFIX: &str = "mls/device/";
const SLOT_PREFIX: &str = "mls/package/";
/// Number of used-up packages that are remembered, so that uploading one again has no effect.
const SPENT_MAX: usize = 512;
/// Maximum number of device records, including those of deleted and inactive devices.
const RECORDS_MAX: usize = 4 * MLS_DEVICES_PER_USER;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct DeviceRecord {
    device: DeviceId,
    /// `None` if the device was deleted.
    signature_key: Option<Bytes>,
    /// Changes with the signature key, which invalidates the device's earlier packages.
    incarnation: u64,
    last_resort: Option<KeyPackage>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Slot {
    device: DeviceId,
    incarnation: u64,
    hash: u64,
    /// `None` once it has been claimed.
    package: Option<KeyPackage>,
}

/// A decoded table entry.
struct Entry<T> {
    key: SmolStr,
    since: StreamPosition,
    value: T,
}

/// The key packages of one user at the time of a decision.
struct Stock {
    /// Least recently written first, like all lists here.
    records: Vec<Entry<DeviceRecord>>,
    claimable: BTreeMap<DeviceId, Vec<Entry<Slot>>>,
    /// The keys of the slots whose packages can never be claimed.
    spent: Vec<SmolStr>,
    hashes: BTreeSet<u64>,
    now_ms: u64,
}

impl Stock {
    fn record(&self, device: &DeviceId) -> Option<&DeviceRecord> {
        self.records.iter().map(|it| &it.value).find(|it| it.device == *device)
    }

    fn last_resort<'a>(&self, record: &'a DeviceRecord) -> Option<&'a KeyPackage> {
        record.last_resort.as_ref().filter(|it| it.expires_at_ms > self.now_ms)
    }

    fn available(&self, device: &DeviceId) -> usize {
        self.claimable.get(device).map_or(0, Vec::len)
    }

    fn is_active(&self, record: &DeviceRecord) -> bool {
        self.last_resort(record).is_some() || self.available(&record.device) > 0
    }

    fn describe(&self, record: &DeviceRecord, available: usize) -> DeviceKeys {
        DeviceKeys {
            device: record.device.clone(),
            signature_key: record.signature_key.clone(),
            available: u32::try_from(available).unwrap_or(u32::MAX),
            has_last_resort: self.last_resort(record).is_some(),
        }
    }
}

/// A table key and its new value.
type Write = (SmolStr, Option<Bytes>);

fn write(key: SmolStr, value: &impl Serialize) -> Write {
    let mut bytes = Vec::new();
    codec::write(value, &mut bytes);
    (key, Some(bytes.into()))
}

fn write_record(record: &DeviceRecord) -> Write {
    write(format_smolstr!("{DEVICE_PREFIX}{}", record.device), record)
}

impl Conversation {
    /// Handles [`Query::DeviceKeys`](wire::command::Query::DeviceKeys).
    #[must_use]
    pub fn device_keys(&self, context: DecisionContext<'_>) -> Answer {
        let stock = self.stock(context);
        let records = stock.records.iter().map(|it| &it.value);
        Answer::DeviceKeys(
            records.map(|it| stock.describe(it, stock.available(&it.device))).collect(),
        )
    }

    pub(super) fn decide_publish(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        (device, signature_key): (DeviceId, Bytes),
        packages: Vec<KeyPackage>,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_stream(actor)?;
        let mut stock = self.stock(context);
        let others = stock.records.iter().filter(|it| it.value.device != device);
        let (active, inactive): (Vec<_>, Vec<_>) =
            others.partition(|it| stock.is_active(&it.value));
        if active.len() >= MLS_DEVICES_PER_USER {
            return Err(too_many_devices());
        }
        let evicted = inactive.first().filter(|_| active.len() + inactive.len() >= RECORDS_MAX);
        let mut writes = Vec::from_iter(evicted.map(|it| (it.key.clone(), None)));

        let signature_key = Some(signature_key);
        let known = stock.record(&device).filter(|it| it.signature_key == signature_key).cloned();
        let kept = known.as_ref().map_or(0, |_| stock.available(&device));
        let (mut last_resort, mut packages): (Vec<_>, Vec<_>) =
            packages.into_iter().partition(|it| it.is_last_resort);
        let record = DeviceRecord {
            device,
            signature_key,
            incarnation: known.as_ref().map_or(self.head_ver + 1, |it| it.incarnation),
            last_resort: last_resort.pop().or_else(|| known.as_ref()?.last_resort.clone()),
        };
        writes.extend((known.as_ref() != Some(&record)).then(|| write_record(&record)));

        packages.retain(|package| stock.hashes.insert(xxh3_64(&package.message)));
        let available = kept + packages.len();
        if available > KEY_PACKAGES_PER_DEVICE {
            let message =
                format!("a device can have at most {KEY_PACKAGES_PER_DEVICE} key packages");
            return Err(Refusal::new(ErrorCode::QuotaExceeded, message));
        }
        let reused = stock.spent.iter().take(stock.spent.len().saturating_sub(SPENT_MAX)).cloned();
        let unused = (0u32..).map(|n| format_smolstr!("{SLOT_PREFIX}{n}"));
        let keys = reused.chain(unused.filter(|key| self.table.since(key).is_none()));
        for (package, key) in packages.into_iter().zip(keys) {
            let (device, incarnation) = (record.device.clone(), record.incarnation);
            let hash = xxh3_64(&package.message);
            writes.push(write(key, &Slot { device, incarnation, hash, package: Some(package) }));
        }
        self.table.check_room(&writes)?;
        let answer = Answer::DeviceKeys(vec![stock.describe(&record, available)]);
        Ok(self.write_all(context, actor, writes, answer))
    }

    pub(super) fn decide_unpublish(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        device: &DeviceId,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_stream(actor)?;
        let stock = self.stock(context);
        let deleted = stock.record(device).filter(|it| it.signature_key.is_some()).map(|it| {
            let (device, incarnation) = (it.device.clone(), self.head_ver + 1);
            write_record(&DeviceRecord {
                device,
                signature_key: None,
                incarnation,
                last_resort: None,
            })
        });
        Ok(self.write_all(context, actor, Vec::from_iter(deleted), Answer::Noted))
    }

    /// Takes the oldest package of each device, or else its last-resort package.
    pub(super) fn decide_claim(&self, context: DecisionContext<'_>, actor: &Actor) -> MlsDecision {
        let (stock, mut writes, mut claimed) = (self.stock(context), Vec::new(), Vec::new());
        for Entry { value: record, .. } in &stock.records {
            let slot = stock.claimable.get(&record.device).and_then(|slots| slots.first());
            if let Some(Entry { key, value, .. }) = slot {
                writes.push(write(key.clone(), &Slot { package: None, ..value.clone() }));
            }
            let package =
                slot.and_then(|it| it.value.package.as_ref()).or(stock.last_resort(record));
            claimed.extend(package.map(|it| (record.device.clone(), it.message.clone())));
        }
        self.write_all(context, actor, writes, Answer::Claimed(claimed))
    }

    fn stock(&self, context: DecisionContext<'_>) -> Stock {
        let (records, slots) = (self.decode(DEVICE_PREFIX), self.decode::<Slot>(SLOT_PREFIX));
        let hashes = slots.iter().map(|it| it.value.hash).collect();
        let (claimable, spent, now_ms) = (BTreeMap::new(), Vec::new(), context.now_ms);
        let mut stock = Stock { records, claimable, spent, hashes, now_ms };
        for slot in slots {
            let Slot { device, incarnation, package, .. } = &slot.value;
            let is_valid = package.as_ref().is_some_and(|it| it.expires_at_ms > now_ms)
                && stock.record(device).is_some_and(|it| it.incarnation == *incarnation)
                && slot.since.epoch >= context.era.floor();
            if is_valid {
                stock.claimable.entry(device.clone()).or_default().push(slot);
            } else {
                stock.spent.push(slot.key);
            }
        }
        stock
    }

    fn decode<T: DeserializeOwned>(&self, prefix: &str) -> Vec<Entry<T>> {
        let entries =
            self.table.with_prefix(prefix).filter(|_| !self.is_closed).filter_map(|stored| {
                let value = codec::read(stored.value.as_ref()?).ok()?;
                Some(Entry { key: stored.key.clone(), since: stored.since, value })
            });
        let mut entries: Vec<Entry<T>> = entries.collect();
        entries.sort_by_key(|entry| entry.since);
        entries
    }

    fn write_all(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        writes: Vec<Write>,
        answer: Answer,
    ) -> MlsDecision {
        let is_new_stream = self.facts.is_none() && !writes.is_empty();
        let mut events = Vec::from_iter(is_new_stream.then(|| stream_created(actor)));
        for (key, value) in writes {
            let ver = self.head_ver + 1 + events.len() as u64;
            let since = StreamPosition { epoch: self.visible_epoch(context), ver };
            let (tenant, table) = (actor.tenant.clone(), SmolStr::default());
            let lineage = self.table.lineage(&key, ver);
            events.push(Event::Table(TableEvent::Stored(Stored {
                tenant,
                table,
                key,
                value,
                etag: ver,
                since,
                lineage,
                expires_ms: None,
            })));
        }
        self.decision(context, events, answer)
    }
}
