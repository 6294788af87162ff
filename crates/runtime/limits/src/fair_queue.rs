//! A fair queue for the requests to one shard: two-level deficit round robin over groups and,
//! within each group, over its members. Edges and the shard owner each have one.
//!
//! In each round a group is served up to `QUANTUM_BYTES`, and so is each member within a group. A
//! member that sends many requests therefore delays only its own. Each member's requests stay in
//! order, so a retry never overtakes the original request.

use std::collections::{BTreeMap, VecDeque};

/// Bytes that a group, or a member within a group, may be served per round.
pub(crate) const QUANTUM_BYTES: usize = 16 * 1024;

/// A fair queue of items from members `M` of groups `G`, such as the users of tenants.
pub struct FairQueue<G, M, T> {
    groups: Ring<G, Ring<M, Fifo<T>>>,
    len: usize,
    len_max: usize,
    bytes_max: usize,
}

impl<G: Ord + Clone, M: Ord + Clone, T> FairQueue<G, M, T> {
    /// Creates a queue limited to `len_max` items and `bytes_max` bytes.
    #[must_use]
    pub fn new(len_max: usize, bytes_max: usize) -> Self {
        Self { groups: Ring::default(), len: 0, len_max, bytes_max }
    }

    /// Adds an item of size `bytes`, even if that exceeds the limits. See [`Self::shed`].
    pub fn push(&mut self, (group, member): (G, M), item: T, bytes: usize) {
        // A queue with zero bytes is treated as empty.
        let bytes = bytes.max(1);
        let members = self.groups.queue_for(group);
        members.queue_for(member).push(item, bytes);
        members.bytes += bytes;
        self.groups.bytes += bytes;
        self.len += 1;
    }

    /// Returns whether the queue exceeds its limits. A single item may exceed the byte limit, since
    /// it could never be queued otherwise.
    #[must_use]
    pub fn is_over_limit(&self) -> bool {
        self.len > 1 && (self.len > self.len_max || self.groups.bytes > self.bytes_max)
    }

    /// If the queue exceeds its limits, removes the newest item of the member with the most bytes
    /// in the group with the most bytes, provided that `may_shed` allows it for that group.
    pub fn shed(&mut self, may_shed: impl Fn(&G) -> bool) -> Option<T> {
        if !self.is_over_limit() {
            return None;
        }
        // Never shed from a smaller group in place of the largest one.
        let group = self.groups.largest().filter(may_shed)?;
        let item = self.groups.remove_from(&group, |members| {
            let member = members.largest()?;
            members.remove_from(&member, Fifo::pop_last)
        });
        self.len -= usize::from(item.is_some());
        item
    }

    /// Removes and returns the next item in fair order.
    pub fn pop(&mut self) -> Option<T> {
        let item = self.groups.pop();
        self.len -= usize::from(item.is_some());
        item
    }

