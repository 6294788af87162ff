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
use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, format_smolstr};
use wire::command::{Actor, Answer, DeviceKeys, KeyPackage, NamedUser, Publication, Refusal};
use wire::limits::{KEY_PACKAGES_PER_DEVICE, MLS_DEVICES_PER_USER};
use wire::{DeviceId, ErrorCode, UserId};
use xxhash_rust::xxh3::xxh3_64;

use super::entries::{Entry, Value, Write, write};
use super::{MlsDecision, too_many_devices};
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;

const DEVICE_PREFIX: &str = "mls/device/";
const SLOT_PREFIX: &str = "mls/package/";
/// Number of used-up packages that are remembered, so that uploading one again has no effect.
const SPENT_MAX: usize = 512;
/// A claimer who has this many of a device's remembered packages gets none of its last [`RESERVE`].
/// Together they are one upload of an SDK.
const CLAIMER_SHARE: usize = 16;
const RESERVE: usize = 4;
/// Maximum number of device records, including those of inactive devices.
const RECORDS_MAX: usize = 4 * MLS_DEVICES_PER_USER;
/// Maximum time after its upload for which a single-use package is handed out.
const SINGLE_USE_AGE_MS_MAX: u64 = 90 * 24 * 3_600 * 1_000;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct DeviceRecord {
    device: DeviceId,
    signature_key: Bytes,
    identity_key: Option<Bytes>,
    published_ts_ms: u64,
    /// Changes with either key, which invalidates the device's earlier packages.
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
    /// Who claimed it, unless that was its owner. See [`claimer_hash`].
    #[serde(default)]
    claimer: Option<u64>,
}

/// Identifies a claimer of one device's packages without their id, which an erasure would not find.
fn claimer_hash(device: &DeviceId, claimer: &UserId) -> u64 {
    xxh3_64(format!("{device}\0{claimer}").as_bytes())
}

impl Value for DeviceRecord {
    const HAS_LENGTH: bool = false;
}

impl Value for Slot {
    const HAS_LENGTH: bool = false;
}

/// The key packages of one user at the time of a decision.
struct Stock {
    /// Least recently written first, like all lists here.
    records: Vec<Entry<DeviceRecord>>,
    claimable: BTreeMap<DeviceId, Vec<Entry<Slot>>>,
    /// The keys of the slots whose packages can never be claimed.
    spent: Vec<SmolStr>,
    hashes: BTreeSet<u64>,
    /// The [`Slot::claimer`] of each claimed package.
    claimers: Vec<u64>,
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

    /// Returns the single-use package that a claimer receives next.
    fn next_for(&self, device: &DeviceId, claimer: Option<u64>) -> Option<&Entry<Slot>> {
        let taken = self.claimers.iter().filter(|it| Some(**it) == claimer).count();
        if taken >= CLAIMER_SHARE && self.available(device) <= RESERVE {
            return None;
        }
        self.claimable.get(device)?.first()
    }

    fn is_active(&self, record: &DeviceRecord) -> bool {
        self.last_resort(record).is_some() || self.available(&record.device) > 0
    }

    /// Checks the limit on devices, and returns the eviction that makes room for a record, if any.
    fn make_room(&self, device: &DeviceId) -> Result<Option<Write>, Refusal> {
        let others = self.records.iter().filter(|it| it.value.device != *device);
        let (active, inactive): (Vec<_>, Vec<_>) = others.partition(|it| self.is_active(&it.value));
        if active.len() >= MLS_DEVICES_PER_USER {
            return Err(too_many_devices());
        }
        let evicted = inactive.first().filter(|_| active.len() + inactive.len() >= RECORDS_MAX);
        Ok(evicted.map(|it| (it.key.clone(), None)))
    }

    fn describe(&self, record: &DeviceRecord, available: usize) -> DeviceKeys {
        DeviceKeys {
            device: record.device.clone(),
            signature_key: record.signature_key.clone(),
            identity_key: record.identity_key.clone(),
            published_ts_ms: record.published_ts_ms,
            available: u32::try_from(available).unwrap_or(u32::MAX),
            has_last_resort: self.last_resort(record).is_some(),
        }
    }
}

fn write_record(record: &DeviceRecord) -> Write {
    write(format_smolstr!("{DEVICE_PREFIX}{}", record.device), record)
}

