//! Reads what reached a destination after the point that is restored: the rest of the shipped log,
//! the later backups, and those of the later incarnations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use conversation::log::{LogFrame, LogRow};
use conversation::shard::Lease;
use encryption::ZoneKeys;
use kms::KeyStore;
use wire::{Era, Position, ShardId};

use crate::files;
use crate::log::{self, Shipment, Stream};
use crate::logs::Page;
use crate::manifest::{self, Backup, Manifest, State};
use crate::repository::{Repository, is_outage};
use crate::segment::{self, Segment};
use crate::zone::{ZoneAccess, decode_frames};

pub(crate) enum Shipped {
    /// Decrypted frames of one shard, in the order of their epochs and slots.
    Frames(Vec<LogFrame>),
    /// A sentence that names missing or damaged frames.
    Gap(String),
}

enum Step {
    Shipments(Stream, Range<u64>),
    Backup(Box<Manifest>, State),
    Damage(String),
}

enum Source<'a> {
    Shipments(log::Reader<'a>),
    Backup(segment::Reader<'a>, Box<Manifest>, State),
}

pub(crate) struct LaterLog<'a> {
    zone: &'a ZoneAccess,
    repository: &'a Repository,
    steps: VecDeque<Step>,
    source: Option<Source<'a>>,
    /// The position after the last frame that was restored or returned.
    ends: BTreeMap<ShardId, Position>,
    key_record: Option<Vec<u8>>,
    keys: Option<ZoneKeys>,
    /// The record that `keys` are from.
    pub(crate) unlocked_record: Option<Vec<u8>>,
    until_ms: u64,
    ready: VecDeque<Shipped>,
    gaps: BTreeSet<String>,
}

impl Backup {
    /// Returns the position after the last restored frame of each shard.
    pub(crate) async fn ends(&self) -> anyhow::Result<BTreeMap<ShardId, Position>> {
        Ok(self.state().await?.shards.iter().map(|state| (state.shard, state.end)).collect())
    }

    /// Opens the frames that follow this backup in a repository that has it.
    pub(crate) async fn later_log<'a>(
        &self,
        zone: &'a ZoneAccess,
        repository: &'a Repository,
    ) -> anyhow::Result<LaterLog<'a>> {
        let mut log = LaterLog {
            zone,
            repository,
            steps: Box::pin(self.later_steps(repository)).await?,
            source: None,
            ends: self.ends().await?,
            key_record: None,
            keys: None,
            unlocked_record: None,
            until_ms: self.manifest().as_of_ms(),
            ready: VecDeque::new(),
            gaps: BTreeSet::new(),
        };
        log.use_keys(self.state().await?.key_record).await;
        Ok(log)
    }

    /// Writes the later files whose keys have a prefix to the places that they came from.
    /// Returns a sentence for each damaged part.
    pub(crate) async fn restore_later_files(
        &self,
        zone: &ZoneAccess,
        repository: &Repository,
        prefix: &str,
    ) -> anyhow::Result<Vec<String>> {
        let mut groups = Vec::<Vec<Segment>>::new();
        for step in Box::pin(self.later_steps(repository)).await? {
            match step {
                Step::Backup(manifest, _) => groups.push(manifest.files),
                Step::Shipments(stream, numbers) => {
                    let mut reader = log::Reader::open(repository, stream, numbers).await?;
                    while let Some(entry) = reader.next().await? {
                        groups.extend(entry.ok().map(|it| it.files).filter(|it| !it.is_empty()));
                    }
                }
                Step::Damage(_) => {}
            }
        }
        let mut damage = Vec::new();
        for segments in &groups {
            // A failure of the target must still end the restore.
            match Box::pin(first_damage(repository, segments)).await? {
                Some(sentence) => damage.push(sentence),
                None => {
                    let reader = segment::Reader::new(repository, segments.iter().collect());
                    Box::pin(files::restore_under(reader, &zone.places, prefix)).await?;
                }
            }
        }
        Ok(damage)
    }

    /// Lists the later shipments and backups in the order in which they were made.
    async fn later_steps(&self, repository: &Repository) -> anyhow::Result<VecDeque<Step>> {
        let (own, first) = self.manifest().log_start();
        let (mut steps, mut backups) = (VecDeque::new(), Vec::new());
        let ends = self.ends().await?;
        for manifest in manifest::readable(repository).await? {
            if manifest.log_start() < (own, first) {
                continue;
            }
            match manifest.read_state(repository).await {
                Ok(state) => backups.push((manifest, state)),
                Err(error) if is_outage(&error) => return Err(error),
                Err(error) if manifest.created_ms > self.manifest().created_ms => {
                    steps.push_back(Step::Damage(format!("{error:#}")));
                }
                Err(_) => {}
            }
        }
        backups.retain(|(_, state)| has_later_frames(state, &ends));
        // The lengths of the logs order the backups without a clock. In a tie, the first has the frames.
        let length = |state: &State| state.shards.iter().map(|it| it.end.slot.0).sum::<u64>();
        backups.sort_by_key(|(it, state)| {
            (it.log_start(), length(state), it.logs.is_empty(), it.created_ms)
        });
        let mut streams = BTreeSet::from_iter(Stream::all(repository).await?);
        streams.extend(backups.iter().map(|(manifest, _)| manifest.log_start().0));
        let mut backups = backups.into_iter().peekable();
        for stream in streams.into_iter().filter(|stream| *stream >= own) {
            let restored = self.tail.as_ref().map_or(first, |tail| tail.numbers.end - 1);
            let mut next = if stream == own { restored } else { 1 };
            while let Some((manifest, state)) = backups.next_if(|it| it.0.log_start().0 == stream) {
                let (_, end) = manifest.log_start();
                if next < end {
                    steps.push_back(Step::Shipments(stream, next..end));
                    next = end;
                }
                steps.push_back(Step::Backup(Box::new(manifest), state));
            }
            steps.push_back(Step::Shipments(stream, next..u64::MAX));
        }
        Ok(steps)
    }
}

