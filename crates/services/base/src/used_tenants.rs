//! Selects the tenants that background work must visit, with the [index](crate::table_index) of
//! written tables.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use tasks::{Backoff, retry};
use topology::World;
use wire::command::Refusal;
use wire::{TenantId, ZoneId};

use crate::context::ServiceContext;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// A tenant that has left the world stays in the index, and is never found.
const RELOAD_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(60));

#[boxed_async]
impl ServiceContext {
    /// Returns the current tenants of a zone that may have written a table before the call.
    ///
    /// # Errors
    /// `home_unavailable` if the index cannot be read.
    pub async fn tenants_with_table(
        &self,
        zone: ZoneId,
        table: &str,
    ) -> Result<Vec<TenantId>, Refusal> {
        let listed = self.listed_tenants(zone, Some(table)).await?;
        Ok(listed.into_iter().filter(|tenant| self.world.tenancy(tenant).is_some()).collect())
    }

    /// Like [`Self::tenants_with_table`], for any table.
    pub async fn used_tenants(&self, zone: ZoneId) -> Result<BTreeSet<TenantId>, Refusal> {
        let mut listed = self.listed_tenants(zone, None).await?;
        listed.retain(|tenant| self.world.tenancy(tenant).is_some());
        Ok(listed)
    }

    /// Like [`Self::tenants_with_table`], but retries every error. A tenant that only other nodes
    /// know yet is yielded after the reload that adds it, so the stream may never end.
    pub async fn tenants_to_resume(
        &self,
        zone: ZoneId,
        table: &str,
    ) -> BoxStream<'static, TenantId> {
        let list = || self.listed_tenants(zone, Some(table));
        let listed = retry::forever(BACKOFF, |_: &Refusal| true, list).await;
        when_known(self.world.clone(), listed.unwrap_or_default())
    }

    async fn listed_tenants(
        &self,
        zone: ZoneId,
        table: Option<&str>,
    ) -> Result<BTreeSet<TenantId>, Refusal> {
        let index = self.table_index(zone);
        // Checked first, so that the refresh includes the entries that have completed the index.
        let incomplete = index.incomplete_era(Box::pin(self.era(zone))).await?;
        index.refresh().await?;
        let mut tenants = match table {
            Some(table) => BTreeSet::from_iter(index.tenants(table)),
            None => index.all_tenants(),
        };
        if incomplete.is_some() {
            tenants.extend(self.world.tenants_in(zone));
        }
        Ok(tenants)
    }
}

fn when_known(world: Arc<World>, tenants: BTreeSet<TenantId>) -> BoxStream<'static, TenantId> {
    let batches = stream::unfold((world, tenants), |(world, mut waiting)| async move {
        let mut backoff = RELOAD_BACKOFF;
        while !waiting.is_empty() {
            let known: Vec<_> = waiting.extract_if(.., |it| world.tenancy(it).is_some()).collect();
            if !known.is_empty() {
                return Some((stream::iter(known), (world, waiting)));
            }
            backoff.pause().await;
        }
        None
    });
    batches.flatten().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_tenant_is_resumed_after_the_reload_that_adds_it_and_delays_no_other() {
        let (mut world, updated) = (World::default_world(), World::default_world());
        let [added, known] = [0, 1].map(|n| updated.tenants[n].id.clone());
        world.tenants.remove(0);
        let world = Arc::new(world);
        let mut resumed = when_known(world.clone(), [added.clone(), known.clone()].into());
        assert_eq!(resumed.next().await, Some(known));
        tokio::time::timeout(Duration::from_secs(600), resumed.next()).await.unwrap_err();
        world.reload_tenants(&updated);
        assert_eq!(resumed.collect::<Vec<_>>().await, [added]);
    }
}
