//! Lets one frame hold the cursor for the checks of the frames right after it.
//!
//! The runner keeps 256 frames open. With an entry for each frame, one tenant's slow check would
//! fill that window and stall the others. 256 batches last longer than a check holds the cursor.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use service::{ConsumerError, Done};

use crate::tenants::checks::Passed;

const BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// The checks of the open batch. Empty: none is open.
#[derive(Default)]
pub(super) struct Batch(Arc<Mutex<Vec<Passed>>>);

impl Batch {
    /// Takes the checks of one frame.
    pub(super) fn add(&self, checks: Vec<Passed>) -> Done {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = open.is_empty() && !checks.is_empty();
        open.extend(checks);
        if !is_first {
            return Done::Now;
        }
        let open = self.0.clone();
        Done::When(Box::pin(async move {
            tokio::time::sleep(BATCH_INTERVAL).await;
            let checks = std::mem::take(&mut *open.lock().unwrap_or_else(PoisonError::into_inner));
            for passed in checks {
                if !passed.await {
                    return Err(ConsumerError::Failed("a check was cut short".into()));
                }
            }
            Ok(())
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(passes: bool) -> Vec<Passed> {
        vec![Box::pin(async move { passes })]
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_frame_of_a_batch_answers_for_the_later_ones() {
        let batch = Batch::default();
        let Done::When(first) = batch.add(check(true)) else { panic!("it holds the cursor") };
        assert!(matches!(batch.add(check(false)), Done::Now));
        first.await.unwrap_err();
        assert!(matches!(batch.add(Vec::new()), Done::Now));
        assert!(matches!(batch.add(check(true)), Done::When(_)));
    }
}
