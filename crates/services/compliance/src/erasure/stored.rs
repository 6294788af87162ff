//! The [built-in service](wire::service::STORED_LISTS) from which a new edge loads a tenant's erased
//! and suspended users while the compliance or moderation service is unreachable. It runs on every
//! core and worker, and needs only its own region's store for that. It also serves the calls that
//! must work without any optional service: token revocations and a tenant admin's membership changes.

mod revocations;
mod written;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::FutureExt as _;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use service::suspensions::{self, Bars};
use service::{
    Call, Forget, Forgotten, Handler, Reply, ServiceContext, administration, erasure_grace,
};
use tokio::time::timeout;
use wire::command::Refusal;
use wire::service::{REPORT_APP_ACCESSES, WRITTEN_LISTS};
use wire::{Era, Part, TenantId, ZoneId};

use super::records::{INDEX, Listed, Step};
use super::scheduled::{Pending, Scheduled};
use crate::barrier::Blocked;
use crate::erasure_queue::ErasureId;
use crate::no_tenant;
use crate::restores;

/// After this time, the region's own replica is read instead.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);
/// The key in a zone's table of the last era in which the store was compared with a ledger.
const CHECKED_KEY: &str = "restore/checked-era";

/// Records that the store has all decisions of this node's ledger, for each restored zone.
pub(crate) async fn mark_checked(context: &ServiceContext) -> Result<(), Blocked> {
    let zones: Vec<_> = context.world.zones_of(context.node.region).map(|zone| zone.id).collect();
    for zone in zones {
        let era = store::restore::last(&*context.store, zone).await?.era;
        if era > Era(0) {
            context.zone_table(zone).update(CHECKED_KEY, |_| Ok(Some(era))).await?;
        }
    }
    Ok(())
}

/// Returns the handler of [`wire::service::STORED_LISTS`].
#[must_use]
pub fn stored_lists(context: ServiceContext) -> Arc<dyn Handler> {
    Arc::new(StoredLists(context))
}

struct StoredLists(ServiceContext);

#[derive(Deserialize)]
struct PollQuery {
    cursor: Option<String>,
    #[serde(default)]
    part: Part,
}

/// The content of one part of a table.
struct Snapshot<T> {
    ver: u64,
    values: Vec<T>,
    is_split: bool,
}

#[boxed_async]
impl Handler for StoredLists {
    async fn call(&self, call: Call) -> Result<Reply, Refusal> {
        // Their query parameters are not those of a poll.
        match call.operation() {
            "backups" => return crate::backup_state::serve(&self.0, call).await,
            "paused_invites" => return service::paused_invites::list(&self.0, call).await,
            "resume_invite" => return service::paused_invites::resume(&self.0, call).await,
            _ => {}
        }
        let tenant = call.head.tenant.clone();
        let PollQuery { cursor, part } = call.parameters()?;
        let reply = match call.operation() {
            "erasure.poll" => self.erasures(&tenant, cursor).boxed(),
            "poll_suspensions" => self.suspensions(&tenant, part).boxed(),
            REPORT_APP_ACCESSES => return service::audit::record_app_accesses(&self.0, call).await,
            WRITTEN_LISTS => return written::serve(&self.0, call).await,
            "conversations" => return service::listing::serve(&self.0, call).await,
            "administer" => return administration::administer(&self.0, call).await,
            "administer_settings" => return administration::change_settings(&self.0, call).await,
            _ => return self.serve_revocations(call).await,
        };
        let (checked, reply) = tokio::join!(self.require_checked(&tenant), reply);
        checked?;
        reply
    }

    async fn forget(&self, _: &Forget) -> Result<Forgotten, Refusal> {
        Ok(Forgotten::default())
    }

    async fn purge(&self, _: ZoneId) -> Result<(), Refusal> {
        Ok(())
    }

    fn channels_max(&self) -> usize {
        24
    }
}