    /// Removes and returns the items that match `predicate`, preserving each member's order.
    pub fn extract_if(&mut self, mut predicate: impl FnMut(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        for members in self.groups.queues.values_mut() {
            for fifo in members.0.queues.values_mut() {
                fifo.0.extract_if(&mut predicate, &mut taken);
            }
            members.0.drop_empty();
        }
        self.groups.drop_empty();
        self.len -= taken.len();
        taken
    }

    /// Returns the number of queued items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

/// A queue that can take part in a round robin.
trait Queue {
    type Item;
    /// Returns the size of the next item in bytes.
    fn head_bytes(&mut self) -> Option<usize>;
    fn pop(&mut self) -> Option<Self::Item>;
    /// Returns the total size of the queued items in bytes.
    fn bytes(&self) -> usize;
}

/// The items of one user, in order.
struct Fifo<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<T> Default for Fifo<T> {
    fn default() -> Self {
        Self { items: VecDeque::new(), bytes: 0 }
    }
}

impl<T> Fifo<T> {
    fn push(&mut self, item: T, bytes: usize) {
        self.items.push_back((item, bytes));
        self.bytes += bytes;
    }

    fn pop_last(&mut self) -> Option<T> {
        let (item, bytes) = self.items.pop_back()?;
        self.bytes -= bytes;
        Some(item)
    }

    fn extract_if(&mut self, predicate: &mut impl FnMut(&T) -> bool, taken: &mut Vec<T>) {
        for (item, bytes) in std::mem::take(&mut self.items) {
            if predicate(&item) {
                self.bytes -= bytes;
                taken.push(item);
            } else {
                self.items.push_back((item, bytes));
            }
        }
    }
}

impl<T> Queue for Fifo<T> {
    type Item = T;

    fn head_bytes(&mut self) -> Option<usize> {
        self.items.front().map(|(_, bytes)| *bytes)
    }

    fn pop(&mut self) -> Option<T> {
        let (item, bytes) = self.items.pop_front()?;
        self.bytes -= bytes;
        Some(item)
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Deficit round robin over queues. Each entry holds a queue and its remaining byte allowance for
/// this round.
struct Ring<K, Q> {
    queues: BTreeMap<K, (Q, usize)>,
    /// Keys of the non-empty queues, in service order.
    active: VecDeque<K>,
    bytes: usize,
}

impl<K, Q> Default for Ring<K, Q> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), active: VecDeque::new(), bytes: 0 }
    }
}

impl<K: Ord + Clone, Q: Queue + Default> Ring<K, Q> {
    /// Returns the queue for `key`, creating it at the end of the round if needed. The caller must
    /// push an item into it.
    fn queue_for(&mut self, key: K) -> &mut Q {
        if !self.queues.contains_key(&key) {
            self.active.push_back(key.clone());
        }
        &mut self.queues.entry(key).or_default().0
    }

    /// Returns the key of the queue with the most bytes.
    fn largest(&self) -> Option<K> {
        let queues = self.queues.iter();
        queues.max_by_key(|(_, (queue, _))| queue.bytes()).map(|(key, _)| key.clone())
    }

    /// Removes an item from the queue for `key` using `take`, and updates the totals.
    fn remove_from<T>(&mut self, key: &K, take: impl FnOnce(&mut Q) -> Option<T>) -> Option<T> {
        let (queue, _) = self.queues.get_mut(key)?;
        let before = queue.bytes();
        let item = take(queue);
        let left = queue.bytes();
        self.bytes -= before - left;
        if left == 0 {
            self.queues.remove(key);
            self.active.retain(|other| other != key);
        }
        item
    }

    fn drop_empty(&mut self) {
        self.queues.retain(|_, (queue, _)| queue.bytes() > 0);
        let Self { queues, active, bytes } = self;
        active.retain(|key| queues.contains_key(key));
        *bytes = queues.values().map(|(queue, _)| queue.bytes()).sum();
    }
}

impl<K: Ord + Clone, Q: Queue + Default> Queue for Ring<K, Q> {
    type Item = Q::Item;

    fn head_bytes(&mut self) -> Option<usize> {
        loop {
            let (queue, allowance) = self.queues.get_mut(self.active.front()?)?;
            let bytes = queue.head_bytes()?;
            if bytes <= *allowance {
                return Some(bytes);
            }
            *allowance += QUANTUM_BYTES;
            self.active.rotate_left(1);
        }
    }

