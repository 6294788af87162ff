//! Parses untrusted input outside the runtime's threads, which also acknowledge messages.

use service::pools::{FairSemaphore, queue};
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, UserId};

/// Runs one parser at a time, and serves waiting tenants and users in turn. The service's call
/// slots bound the number of waiters.
pub(crate) struct Parsers(FairSemaphore<TenantId, UserId>);

impl Parsers {
    pub(crate) fn new() -> Self {
        Self(queue::fair_semaphore("hooks_parsers", 1))
    }

    pub(crate) async fn run<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        user: &UserId,
        parse: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let permit = self.0.acquire(tenant.clone(), user.clone()).await;
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            parse()
        });
        task.await.map_err(|_| Refusal::new(ErrorCode::Internal, "the parser failed"))
    }
}
