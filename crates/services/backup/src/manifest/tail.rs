//! Extends a backup with the shipments that followed it.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::Context as _;
use conversation::shard::Lease;
use wire::{Epoch, Position, ShardId, Slot};

use super::{Backup, Manifest, Settings, ShardState, State};
use crate::log::{self, Page, Reader, Shipment};
use crate::repository::is_outage;
use crate::segment::{Check, Segment};

/// The shipments that follow a backup may have been cut this much earlier than it.
const OVERLAP_MS: u64 = 60_000;

/// The part of the shipped log that a restore adds to a backup.
pub(crate) struct Tail {
    /// The last of these shipments may be included only in part.
    pub(crate) numbers: Range<u64>,
    pub(crate) state: State,
    pub(crate) settings: Option<Settings>,
    pub(crate) files: Vec<Segment>,
}

/// Follows the shards through the shipments.
struct Fold {
    shards: BTreeMap<ShardId, ShardState>,
    /// The last term of each shard in the backup. The first shipments may be older than that.
    terms: BTreeMap<ShardId, Epoch>,
}

fn last_term(lease: &Lease) -> Epoch {
    lease.starts.last().unwrap_or_default().0
}

impl Fold {
    fn new(shards: Vec<ShardState>) -> Self {
        let terms = shards.iter().map(|it| (it.shard, last_term(&it.lease))).collect();
        Self { shards: shards.into_iter().map(|it| (it.shard, it)).collect(), terms }
    }

    /// Returns the state of a shard after the frames of a page up to a time, and the slot after all
    /// of them. Returns `None` if earlier frames are missing.
    fn after(&self, page: &Page, until_ms: u64) -> Option<(ShardState, Slot)> {
        let Page { shard, lease, frames } = page;
        let mut state = self.shards.get(shard).cloned().unwrap_or_else(|| ShardState {
            shard: *shard,
            lease: Lease::default(),
            first: Slot(0),
            projected: Slot(0),
            end: Position::default(),
            cursors: Vec::new(),
        });
        if self.terms.get(shard).is_none_or(|term| last_term(lease) >= *term) {
            state.end = log::rewind(state.end, &state.lease.starts, &lease.starts);
            state.first = state.first.min(state.end.slot);
            state.projected = state.projected.min(state.end.slot);
            state.lease = lease.clone();
        }
        let mut next = state.end.slot;
        for (ms, at, _) in frames {
            if !state.lease.starts.owns(*at) || at.slot < next {
                continue;
            }
            if at.slot > next {
                return None;
            }
            next = next.next();
            if *ms <= until_ms {
                state.end = Position { epoch: at.epoch, slot: next };
            }
        }
        Some((state, next))
    }

    /// Adds the frames of a shipment up to a time. Returns `false` without a change if it does not
    /// continue the logs.
    fn add(&mut self, shipment: &Shipment, until_ms: u64) -> bool {
        let pages = shipment.pages.iter().map(|it| Some((it.shard, self.after(it, until_ms)?)));
        let Some(changed) = pages.collect::<Option<BTreeMap<_, _>>>() else { return false };
        let reaches = |(shard, end): (&ShardId, &Position)| {
            let unchanged = self.shards.get(shard).map(|state| (state, state.end.slot));
            let reached = changed.get(shard).map(|(state, next)| (state, *next)).or(unchanged);
            reached.map_or(end.slot == Slot(0), |(it, next)| it.lease.starts.bound(*end) <= next)
        };
        if !shipment.ends.iter().all(reaches) {
            return false;
        }
        self.shards.extend(changed.into_iter().map(|(shard, (state, _))| (shard, state)));
        // The effects of the frames that a cursor has passed are certain only in the whole shipment.
        for (shard, cursors) in shipment.cursors.iter().filter(|_| until_ms == u64::MAX) {
            let Some(state) = self.shards.get_mut(shard) else { continue };
            let mut all = BTreeMap::from_iter(std::mem::take(&mut state.cursors));
            for (name, at) in cursors {
                let known = all.entry(name.clone()).or_default();
                *known = (*known).max(*at);
            }
            state.cursors = all.into_iter().collect();
        }
        true
    }

    fn finish(self) -> Vec<ShardState> {
        let mut shards: Vec<_> = self.shards.into_values().collect();
        for ShardState { lease, end, .. } in &mut shards {
            lease.starts = lease.starts.iter().filter(|(_, start)| *start <= end.slot).collect();
        }
        shards
    }
}

