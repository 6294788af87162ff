//! Reads the log that follows a restored point, and keeps what a restore must not undo.

use std::collections::BTreeMap;

use bytes::Bytes;
use compliance::decisions::Reopened;
use compliance::{later, ledger_mirror};
use service::decisions::Entry;
use service::{legal_holds, revocations, suspensions};
use topology::World;
use wire::change::{Change, Event, Stored, StreamPosition};
use wire::{ConversationId, ConversationKind, Epoch, Era, TenantId, UserId};

use super::tables::{self, Rule, Write};
use super::tally::{Effect, Tally};
use crate::later::Shipped;
use crate::manifest::Backup;
use crate::repository::Repository;
use crate::zone::ZoneAccess;

/// The changes that this restore and earlier ones exclude.
#[derive(Default)]
pub(crate) struct Skips(pub(crate) Vec<SkippedPeriod>);

pub(crate) struct SkippedPeriod {
    /// `None` selects every tenant.
    pub(crate) tenant: Option<TenantId>,
    pub(crate) since_ms: u64,
    /// The era that ends the period, or `None` for the one that this restore starts.
    pub(crate) until: Option<Era>,
}

impl Skips {
    pub(super) fn covers(&self, tenant: &TenantId, change: &Change) -> bool {
        self.0.iter().any(|it| {
            it.tenant.as_ref().is_none_or(|only| only == tenant)
                && change.ts_ms >= it.since_ms
                && it.until.is_none_or(|era| Era::of(change.epoch) < era)
        })
    }
}

/// The later changes of a conversation, or of all parts of a table.
#[derive(Default)]
pub(super) struct Pending {
    /// The tenant and the user of a user's stream that was created later.
    pub(super) creator: Option<(TenantId, UserId)>,
    pub(super) changes: BTreeMap<StreamPosition, Change>,
    /// The last write of each key.
    pub(super) writes: BTreeMap<String, Write>,
}

impl Pending {
    /// No node repeats the erasures of a tenant that was added after the restored point. It may be
    /// added again, so it keeps its revocations, its holds unless it was erased, and its suspensions,
    /// which have user IDs, unless anything was.
    pub(super) fn drop_unknown_tenants(
        &mut self,
        world: &World,
        erasures: &BTreeMap<String, Bytes>,
    ) {
        self.creator.take_if(|(tenant, _)| world.tenancy(tenant).is_none());
        self.writes.retain(|_, Write { stored: Stored { tenant, table, .. }, .. }| {
            if world.tenancy(tenant).is_some() || table.starts_with(revocations::INDEX) {
                return true;
            }
            let directory = format!("{}/", ledger_mirror::entries(tenant));
            let entries = erasures.iter().filter(|(key, _)| key.starts_with(&directory));
            let mut erased = entries.filter_map(|(_, entry)| Reopened::parse(entry));
            if table.starts_with(legal_holds::TABLE) {
                return !erased.any(|erasure| erasure.is_of_tenant());
            }
            *table == suspensions::TABLE && erased.next().is_none()
        });
    }
}

#[derive(Default)]
pub(crate) struct LaterChanges {
    pub(super) conversations: BTreeMap<ConversationId, Pending>,
    pub(super) skips: Skips,
    pub(crate) tallies: BTreeMap<TenantId, Tally>,
    /// The ledger entries of the erasures that took effect, by key.
    pub(crate) erasures: BTreeMap<String, Bytes>,
    /// The other entries for the ledger.
    pub(crate) decisions: Vec<(TenantId, Entry)>,
    /// The times of the earliest frame and of the log's end, if it has any frame.
    pub(crate) period_ms: Option<(u64, u64)>,
    /// Describes the parts that are missing or damaged.
    pub(crate) gaps: Vec<String>,
    /// Whether a legal hold has got new objects.
    pub(crate) has_held_objects: bool,
    /// The latest data keys, which include all earlier ones.
    pub(crate) key_record: Option<Vec<u8>>,
}

impl LaterChanges {
    pub(crate) fn new(skips: Skips) -> Self {
        Self { skips, ..Self::default() }
    }

    /// Adds what follows a backup in a repository that has it.
    pub(crate) async fn read(
        &mut self,
        zone: &ZoneAccess,
        backup: &Backup,
        repository: &Repository,
    ) -> anyhow::Result<()> {
        let mut log = Box::pin(backup.later_log(zone, repository)).await?;
        while let Some(shipped) = Box::pin(log.next()).await? {
            let frames = match shipped {
                Shipped::Frames(frames) => frames,
                Shipped::Gap(gap) => {
                    self.gaps.push(gap);
                    continue;
                }
            };
            // The restore that started the backup's era has carried the changes of earlier ones.
            let is_later = |epoch: Epoch| {
                Era::of(epoch) >= backup.manifest().era
                    && !compliance::decisions::is_restored_epoch(epoch)
            };
            for frame in frames.into_iter().filter(|frame| is_later(frame.epoch)) {
                let (first_ms, last_ms) = self.period_ms.unwrap_or((u64::MAX, 0));
                self.period_ms = Some((first_ms.min(frame.ts_ms), last_ms.max(frame.ts_ms)));
                frame.changes.into_iter().for_each(|change| self.add(change.into_change()));
            }
        }
        if let Some((_, last_ms)) = &mut self.period_ms {
            *last_ms = log.until_ms().max(*last_ms);
        }
        self.key_record = log.unlocked_record;
        Ok(())
    }

    fn add(&mut self, change: Change) {
        let id = change.conversation;
        if let Some(stored) = change.event.stored() {
            self.add_write(&change, stored);
        } else if let Event::Created(created) = &change.event {
            if id.kind == ConversationKind::User {
                let creator = (created.tenant.clone(), created.by.clone());
                self.conversations.entry(id).or_default().creator = Some(creator);
            }
        } else if !later::kinds(&change).is_empty() {
            let position = StreamPosition { epoch: change.epoch, ver: change.ver };
            self.conversations.entry(id).or_default().changes.insert(position, change);
        }
    }

    fn add_write(&mut self, change: &Change, stored: &Stored) {
        let (id, tenant) = (change.conversation, &stored.tenant);
        self.erasures.extend(later::erasures(stored));
        let decisions = later::decisions(stored, change.ts_ms).into_iter();
        self.decisions.extend(decisions.map(|entry| (tenant.clone(), entry)));
        if Rule::of(id, stored) == Rule::Progress {
            return;
        }
        let protects = later::protects(stored);
        if self.skips.covers(tenant, change) && !protects {
            let tally = self.tallies.entry(tenant.clone()).or_default();
            return tally.count(tables::kind(stored), Effect::Skipped);
        }
        self.has_held_objects |= protects;
        let root = if id.has_parts() { id.root() } else { id };
        let writes = &mut self.conversations.entry(root).or_default().writes;
        let (new, key) = (Write::new(change, stored.clone()), stored.key.to_string());
        let last = match writes.remove(&key) {
            Some(known) => known.merge(new),
            None => new,
        };
        writes.insert(key, last);
    }
}
