//! Lets work wait for an unavailable shard without delaying the pushes of other users.

use std::pin::pin;
use std::time::Duration;

use service::pools::{self, UserPool};
use tokio::time::timeout;
use wire::command::{Actor, Refusal};

/// Longer than a provider may take to respond.
const STALLED_AFTER: Duration = Duration::from_secs(20);
/// The time that work keeps its permits if the pool is full. Longer than a region failover.
const OVERFLOW_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// Runs `work`. If it stalls, its `permits` are exchanged for a place in `pool`.
pub(crate) async fn run<P>(
    pool: &UserPool,
    Actor { tenant, user, .. }: Actor,
    permits: P,
    work: impl Future<Output = Result<(), Refusal>>,
) -> Result<(), Refusal> {
    let mut work = pin!(work);
    if let Ok(result) = timeout(STALLED_AFTER, &mut work).await {
        return result;
    }
    match pool.try_acquire(tenant, user, 1) {
        Ok(_place) => {
            drop(permits);
            work.await
        }
        Err(bound) => {
            timeout(OVERFLOW_TIMEOUT, work).await.map_err(|_| pools::rejected("pushes", bound))?
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;
    use tokio::time::Instant;
    use wire::ErrorCode;

    use super::*;
    use crate::fixtures::user;
    use crate::shared::retrying;

    #[tokio::test(start_paused = true)]
    async fn a_push_outlasts_an_outage_of_hours_without_its_permit() {
        let (pool, permits) = (UserPool::reserving(pools::Capacity::new(64)), Semaphore::new(1));
        let actor = Actor { tenant: "demo".parse().unwrap(), user: user("bob"), device: None };
        let healed_at = Instant::now() + Duration::from_secs(3 * 3_600);
        let lookup = || async {
            if Instant::now() < healed_at {
                return Err(Refusal::new(ErrorCode::HomeUnavailable, "the shard has no owner"));
            }
            assert_eq!(permits.available_permits(), 1);
            Ok(())
        };
        run(&pool, actor, permits.try_acquire().unwrap(), retrying(lookup)).await.unwrap();
    }
}
