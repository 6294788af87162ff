//! Depth, capacity and overflow of queues and pools.
//!
//! Each instance of a queue registers a probe, which is read when the metrics are scraped, so adding
//! and removing items costs nothing extra. A probe does not keep its queue alive.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use limits::{FairSemaphore, Pool};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use crate::{SCOPES_MAX, Scope};

/// Returns the depth and the capacity, or `None` once the queue is gone.
type Probe = Box<dyn FnMut() -> Option<(usize, usize)> + Send>;

type Registry = Mutex<Vec<(&'static str, Probe)>>;

static PROBES: OnceLock<[Registry; SCOPES_MAX]> = OnceLock::new();

/// The state of all instances of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    pub depth: f64,
    pub capacity: f64,
    /// The used fraction of the fullest instance.
    pub utilization: f64,
}

/// Starts tracking new queues. The caller must call [`sample`] periodically, which removes the
/// probes of the queues that are gone.
pub fn enable() {
    PROBES.get_or_init(|| std::array::from_fn(|_| Mutex::default()));
}

fn registry() -> Option<&'static Registry> {
    Some(&PROBES.get()?[Scope::current().unwrap_or_default().index()])
}

/// Reads all queues of the current scope. Concurrent calls each see only some of them.
pub fn sample() -> BTreeMap<&'static str, Sample> {
    let mut samples = BTreeMap::<_, Sample>::new();
    let Some(registry) = registry() else { return samples };
    // Probes lock their queues, so they must run while the registry is unlocked.
    let mut probes = std::mem::take(&mut *registry.lock());
    probes.retain_mut(|(name, probe)| {
        let Some((depth, capacity)) = probe() else { return false };
        let sample = samples.entry(*name).or_default();
        sample.depth += depth as f64;
        sample.capacity += capacity as f64;
        sample.utilization = sample.utilization.max(depth as f64 / capacity.max(1) as f64);
        true
    });
    registry.lock().append(&mut probes);
    samples
}

fn register(name: &'static str, probe: Probe) {
    if let Some(registry) = registry() {
        registry.lock().push((name, probe));
    }
}

/// Counts an item that a full queue has rejected or evicted.
pub fn dropped(name: &'static str) {
    count_dropped(name, 1);
}

fn count_dropped(name: &'static str, items: u64) {
    metrics::counter!("hearth_queue_dropped_total", "queue" => name).increment(items);
}

/// Tracks a queue inside `owner`. `read` returns its depth and capacity.
pub fn track<T: Send + Sync + 'static>(
    name: &'static str,
    owner: &Arc<T>,
    read: impl Fn(&T) -> (usize, usize) + Send + 'static,
) {
    let owner = Arc::downgrade(owner);
    register(name, Box::new(move || owner.upgrade().map(|owner| read(&owner))));
}

/// Creates a tracked channel.
pub fn channel<T: Send + 'static>(
    name: &'static str,
    capacity: usize,
) -> (mpsc::Sender<T>, mpsc::Receiver<T>) {
    let (sender, receiver) = mpsc::channel(capacity);
    let weak = sender.downgrade();
    let probe = move || {
        let sender = weak.upgrade().filter(|sender| !sender.is_closed())?;
        Some((capacity - sender.capacity(), capacity))
    };
    register(name, Box::new(probe));
    (sender, receiver)
}

/// Creates a tracked semaphore. Its depth is the number of permits in use.
pub fn semaphore(name: &'static str, permits: usize) -> Arc<Semaphore> {
    let semaphore = Arc::new(Semaphore::new(permits));
    track(name, &semaphore, move |it| (permits.saturating_sub(it.available_permits()), permits));
    semaphore
}

/// Creates a tracked fair semaphore. Its depth includes the waiters, so it can exceed the capacity.
pub fn fair_semaphore<T, U>(name: &'static str, permits: usize) -> FairSemaphore<T, U>
where
    T: Ord + Clone + Send + 'static,
    U: Ord + Clone + Send + 'static,
{
    let semaphore = FairSemaphore::new(permits);
    let read = semaphore.probe();
    register(
        name,
        Box::new(move || read().map(|(free, waiting)| (permits - free + waiting, permits))),
    );
    semaphore
}

/// Tracks a pool, including its rejections and evictions.
pub fn pool<T, U>(name: &'static str, pool: Pool<T, U>) -> Pool<T, U>
where
    T: Ord + Clone + Send + Sync + 'static,
    U: Ord + Clone + Send + Sync + 'static,
{
    let (read, mut counted) = (pool.probe(), 0);
    let probe = move || {
        let usage = read()?;
        let total = usage.rejections + usage.evictions;
        count_dropped(name, total - std::mem::replace(&mut counted, total));
        Some((usage.held, usage.total))
    };
    register(name, Box::new(probe));
    pool
}

/// The published depth of a queue that only its own task can access.
pub struct Depth(Arc<AtomicUsize>);

/// Tracks a queue whose owner reports the depth.
pub fn depth(name: &'static str, capacity: usize) -> Depth {
    let depth = Arc::new(AtomicUsize::new(0));
    track(name, &depth, move |depth| (depth.load(Ordering::Relaxed), capacity));
    Depth(depth)
}

impl Depth {
    pub fn set(&self, depth: usize) {
        self.0.store(depth, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_are_summed_until_they_are_dropped() {
        enable();
        let (sender, receiver) = channel("a", 2);
        let shared = pool("a", Pool::reserving(limits::Capacity::new(8)));
        sender.try_send(()).unwrap();
        let permit = shared.try_acquire(1, 1, 2).unwrap();
        assert_eq!(sample()["a"], Sample { depth: 3.0, capacity: 10.0, utilization: 0.5 });
        drop(sender);
        assert!(receiver.is_closed());
        assert_eq!(sample()["a"], Sample { depth: 2.0, capacity: 8.0, utilization: 0.25 });
        drop((shared, permit));
        assert!(sample().is_empty() && registry().unwrap().lock().is_empty());
    }
}