impl Conversation {
    pub(super) fn published_devices(&self, context: DecisionContext<'_>) -> Vec<DeviceKeys> {
        let stock = self.stock(context);
        let records = stock.records.iter().map(|it| &it.value);
        records.map(|it| stock.describe(it, stock.available(&it.device))).collect()
    }

    pub(super) fn decide_publish(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        Publication { device, signature_key, identity_key, packages }: Publication,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_device(actor, Some(&device))?;
        let mut stock = self.stock(context);
        let mut writes = Vec::from_iter(stock.make_room(&device)?);
        if let Some(current) = self.identity().map(|it| it.key) {
            if identity_key.as_ref() == Some(&current) {
                writes.extend(self.approval_of(&device).map(|it| (it.key, None)));
            } else if stock.record(&device).is_some_and(|it| it.identity_key == Some(current)) {
                let message = "the key packages of an approved device must have its certificate";
                return Err(Refusal::new(ErrorCode::Forbidden, message));
            }
        }

        let has_same_keys = |it: &&DeviceRecord| {
            it.signature_key == signature_key && it.identity_key == identity_key
        };
        let known = stock.record(&device).filter(has_same_keys).cloned();
        let kept = known.as_ref().map_or(0, |_| stock.available(&device));
        let (mut last_resort, mut packages): (Vec<_>, Vec<_>) =
            packages.into_iter().partition(|it| it.is_last_resort);
        let record = DeviceRecord {
            device,
            signature_key,
            identity_key,
            published_ts_ms: known.as_ref().map_or(context.now_ms, |it| it.published_ts_ms),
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
        for (mut package, key) in packages.into_iter().zip(keys) {
            package.expires_at_ms =
                package.expires_at_ms.min(context.now_ms + SINGLE_USE_AGE_MS_MAX);
            let (device, incarnation) = (record.device.clone(), record.incarnation);
            let hash = xxh3_64(&package.message);
            let slot = Slot { device, incarnation, hash, package: Some(package), claimer: None };
            writes.push(write(key, &slot));
        }
        self.table.check_room(&writes)?;
        let answer = Answer::Published(Box::new(stock.describe(&record, available)));
        Ok(self.write_all(context, actor, writes, answer))
    }

    /// Returns the table key and the device of each record. Deleting one invalidates its packages.
    pub(super) fn device_records(&self) -> Vec<(SmolStr, DeviceId)> {
        let records = self.decode::<DeviceRecord>(DEVICE_PREFIX).into_iter();
        records.map(|it| (it.key, it.value.device)).collect()
    }

    /// Returns the writes that invalidate all packages that `identity_key` has not certified.
    pub(super) fn invalidate_packages(&self, identity_key: &Bytes) -> Vec<Write> {
        let records = self.values::<DeviceRecord>(DEVICE_PREFIX).into_iter();
        let stale = records.filter(|it| it.identity_key.as_ref() != Some(identity_key));
        let incarnation = self.head_ver + 1;
        stale
            .map(|it| write_record(&DeviceRecord { incarnation, last_resort: None, ..it }))
            .collect()
    }

    /// Takes the oldest package of each device that may be added, or else its last-resort package.
    /// A blocked claimer gets none, and no error, so that they can still add a group's other members.
    pub(super) fn decide_claim(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        owner: &UserId,
    ) -> MlsDecision {
        if self.named(owner, &actor.user) == NamedUser::Blocking {
            return self.write_all(context, actor, Vec::new(), Answer::Claimed(Vec::new()));
        }
        let (stock, mut writes, mut claimed) = (self.stock(context), Vec::new(), Vec::new());
        let identity_key = self.identity().map(|it| it.key);
        let records = stock.records.iter().map(|it| &it.value);
        for record in records.filter(|it| it.identity_key == identity_key) {
            let claimer = (actor.user != *owner).then(|| claimer_hash(&record.device, &actor.user));
            let slot = stock.next_for(&record.device, claimer);
            if let Some(Entry { key, value, .. }) = slot {
                writes.push(write(key.clone(), &Slot { package: None, claimer, ..value.clone() }));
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
        let claimers = slots.iter().filter_map(|it| it.value.claimer).collect();
        let (claimable, spent, now_ms) = (BTreeMap::new(), Vec::new(), context.now_ms);
        let mut stock = Stock { records, claimable, spent, hashes, claimers, now_ms };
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
}
