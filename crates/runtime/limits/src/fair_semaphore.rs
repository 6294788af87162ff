//! A semaphore whose waiters are served in round-robin order across tenants and their users.
//!
//! It suits short work, such as a store read. One user may use every permit while nobody else
//! waits, and a newcomer gets one of the next permits that are released. Work whose duration a
//! user controls needs a [`Pool`](crate::Pool) instead.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::fair_queue::{FairQueue, QUANTUM_BYTES};

/// Limits concurrency for tenants `T` and their users `U`. Clones refer to the same semaphore. The
/// caller must bound the number of waiters.
pub struct FairSemaphore<T, U>(Arc<Mutex<State<T, U>>>);

struct State<T, U> {
    free: usize,
    waiting: FairQueue<T, U, Arc<Mutex<Waiter>>>,
    /// The number of entries of `waiting` that are [`Waiter::Cancelled`].
    cancelled: usize,
}

enum Waiter {
    Waiting(Option<Waker>),
    Granted,
    Cancelled,
}

/// A permit of a [`FairSemaphore`], released on drop.
#[must_use = "the permit is released when it is dropped"]
pub struct FairPermit<T: Ord + Clone, U: Ord + Clone> {
    state: Arc<Mutex<State<T, U>>>,
    /// `None` if the permit was granted without waiting.
    waiter: Option<Arc<Mutex<Waiter>>>,
}

impl<T, U> Clone for FairSemaphore<T, U> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Ord + Clone, U: Ord + Clone> FairSemaphore<T, U> {
    /// Creates a semaphore with this number of permits.
    #[must_use]
    pub fn new(permits: usize) -> Self {
        let waiting = FairQueue::new(usize::MAX, usize::MAX);
        Self(Arc::new(Mutex::new(State { free: permits, waiting, cancelled: 0 })))
    }

    /// Waits for a permit. Each user's requests are granted in order. Cancel safe.
    pub async fn acquire(&self, tenant: T, user: U) -> FairPermit<T, U> {
        let permit = FairPermit { state: self.0.clone(), waiter: self.enqueue(tenant, user) };
        poll_fn(|context| permit.poll_granted(context)).await;
        permit
    }

    /// Returns a function that reads the numbers of free permits and of waiters, without keeping
    /// the semaphore alive.
    pub fn probe(&self) -> impl Fn() -> Option<(usize, usize)> + use<T, U> {
        let state = Arc::downgrade(&self.0);
        move || {
            let state = state.upgrade()?;
            let state = state.lock();
            Some((state.free, state.waiting.len().saturating_sub(state.cancelled)))
        }
    }

    fn enqueue(&self, tenant: T, user: U) -> Option<Arc<Mutex<Waiter>>> {
        let mut state = self.0.lock();
        if state.free > 0 {
            state.free -= 1;
            return None;
        }
        let waiter = Arc::new(Mutex::new(Waiter::Waiting(None)));
        // An item of one quantum gives each user one permit per round.
        state.waiting.push((tenant, user), waiter.clone(), QUANTUM_BYTES);
        Some(waiter)
    }
}

impl<T: Ord + Clone, U: Ord + Clone> FairPermit<T, U> {
    fn poll_granted(&self, context: &Context<'_>) -> Poll<()> {
        let Some(waiter) = &self.waiter else { return Poll::Ready(()) };
        let mut waiter = waiter.lock();
        let Waiter::Waiting(waker) = &mut *waiter else { return Poll::Ready(()) };
        *waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl<T: Ord + Clone, U: Ord + Clone> Drop for FairPermit<T, U> {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        let cancel =
            |waiter: &Arc<Mutex<Waiter>>| std::mem::replace(&mut *waiter.lock(), Waiter::Cancelled);
        if let Some(Waiter::Waiting(_)) = self.waiter.as_ref().map(cancel) {
            state.count_cancelled();
            return;
        }
        let next = state.release();
        drop(state);
        if let Some(waker) = next {
            waker.wake();
        }
    }
}

impl<T: Ord + Clone, U: Ord + Clone> State<T, U> {
    /// Passes a permit to the next waiter, and returns that waiter's waker.
    fn release(&mut self) -> Option<Waker> {
        while let Some(next) = self.waiting.pop() {
            let previous = std::mem::replace(&mut *next.lock(), Waiter::Granted);
            if let Waiter::Waiting(waker) = previous {
                return waker;
            }
            self.cancelled -= 1;
        }
        self.free += 1;
        None
    }

    /// Removes cancelled waiters once they are the majority, so that they do not accumulate while
    /// no permit is released.
    fn count_cancelled(&mut self) {
        self.cancelled += 1;
        if self.cancelled > self.waiting.len() / 2 {
            self.waiting.extract_if(|waiter| matches!(*waiter.lock(), Waiter::Cancelled));
            self.cancelled = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;

    use super::*;

    type Key = &'static str;
    type Acquire<'a> = Pin<Box<dyn Future<Output = FairPermit<Key, Key>> + 'a>>;

    fn poll(acquire: &mut Acquire<'_>) -> Option<FairPermit<Key, Key>> {
        match acquire.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => Some(permit),
            Poll::Pending => None,
        }
    }

    fn take(semaphore: &FairSemaphore<Key, Key>) -> Option<FairPermit<Key, Key>> {
        poll(&mut (Box::pin(semaphore.acquire("a", "root")) as Acquire<'_>))
    }

    fn wait<'a>(semaphore: &'a FairSemaphore<Key, Key>, tenant: Key, user: Key) -> Acquire<'a> {
        let mut acquire: Acquire<'a> = Box::pin(semaphore.acquire(tenant, user));
        assert!(poll(&mut acquire).is_none());
        acquire
    }

    #[test]
    fn other_users_and_tenants_do_not_wait_behind_a_flood() {
        let semaphore = FairSemaphore::new(1);
        let first = take(&semaphore).unwrap();
        let users = [("a", "eve"); 100].into_iter().chain([("a", "ann"), ("b", "bob")]);
        let mut waiting: Vec<_> =
            users.map(|(tenant, user)| (user, wait(&semaphore, tenant, user))).collect();
        drop(first);
        let mut order = Vec::new();
        while let Some(index) = waiting.iter_mut().position(|(_, it)| poll(it).is_some()) {
            order.push(waiting.remove(index).0);
        }
        assert_eq!(order.len(), 102);
        assert!(order[..4].contains(&"ann") && order[..4].contains(&"bob"), "{order:?}");
    }

    #[test]
    fn cancelled_waiters_neither_accumulate_nor_lose_a_permit() {
        let semaphore = FairSemaphore::new(1);
        let first = take(&semaphore).unwrap();
        let granted = wait(&semaphore, "a", "ann");
        (0..100).for_each(|_| drop(wait(&semaphore, "a", "ann")));
        assert!(semaphore.0.lock().waiting.len() <= 2);
        drop(first);
        drop(granted);
        let only = take(&semaphore);
        assert!(only.is_some() && take(&semaphore).is_none());
    }
}