async fn first_damage(
    repository: &Repository,
    segments: &[Segment],
) -> anyhow::Result<Option<String>> {
    for segment in segments {
        match segment.verify(repository, segment::Check::Checksums).await {
            Err(error) if !is_outage(&error) => return Ok(Some(format!("{error:#}"))),
            verified => verified?,
        }
    }
    Ok(None)
}

fn has_later_frames(state: &State, ends: &BTreeMap<ShardId, Position>) -> bool {
    state.shards.iter().any(|it| it.end > ends.get(&it.shard).copied().unwrap_or_default())
}

impl LaterLog<'_> {
    /// Returns the time of the last shipment or backup that has been read.
    pub(crate) fn until_ms(&self) -> u64 {
        self.until_ms
    }

    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Shipped>> {
        while self.ready.is_empty() && (self.source.is_some() || !self.steps.is_empty()) {
            Box::pin(self.advance()).await?;
        }
        Ok(self.ready.pop_front())
    }

    async fn advance(&mut self) -> anyhow::Result<()> {
        match self.source.take() {
            None => self.open_next().await?,
            Some(Source::Shipments(mut reader)) => {
                let Some(entry) = reader.next().await? else { return Ok(()) };
                match entry {
                    Ok(shipment) => self.add_shipment(shipment).await,
                    Err(sentence) => self.add_gap(sentence),
                }
                self.source = Some(Source::Shipments(reader));
            }
            Some(Source::Backup(mut reader, manifest, state)) => {
                match reader.next::<Page>().await {
                    Ok(Some((shard, frames))) => {
                        let rows = frames.into_iter().map(|(at, frame)| LogRow { at, frame });
                        self.add_rows(shard, rows.collect()).await;
                        self.source = Some(Source::Backup(reader, manifest, state));
                        return Ok(());
                    }
                    Ok(None) => {}
                    Err(error) if is_outage(&error) => return Err(error),
                    Err(error) => self.add_gap(format!("{error:#}")),
                }
                state.shards.iter().for_each(|it| self.expect(it.shard, it.end));
                self.until_ms = manifest.as_of_ms();
            }
        }
        Ok(())
    }

    async fn open_next(&mut self) -> anyhow::Result<()> {
        match self.steps.pop_front() {
            Some(Step::Shipments(stream, numbers)) => {
                let reader = log::Reader::open(self.repository, stream, numbers).await?;
                self.source = Some(Source::Shipments(reader));
            }
            Some(Step::Backup(manifest, state)) => {
                self.use_keys(state.key_record.clone()).await;
                if has_later_frames(&state, &self.ends) {
                    state.shards.iter().for_each(|it| self.enter_era(it.shard, &it.lease));
                    let logs = manifest.logs.iter().collect();
                    let reader = segment::Reader::new(self.repository, logs);
                    self.source = Some(Source::Backup(reader, manifest, state));
                }
            }
            Some(Step::Damage(sentence)) => self.add_gap(sentence),
            None => {}
        }
        Ok(())
    }

    async fn add_shipment(&mut self, shipment: Shipment) {
        if let Some(setup) = shipment.setup {
            self.use_keys(setup.key_record).await;
        }
        for page in shipment.pages {
            self.enter_era(page.shard, &page.lease);
            let rows = page.frames.into_iter().map(|(_, at, frame)| LogRow { at, frame });
            self.add_rows(page.shard, rows.collect()).await;
        }
        shipment.ends.into_iter().for_each(|(shard, end)| self.expect(shard, end));
        self.until_ms = shipment.created_ms;
    }

    async fn add_rows(&mut self, shard: ShardId, mut rows: Vec<LogRow>) {
        let end = self.ends.get(&shard).copied().unwrap_or_default();
        rows.retain(|row| row.at >= end);
        let (Some(first), Some(last)) = (rows.first(), rows.last()) else { return };
        self.expect(shard, first.at);
        self.ends.insert(shard, Position { slot: last.at.slot.next(), ..last.at });
        match decode_frames(self.keys.as_ref(), shard, &rows).await {
            Ok(frames) => self.ready.push_back(Shipped::Frames(frames)),
            Err(error) => self.add_gap(format!("later changes cannot be read: {error:#}")),
        }
    }

    /// Moves back to the start of the next era, if the lease shows one.
    fn enter_era(&mut self, shard: ShardId, lease: &Lease) {
        let end = self.ends.entry(shard).or_default();
        let next = lease.starts.iter().find(|(epoch, _)| Era::of(*epoch) > Era::of(end.epoch));
        let Some((epoch, slot)) = next else { return };
        // It may continue an earlier era than the last one, which has been read to its end.
        let continued = Era::of(log::position_at(&lease.starts, slot).epoch);
        if slot <= end.slot || continued < Era::of(end.epoch) {
            *end = Position { epoch, slot };
        }
    }

    /// Reports a gap unless the frames before a position have been seen.
    fn expect(&mut self, shard: ShardId, at: Position) {
        let end = self.ends.get(&shard).copied().unwrap_or_default();
        if at > end && at.slot > end.slot {
            self.ends.insert(shard, at);
            let (first, last) = (end.slot.0, at.slot.0 - 1);
            self.add_gap(format!("the frames {first} to {last} of shard {shard} are in no backup"));
        }
    }

    fn add_gap(&mut self, sentence: String) {
        if self.gaps.insert(sentence.clone()) {
            self.ready.push_back(Shipped::Gap(sentence));
        }
    }

    /// A record that cannot be unwrapped leaves the earlier keys in use, which a rewrap keeps valid.
    async fn use_keys(&mut self, record: Option<Vec<u8>>) {
        let Some(stored) = record.as_deref().filter(|_| record != self.key_record) else { return };
        let ZoneAccess { raw, zone, kms, .. } = self.zone;
        if let Ok(source) = KeyStore::new(raw.clone(), zone, kms)
            && let Ok(keys) = Box::pin(source.unlock_record(stored)).await
        {
            (self.keys, self.unlocked_record) = (Some(keys), Some(stored.to_vec()));
        }
        self.key_record = record;
    }
}
