//! Groups the checks of consecutive frames, so that only the first frame holds back the cursor.
//!
//! The consumer runner allows 256 unfinished frames. With one entry per frame, a slow check of one
//! tenant would fill that window and stall the other tenants. 256 batches span more time than a
//! check can hold back the cursor.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use service::{ConsumerError, Done};

use crate::tenants::checks::CheckDone;

const BATCH_INTERVAL: Duration = Duration::from_millis(100);

/// The checks of the open batch. Empty if no batch is open.
#[derive(Default)]
pub(super) struct Batch(Arc<Mutex<Vec<CheckDone>>>);

impl Batch {
    /// Adds the checks of one frame.
    pub(super) fn add(&self, checks: Vec<CheckDone>) -> Done {
        let mut open = self.0.lock();
        let is_first = open.is_empty() && !checks.is_empty();
        open.extend(checks);
        if !is_first {
            return Done::Now;
        }
        let open = self.0.clone();
        Done::When(Box::pin(async move {
            tokio::time::sleep(BATCH_INTERVAL).await;
            let checks = std::mem::take(&mut *open.lock());
            for passed in checks {
                if !passed.await {
                    return Err(ConsumerError::Failed("a check was cancelled".into()));
                }
            }
            Ok(())
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(passes: bool) -> Vec<CheckDone> {
        vec![Box::pin(async move { passes })]
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_frame_of_a_batch_waits_for_the_checks_of_later_frames() {
        let batch = Batch::default();
        let Done::When(first) = batch.add(check(true)) else {
            panic!("the first frame should hold back the cursor")
        };
        assert!(matches!(batch.add(check(false)), Done::Now));
        first.await.unwrap_err();
        assert!(matches!(batch.add(Vec::new()), Done::Now));
        assert!(matches!(batch.add(check(true)), Done::When(_)));
    }
}
