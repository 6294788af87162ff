//! Enforces suspensions for hooks and subscriptions. They work without a token, so edges cannot do
//! this.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use service::suspensions::Suspensions;
use service::{Cache, ServiceContext};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{TenantId, UserId};

/// Maximum delay before the start or end of a suspension takes effect.
pub(crate) const LAG: Duration = Duration::from_secs(3);
const TENANTS_CACHED: usize = 1_024;

pub(crate) struct Suspended {
    context: ServiceContext,
    users: Cache<TenantId, Arc<HashSet<UserId>>>,
}

impl Suspended {
    pub(crate) fn new(context: ServiceContext) -> Self {
        Self { context, users: Cache::new(TENANTS_CACHED, LAG) }
    }

    pub(crate) async fn users(&self, tenant: &TenantId) -> Result<Arc<HashSet<UserId>>, Refusal> {
        let read = async {
            let suspensions = Suspensions::new(&self.context, tenant).list(unix_ms()).await?;
            Ok(Arc::new(suspensions.into_iter().map(|it| it.user_id).collect()))
        };
        self.users.get(tenant.clone(), Box::pin(read)).await
    }
}
