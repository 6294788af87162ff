//! Requests that wait for one shard, fair to those who ask: deficit round robin over groups, and in
//! each over its members. An edge and the owner of the shard each have one.
//!
//! In each round a group may have [`QUANTUM_BYTES`] served, and in it a member as much. So whoever
//! asks for much waits behind themselves. The requests of one member stay in their order, so a retry
//! never overtakes what it repeats.

use std::collections::{BTreeMap, VecDeque};

/// What a group, and a member of it, may have served in one round.
const QUANTUM_BYTES: usize = 16 * 1024;

/// Items of members `M` in groups `G`: users in tenants.
pub struct FairQueue<G, M, T> {
    groups: Ring<G, Ring<M, Line<T>>>,
    len: usize,
    len_max: usize,
    bytes_max: usize,
}

impl<G: Ord + Clone, M: Ord + Clone, T> FairQueue<G, M, T> {
    /// For so many items, and so many bytes of them.
    #[must_use]
    pub fn new(len_max: usize, bytes_max: usize) -> Self {
        Self { groups: Ring::default(), len: 0, len_max, bytes_max }
    }

    /// Adds an item of so many bytes, over the bounds if need be: see [`Self::shed`].
    pub fn push(&mut self, (group, member): (G, M), item: T, bytes: usize) {
        // A queue without bytes counts as empty.
        let bytes = bytes.max(1);
        let members = self.groups.at(group);
        members.at(member).push(item, bytes);
        members.bytes += bytes;
        self.groups.bytes += bytes;
        self.len += 1;
    }

    /// Whether it is over its bounds. One item alone may pass the bytes: it would not fit
    /// otherwise.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.len > 1 && (self.len > self.len_max || self.groups.bytes > self.bytes_max)
    }

    /// While the queue is over its bounds: takes out the last item of the member with the most
    /// bytes in the group with the most bytes, if that group may lose one.
    pub fn shed(&mut self, may_lose: impl Fn(&G) -> bool) -> Option<T> {
        if !self.is_over() {
            return None;
        }
        // Whoever has less does not pay for whoever has most.
        let group = self.groups.with_most().filter(may_lose)?;
        let item = self.groups.within(&group, |members| {
            let member = members.with_most()?;
            members.within(&member, Line::pop_last)
        });
        self.len -= usize::from(item.is_some());
        item
    }

    /// The next item in fair order.
    pub fn pop(&mut self) -> Option<T> {
        let item = self.groups.pop();
        self.len -= usize::from(item.is_some());
        item
    }

    /// Takes out the items that are chosen; those of one member in their order.
    pub fn take_out(&mut self, mut is_chosen: impl FnMut(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        for members in self.groups.queues.values_mut() {
            for line in members.0.queues.values_mut() {
                line.0.take_out(&mut is_chosen, &mut taken);
            }
            members.0.drop_empty();
        }
        self.groups.drop_empty();
        self.len -= taken.len();
        taken
    }

    /// How many wait.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether none waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

/// Something that a round robin can go over.
trait Queue {
    type Item;
    /// The bytes of its next item.
    fn head(&mut self) -> Option<usize>;
    fn pop(&mut self) -> Option<Self::Item>;
    /// All its bytes.
    fn bytes(&self) -> usize;
}

/// The items of one user, in order.
struct Line<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<T> Default for Line<T> {
    fn default() -> Self {
        Self { items: VecDeque::new(), bytes: 0 }
    }
}

impl<T> Line<T> {
    fn push(&mut self, item: T, bytes: usize) {
        self.items.push_back((item, bytes));
        self.bytes += bytes;
    }

    fn pop_last(&mut self) -> Option<T> {
        let (item, bytes) = self.items.pop_back()?;
        self.bytes -= bytes;
        Some(item)
    }

    fn take_out(&mut self, is_chosen: &mut impl FnMut(&T) -> bool, taken: &mut Vec<T>) {
        for (item, bytes) in std::mem::take(&mut self.items) {
            if is_chosen(&item) {
                self.bytes -= bytes;
                taken.push(item);
            } else {
                self.items.push_back((item, bytes));
            }
        }
    }
}

impl<T> Queue for Line<T> {
    type Item = T;

    fn head(&mut self) -> Option<usize> {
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

/// Deficit round robin over queues. Each has its queue and the bytes that it may still have sent in
/// this round.
struct Ring<K, Q> {
    queues: BTreeMap<K, (Q, usize)>,
    /// Those that are not empty, in the order of their turns.
    turns: VecDeque<K>,
    bytes: usize,
}

impl<K, Q> Default for Ring<K, Q> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), turns: VecDeque::new(), bytes: 0 }
    }
}