    fn pop(&mut self) -> Option<Q::Item> {
        let bytes = self.head_bytes()?;
        let key = self.active.front()?.clone();
        let (queue, allowance) = self.queues.get_mut(&key)?;
        *allowance -= bytes;
        let item = queue.pop();
        self.bytes -= bytes;
        if queue.bytes() == 0 {
            self.queues.remove(&key);
            self.active.pop_front();
        }
        item
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Tenant, user and request number.
    type Request = (u8, u8, usize);

    fn push(
        queue: &mut FairQueue<u8, u8, Request>,
        request: Request,
        bytes: usize,
    ) -> Option<Request> {
        queue.push((request.0, request.1), request, bytes);
        queue.shed(|_| true)
    }

    #[test]
    fn a_heavy_user_delays_only_their_own_requests() {
        let mut queue = FairQueue::new(1_000, usize::MAX);
        for n in 0..500 {
            assert_eq!(push(&mut queue, (1, 1, n), 16 * 1024), None);
        }
        for user in 2..10 {
            assert_eq!(push(&mut queue, (1, user, 0), 100), None);
        }
        assert_eq!(push(&mut queue, (2, 100, 0), 100), None);
        let first: Vec<u8> = (0..20).filter_map(|_| queue.pop()).map(|(_, user, _)| user).collect();
        for user in (2..10).chain([100]) {
            assert!(first.contains(&user), "{user} is not among the first: {first:?}");
        }
    }

    #[test]
    fn a_full_queue_sheds_from_the_heaviest_user() {
        let mut queue = FairQueue::new(10, usize::MAX);
        for n in 0..10 {
            assert_eq!(push(&mut queue, (1, 1, n), 1_000), None);
        }
        assert_eq!(
            push(&mut queue, (1, 1, 10), 1_000),
            Some((1, 1, 10)),
            "the user's own newest item is shed"
        );
        assert_eq!(push(&mut queue, (1, 2, 0), 10), Some((1, 1, 9)));
        assert_eq!(push(&mut queue, (2, 1, 0), 10), Some((1, 1, 8)));
        assert_eq!(queue.len(), 10);
    }

    #[test]
    fn the_queue_stays_over_its_limit_if_the_largest_group_is_protected() {
        let mut queue = FairQueue::new(2, usize::MAX);
        queue.push((1, 1), 'a', 100);
        queue.push((1, 1), 'b', 100);
        queue.push((2, 1), 'c', 1);
        assert_eq!(queue.shed(|group| *group == 2), None, "the smaller group is not shed instead");
        assert!(queue.is_over_limit());
        assert_eq!(queue.pop(), Some('a'));
        assert!(!queue.is_over_limit());
    }

    proptest! {
        /// For any sequence of pushes and pops, every item comes out once, each user's items stay
        /// in order, and the totals are correct.
        #[test]
        fn no_item_is_lost_and_each_users_order_is_preserved(
            steps in prop::collection::vec((0..3u8, 0..4u8, 1..40_000usize, any::<bool>()), 1..300),
        ) {
            let mut queue = FairQueue::new(50, 400_000);
            let (mut out, mut refused) = (Vec::new(), Vec::new());
            for (n, (tenant, user, bytes, pops)) in steps.iter().enumerate() {
                refused.extend(push(&mut queue, (*tenant, *user, n), *bytes));
                if *pops {
                    out.extend(queue.pop());
                }
                prop_assert!(queue.len() <= 50);
            }
            out.extend(queue.extract_if(|(tenant, ..)| *tenant == 1));
            let (len, mut rest) = (queue.len(), 0);
            while let Some(item) = queue.pop() {
                out.push(item);
                rest += 1;
            }
            prop_assert_eq!((len, queue.len(), queue.groups.bytes()), (rest, 0, 0));
            prop_assert!(queue.groups.queues.is_empty() && queue.groups.active.is_empty());
            for tenant in 0..3 {
                for user in 0..4 {
                    let is_from_user = |item: &&Request| (item.0, item.1) == (tenant, user);
                    let order: Vec<usize> = out.iter().filter(is_from_user).map(|item| item.2).collect();
                    prop_assert!(order.is_sorted(), "{:?}", order);
                }
            }
            let mut all: Vec<usize> = out.iter().chain(&refused).map(|item| item.2).collect();
            all.sort_unstable();
            prop_assert_eq!(all, (0..steps.len()).collect::<Vec<_>>());
        }
    }
}
