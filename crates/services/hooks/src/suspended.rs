//! Hooks and subscriptions work without a token, so no edge applies a suspension to them. This does.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use service::suspensions::Suspensions;
use service::{Cache, Site};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{TenantId, UserId};

/// A suspension takes effect, or ends, within this time.
pub(crate) const LAG: Duration = Duration::from_secs(3);
const TENANTS_CACHED: usize = 1_024;

pub(crate) struct Suspended {
    site: Site,
    users: Cache<TenantId, Arc<HashSet<UserId>>>,
}

impl Suspended {
    pub(crate) fn new(site: Site) -> Self {
        Self { site, users: Cache::new(TENANTS_CACHED, LAG) }
    }

    pub(crate) async fn users(&self, tenant: &TenantId) -> Result<Arc<HashSet<UserId>>, Refusal> {
        let read = async {
            let suspensions = Suspensions::of(&self.site, tenant).list(unix_ms()).await?;
            Ok(Arc::new(suspensions.into_iter().map(|it| it.user_id).collect()))
        };
        self.users.get(tenant.clone(), Box::pin(read)).await
    }
}