impl<K: Ord + Clone, Q: Queue + Default> Ring<K, Q> {
    /// The queue of a key; made, and last in turn, when there is none. Something must be put in.
    fn at(&mut self, key: K) -> &mut Q {
        if !self.queues.contains_key(&key) {
            self.turns.push_back(key.clone());
        }
        &mut self.queues.entry(key).or_default().0
    }

    /// The key under which most bytes wait.
    fn with_most(&self) -> Option<K> {
        let queues = self.queues.iter();
        queues.max_by_key(|(_, (queue, _))| queue.bytes()).map(|(key, _)| key.clone())
    }

    /// Takes an item out of one queue.
    fn within<T>(&mut self, key: &K, take: impl FnOnce(&mut Q) -> Option<T>) -> Option<T> {
        let (queue, _) = self.queues.get_mut(key)?;
        let before = queue.bytes();
        let item = take(queue);
        let left = queue.bytes();
        self.bytes -= before - left;
        if left == 0 {
            self.queues.remove(key);
            self.turns.retain(|turn| turn != key);
        }
        item
    }

    fn drop_empty(&mut self) {
        self.queues.retain(|_, (queue, _)| queue.bytes() > 0);
        let Self { queues, turns, bytes } = self;
        turns.retain(|key| queues.contains_key(key));
        *bytes = queues.values().map(|(queue, _)| queue.bytes()).sum();
    }
}

impl<K: Ord + Clone, Q: Queue + Default> Queue for Ring<K, Q> {
    type Item = Q::Item;

    fn head(&mut self) -> Option<usize> {
        loop {
            let (queue, allowance) = self.queues.get_mut(self.turns.front()?)?;
            let bytes = queue.head()?;
            if bytes <= *allowance {
                return Some(bytes);
            }
            *allowance += QUANTUM_BYTES;
            self.turns.rotate_left(1);
        }
    }

    fn pop(&mut self) -> Option<Q::Item> {
        let bytes = self.head()?;
        let key = self.turns.front()?.clone();
        let (queue, allowance) = self.queues.get_mut(&key)?;
        *allowance -= bytes;
        let item = queue.pop();
        self.bytes -= bytes;
        if queue.bytes() == 0 {
            self.queues.remove(&key);
            self.turns.pop_front();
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

    /// Tenant, user, and the number of the request.
    type Asked = (u8, u8, usize);

    fn push(queue: &mut FairQueue<u8, u8, Asked>, asked: Asked, bytes: usize) -> Option<Asked> {
        queue.push((asked.0, asked.1), asked, bytes);
        queue.shed(|_| true)
    }

    #[test]
    fn one_who_asks_for_much_waits_behind_themselves() {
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
    fn a_full_queue_takes_from_the_one_who_has_most() {
        let mut queue = FairQueue::new(10, usize::MAX);
        for n in 0..10 {
            assert_eq!(push(&mut queue, (1, 1, n), 1_000), None);
        }
        assert_eq!(push(&mut queue, (1, 1, 10), 1_000), Some((1, 1, 10)), "their own newest");
        assert_eq!(push(&mut queue, (1, 2, 0), 10), Some((1, 1, 9)));
        assert_eq!(push(&mut queue, (2, 1, 0), 10), Some((1, 1, 8)));
        assert_eq!(queue.len(), 10);
    }

    #[test]
    fn a_group_that_may_lose_nothing_stays_over_the_bound() {
        let mut queue = FairQueue::new(2, usize::MAX);
        queue.push((1, 1), 'a', 100);
        queue.push((1, 1), 'b', 100);
        queue.push((2, 1), 'c', 1);
        assert_eq!(queue.shed(|group| *group == 2), None, "who has less does not pay for it");
        assert!(queue.is_over());
        assert_eq!(queue.pop(), Some('a'));
        assert!(!queue.is_over());
    }

    proptest! {
        /// Whatever is pushed and taken, every item comes out once, those of a user in order, and
        /// the counts are right.
        #[test]
        fn nothing_is_lost_and_a_users_order_stays(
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
            out.extend(queue.take_out(|(tenant, ..)| *tenant == 1));
            let (len, mut rest) = (queue.len(), 0);
            while let Some(item) = queue.pop() {
                out.push(item);
                rest += 1;
            }
            prop_assert_eq!((len, queue.len(), queue.groups.bytes()), (rest, 0, 0));
            prop_assert!(queue.groups.queues.is_empty() && queue.groups.turns.is_empty());
            for tenant in 0..3 {
                for user in 0..4 {
                    let of = |item: &&Asked| (item.0, item.1) == (tenant, user);
                    let order: Vec<usize> = out.iter().filter(of).map(|item| item.2).collect();
                    prop_assert!(order.is_sorted(), "{:?}", order);
                }
            }
            let mut all: Vec<usize> = out.iter().chain(&refused).map(|item| item.2).collect();
            all.sort_unstable();
            prop_assert_eq!(all, (0..steps.len()).collect::<Vec<_>>());
        }
    }
}