impl Backup {
    /// Returns the last shipment that is wholly included at a time. It is the one that is closest
    /// to that time, because those of a wrong clock are out of order.
    async fn last_shipment_until(&self, until_ms: u64) -> anyhow::Result<u64> {
        if until_ms == u64::MAX {
            return Ok(u64::MAX);
        }
        let (stream, first) = self.manifest().log_start();
        let mut reader = Reader::open(&self.repository, stream, first..u64::MAX).await?;
        let mut closest = (self.manifest().created_ms.saturating_sub(OVERLAP_MS), first - 1);
        while let Some(entry) = reader.next().await? {
            let shipment = entry.ok().filter(|it| it.created_ms <= until_ms);
            closest = shipment.map_or(closest, |it| closest.max((it.created_ms, it.number)));
        }
        Ok(closest.1)
    }

    /// Adds the shipped log up to a time, as far as it is unbroken. Returns a sentence for each
    /// damaged or missing part.
    pub(super) async fn add_tail(
        &mut self,
        until_ms: u64,
        check: Check,
    ) -> anyhow::Result<Vec<String>> {
        let (repository, mut manifest) = (self.repository.clone(), self.manifest().clone());
        let (stream, first) = manifest.log_start();
        let last_whole = Box::pin(self.last_shipment_until(until_ms)).await?;
        let State { shards, mut key_record } = self.state().await?;
        let (mut fold, mut damage) = (Fold::new(shards), Vec::new());
        let (mut numbers, mut settings, mut files) = (first..first, None, Vec::new());
        let (mut warnings, mut is_broken) = (Vec::new(), false);
        let wanted = first..last_whole.saturating_add(2);
        let mut reader = Reader::open(&repository, stream, wanted).await?;
        while let Some(entry) = reader.next().await? {
            let shipment = match entry {
                Ok(shipment) => shipment,
                Err(sentence) => {
                    damage.push(sentence);
                    continue;
                }
            };
            let is_whole = shipment.number <= last_whole;
            is_broken = !fold.add(&shipment, if is_whole { u64::MAX } else { until_ms });
            if is_broken {
                break;
            }
            numbers.end = shipment.number + 1;
            files.extend(self.intact_files(&shipment, check, &mut manifest).await?);
            manifest.created_ms = if is_whole { shipment.created_ms } else { until_ms };
            (manifest.snapshot_ms, manifest.was_stopped) = (None, is_whole && shipment.was_stopped);
            warnings = shipment.warnings;
            manifest.missing.extend(shipment.missing);
            if let Some(setup) = shipment.setup {
                let founding = serde_json::from_str(&setup.founding);
                manifest.founding = founding.context("a shipped founding record is malformed")?;
                (settings, key_record) = (Some(setup.settings), setup.key_record);
            }
        }
        if is_broken {
            let time = jiff::Timestamp::from_millisecond(manifest.created_ms.cast_signed());
            damage.push(format!(
                "the log in {} has a gap after {}, so the later changes are not included",
                repository.describe(&stream.directory()),
                time.unwrap_or_default()
            ));
        }
        if !numbers.is_empty() {
            let state = State { shards: fold.finish(), key_record };
            let epochs = state.shards.iter().map(|shard| shard.lease.epoch);
            manifest.highest_epoch = epochs.fold(manifest.highest_epoch, Ord::max);
            manifest.warnings.extend(warnings);
            self.chain.pop();
            self.chain.push(manifest);
            self.tail = Some(Tail { numbers, state, settings, files });
        }
        Ok(damage)
    }

    /// Returns the segments with a shipment's files. If one is damaged, the restore is incomplete.
    async fn intact_files(
        &self,
        shipment: &Shipment,
        check: Check,
        manifest: &mut Manifest,
    ) -> anyhow::Result<Vec<Segment>> {
        for segment in &shipment.files {
            match segment.verify(&self.repository, check).await {
                Ok(()) => {}
                Err(error) if is_outage(&error) => return Err(error),
                Err(error) => {
                    manifest.missing.push(format!("uploaded files are lost: {error:#}"));
                    return Ok(Vec::new());
                }
            }
        }
        for place in &shipment.places {
            if !manifest.places.contains(place) {
                manifest.places.push(place.clone());
            }
        }
        Ok(shipment.files.clone())
    }
}
