//! Keeps a consumer's cursor from advancing past frames with unfinished work.
//!
//! The consumer runner allows only a small window of unfinished frames, but a grace period spans
//! thousands. Many frames therefore share one hold, and only the first of them is reported as
//! unfinished. The cursor cannot pass that frame, which also protects the others.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};

use service::Done;
use tasks::Tasks;
use tokio::sync::oneshot;

/// Maximum number of open holds, far below the runner's window. At the limit, new frames share the
/// newest hold, so slow work delays the cursor but never the following frames.
const OPEN_MAX: usize = 64;

/// Blocks the cursor until all clones are dropped.
#[derive(Clone)]
pub(crate) struct Hold(Arc<Link>);

struct Link {
    _released: oneshot::Sender<()>,
    /// An open hold keeps all later holds open, so that the newest one can always be shared.
    next: OnceLock<Arc<Link>>,
}

impl PartialEq for Hold {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The open holds of one consumer, oldest first.
#[derive(Default)]
pub(crate) struct Holds {
    open: VecDeque<Weak<Link>>,
    newest_tick: u64,
}

impl Holds {
    /// Returns a hold for the current frame and the frame's result for the runner. Frames in the
    /// same tick share a hold.
    pub(crate) fn acquire(&mut self, tick: u64, tasks: &Tasks) -> (Hold, Done) {
        while self.open.front().is_some_and(|link| link.strong_count() == 0) {
            self.open.pop_front();
        }
        let (newest, is_full) =
            (self.open.back().and_then(Weak::upgrade), self.open.len() >= OPEN_MAX);
        if let Some(newest) = &newest
            && (tick == self.newest_tick || is_full)
        {
            return (Hold(newest.clone()), Done::Now);
        }
        let (sender, released) = oneshot::channel();
        let link = Arc::new(Link { _released: sender, next: OnceLock::new() });
        if let Some(newest) = newest {
            newest.next.get_or_init(|| link.clone());
        }
        self.open.push_back(Arc::downgrade(&link));
        self.newest_tick = tick;
        let tasks = tasks.clone();
        let done = async move {
            let _ = released.await;
            // Shutdown drops unfinished work. Never report it as done, because the next owner must
            // process those frames again.
            if tasks.is_stopping() {
                std::future::pending::<()>().await;
            }
            Ok(())
        };
        (Hold(link), Done::When(Box::pin(done)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn is_done(done: &mut Done) -> bool {
        match done {
            Done::Now => true,
            Done::When(done) => done.now_or_never().is_some(),
        }
    }

    #[test]
    fn stuck_work_blocks_the_cursor_but_never_fills_the_window() {
        let (mut holds, tasks) = (Holds::default(), Tasks::new("test"));
        let (stuck, first) = holds.acquire(0, &tasks);
        let mut open = vec![first];
        open.extend((0..50_000).map(|frame| holds.acquire(frame / 50, &tasks).1));
        open.retain_mut(|done| !is_done(done));
        assert_eq!(open.len(), OPEN_MAX);

        let (_late, _) = holds.acquire(2_000, &tasks);
        drop(stuck);
        open.retain_mut(|done| !is_done(done));
        assert_eq!(open.len(), 1, "the shared hold still covers the late frame");
    }

    #[test]
    fn work_dropped_at_shutdown_is_not_reported_as_done() {
        let tasks = Tasks::new("test");
        let (hold, mut done) = Holds::default().acquire(0, &tasks);
        tasks.begin_stop();
        drop(hold);
        assert!(!is_done(&mut done));
    }
}
