//! Request coalescing for identical, idempotent operations.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Runs one operation at a time for each key. It keeps only the keys that have a caller.
pub struct Coalescer<K, T>(Mutex<HashMap<K, Arc<Runs<T>>>>);

struct Runs<T> {
    started: AtomicU64,
    /// The number and result of the last completed run. Locked during a run.
    last: tokio::sync::Mutex<Option<(u64, T)>>,
}

impl<K, T> Default for Coalescer<K, T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, T: Clone> Coalescer<K, T> {
    /// Returns the result of a run that started after this call did, which keeps the operation
    /// linearizable. If the running caller is cancelled, the next one runs its own `operation`.
    pub async fn run(&self, key: K, operation: impl Future<Output = T>) -> T {
        let runs = self.runs(key);
        let started_before = runs.started.load(Ordering::SeqCst);
        let mut last = runs.last.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(number, _)| *number >= started_before) {
            return result.clone();
        }
        let number = runs.started.fetch_add(1, Ordering::SeqCst);
        let result = operation.await;
        *last = Some((number, result.clone()));
        result
    }

    fn runs(&self, key: K) -> Arc<Runs<T>> {
        let mut keys = self.0.lock();
        keys.retain(|_, runs| Arc::strong_count(runs) > 1);
        let new = || Arc::new(Runs { started: AtomicU64::new(0), last: None.into() });
        keys.entry(key).or_insert_with(new).clone()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn callers_share_a_run_but_never_one_that_started_before_them() {
        let coalescer = Coalescer::default();
        let call = |(caller, key)| {
            coalescer.run(key, async move {
                tokio::task::yield_now().await;
                caller
            })
        };
        assert_eq!(join_all("aaaba".chars().enumerate().map(call)).await, [0, 1, 1, 3, 1]);
        assert_eq!(call((5, 'a')).await, 5);
    }
}