impl StoredLists {
    /// Fails while a restored store may lack decisions that the compliance service will repeat.
    async fn require_checked(&self, tenant: &TenantId) -> Result<(), Blocked> {
        let context = &self.0;
        let zone = context.world.tenancy(tenant).ok_or_else(no_tenant)?.zone;
        let id = context.world.zone_table_id(zone).ok_or_else(no_tenant)?;
        let rows = context.store.local().conversation(id).await?.unwrap_or_default();
        if !rows.entries.iter().any(|row| service::registers(&row.stored, "compliance")) {
            return Ok(());
        }
        let era = match timeout(QUORUM_TIMEOUT, store::restore::last(&*context.store, zone)).await {
            Ok(Ok(restore)) => restore.era,
            Ok(Err(_)) | Err(_) => rows.head.map_or(Era(0), |head| Era::of(head.epoch)),
        };
        let checked = rows.entries.into_iter().find(|row| row.stored.key == CHECKED_KEY);
        let checked: Option<Era> =
            checked.and_then(|row| serde_json::from_slice(&row.stored.value?).ok());
        if era > checked.unwrap_or_default() {
            return Err(Blocked::by(None, "the zone was restored; start its compliance service"));
        }
        Ok(())
    }

    /// Returns one segment of the journal as a page. The cursor is the number of the segment.
    async fn erasures(&self, tenant: &TenantId, cursor: Option<String>) -> Result<Reply, Refusal> {
        let segment: u64 = cursor.and_then(|it| it.parse().ok()).unwrap_or(0);
        let name = format!("{INDEX}/{segment}");
        let (journal, schedule, replay) = tokio::try_join!(
            self.read::<Listed>(tenant, &name, Part::ROOT),
            self.read::<BTreeMap<ErasureId, Scheduled>>(tenant, erasure_grace::TABLE, Part::ROOT),
            self.read::<restores::Progress>(tenant, restores::TABLE, Part::ROOT),
        )?;
        let started = journal.values.iter().filter(|it| it.step != Step::Scheduled);
        let subjects: Vec<_> = started.filter_map(|it| it.id.rejected()).collect();
        let pending = Pending::new(schedule.ver, schedule.values.into_iter().flatten().collect());
        let more = !journal.values.is_empty();
        let cursor = if more { (segment + 1).to_string() } else { String::new() };
        let lost_periods: Vec<_> =
            replay.values.into_iter().flat_map(|it| it.lost_periods).collect();
        let page = json!({
            "cursor": cursor,
            "subjects": subjects,
            "pending": pending,
            "more": more,
            "lost_periods": lost_periods,
        });
        Ok(Reply::json(200, &page))
    }

    async fn suspensions(&self, tenant: &TenantId, part: Part) -> Result<Reply, Refusal> {
        let Snapshot { values, is_split, .. } =
            self.read::<Bars>(tenant, suspensions::TABLE, part).await?;
        let entries = values.into_iter().map(|it| (it.user_id.clone(), it));
        // With this version, the edge replaces the list once it reaches the moderation service.
        Ok(suspensions::poll_reply(0, suspensions::PartUpdate::whole(entries, is_split)))
    }

    /// Reads a part of a table without its owner, and skips the values of other types.
    async fn read<T: DeserializeOwned>(
        &self,
        tenant: &TenantId,
        table: &str,
        part: Part,
    ) -> Result<Snapshot<T>, Blocked> {
        let ServiceContext { world, store, .. } = &self.0;
        let id = world.table_id(tenant, table).ok_or_else(no_tenant)?.with_part(part);
        let rows = match timeout(QUORUM_TIMEOUT, store.conversation(id)).await {
            Ok(Ok(rows)) => rows,
            Ok(Err(_)) | Err(_) => store.local().conversation(id).await?,
        };
        let rows = rows.unwrap_or_default();
        let values = rows.entries.into_iter().filter_map(|row| row.stored.value);
        let values = values.filter_map(|value| serde_json::from_slice(&value).ok()).collect();
        Ok(Snapshot {
            ver: rows.head.map_or(0, |head| head.head_ver),
            values,
            is_split: rows.split.is_some(),
        })
    }
}
