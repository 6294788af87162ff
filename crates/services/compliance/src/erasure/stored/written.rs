//! The call with which an edge finds the lists of a zone that it must poll.

use serde::Deserialize;
use service::{Call, Reply, ServiceContext, revocations, suspensions};
use wire::ErrorCode;
use wire::command::Refusal;
use wire::service::{PolledList, WrittenLists};

use crate::erasure::records;
use crate::no_tenant;
use crate::restores;

/// A list changes only after a write to one of these tables, or to another of the same family.
const TABLES: [(&str, PolledList); 4] = [
    (records::INDEX, PolledList::Erasures),
    (restores::TABLE, PolledList::Erasures),
    (revocations::INDEX, PolledList::Revocations),
    (suspensions::TABLE, PolledList::Suspensions),
];

#[derive(Deserialize)]
struct PollQuery {
    known: u64,
}

pub(super) async fn serve(context: &ServiceContext, call: Call) -> Result<Reply, Refusal> {
    let PollQuery { known } = call.parameters()?;
    let zone = context.world.tenancy(&call.head.tenant).ok_or_else(no_tenant)?.zone;
    let index = context.table_index(zone);
    if index.incomplete_era(Box::pin(context.era(zone))).await?.is_some() {
        // The edge then reads every list.
        return Err(Refusal::new(ErrorCode::HomeUnavailable, "the index of tables is incomplete"));
    }
    index.refresh().await?;
    // The version is read first, so that it never covers an entry that the reply lacks.
    let version = TABLES.iter().fold(0, |all, (table, _)| all ^ index.digest(table));
    if version == known {
        return Ok(Reply::empty());
    }
    let mut lists = Vec::new();
    for (table, list) in TABLES {
        lists.extend(index.tenants(table).into_iter().map(|tenant| (tenant, list)));
    }
    Ok(Reply::json(200, &WrittenLists { version, lists }))
}
