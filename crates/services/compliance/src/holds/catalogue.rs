//! Lists the objects of a hold in the store, with their checksums. A listing of the object storage
//! cannot show that one of them is damaged or has vanished.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use objects::Checksums;
use serde::{Deserialize, Serialize};
use service::Table;
use service::journal::{EntryId, Journal};
use tasks::clock::unix_ms;
use wire::TenantId;
use wire::command::Refusal;

use super::TABLE;
use crate::Shared;

pub(crate) const JOURNAL: &str = "objects";
pub(crate) const LOST: &str = "lost";
const PAGE: u16 = 128;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Object {
    /// Relative to the directory of the hold.
    pub(crate) key: String,
    pub(crate) checksums: Checksums,
}

pub(crate) struct Catalogue<'a> {
    shared: &'a Shared,
    tenant: &'a TenantId,
    journal: String,
    /// For each object without an intact copy, the time at which that was found.
    lost: Table,
}

impl<'a> Catalogue<'a> {
    pub(super) fn new(shared: &'a Shared, tenant: &'a TenantId, hold: &str) -> Self {
        let lost = shared.context.table(tenant, &format!("{TABLE}/{hold}/{LOST}"));
        Self { shared, tenant, journal: format!("{TABLE}/{hold}/{JOURNAL}"), lost }
    }

    /// Adds an object that has been stored.
    pub(super) async fn add(&self, object: &Object) -> Result<(), Refusal> {
        // Without a time, a repeated write of the object has the same entry.
        self.journal().append(0, &object.key, object).await.map(drop)
    }

    /// Returns the objects after a cursor, in no particular order, and advances the cursor.
    pub(crate) async fn next_page(
        &self,
        cursor: &mut Option<EntryId>,
    ) -> Result<Option<Vec<Object>>, Refusal> {
        let page = self.journal().page::<Object>(cursor.as_ref(), PAGE).await?;
        let Some((last, _)) = page.last() else { return Ok(None) };
        *cursor = Some(last.clone());
        Ok(Some(page.into_iter().map(|(_, object)| object).collect()))
    }

    pub(crate) async fn lost(&self, limit: u16) -> Result<BTreeSet<String>, Refusal> {
        let entries = self.lost.page::<u64>("", None, limit).await?;
        Ok(entries.into_iter().map(|(key, _)| key).collect())
    }

    pub(crate) async fn mark_lost(&self, key: &str) -> Result<(), Refusal> {
        tracing::error!(tenant = %self.tenant, key, "an object of a legal hold has no intact copy");
        let keep_first = |since_ms: Option<u64>| Ok(Some(since_ms.unwrap_or_else(unix_ms)));
        Box::pin(self.lost.update(key, keep_first)).await.map(drop)
    }

    pub(super) async fn unmark_lost(&self, key: &str) -> Result<(), Refusal> {
        self.lost.delete(key).await
    }

    /// Deletes all entries, because a hash could confirm a guess of deleted content.
    pub(super) async fn clear(&self) -> Result<(), Refusal> {
        for key in self.lost(u16::MAX).await? {
            self.unmark_lost(&key).await?;
        }
        let (journal, mut after) = (self.journal(), None::<EntryId>);
        loop {
            let page = journal.page::<Object>(after.as_ref(), PAGE).await?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(last.clone());
            try_join_all(page.iter().map(|(id, _)| journal.delete(id))).await?;
        }
    }

    fn journal(&self) -> Journal<'_> {
        Journal::new(&self.shared.context, self.tenant, &self.journal)
    }
}
