use std::pin::pin;
use std::task::{Context, Poll, Waker};

use proptest::prelude::*;

use super::*;

type Permit = PoolPermit<u8, u8>;

/// Acquires single units until the pool rejects the user.
fn fill(pool: &Pool<u8, u8>, tenant: u8, user: u8) -> Vec<Permit> {
    std::iter::from_fn(|| pool.try_acquire(tenant, user, 1).ok()).collect()
}

fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn the_error_names_the_bound() {
    let pool = Pool::<u8, u8>::evicting(Capacity::new(3).per_tenant(2).per_user(1));
    let _first = [pool.try_acquire(0, 0, 1).unwrap(), pool.try_acquire(0, 1, 1).unwrap()];
    assert_eq!(pool.try_acquire(0, 0, 1).unwrap_err(), Exhausted::User);
    assert_eq!(pool.try_acquire(0, 2, 1).unwrap_err(), Exhausted::Tenant);
    let _second = pool.try_acquire(1, 0, 1).unwrap();
    assert_eq!(pool.try_acquire_within(1, 0, 1, 2).unwrap_err(), Exhausted::Total);
}

#[test]
fn a_full_pool_converges_to_equal_shares_of_tenants_and_then_of_users() {
    let pool = Pool::evicting(Capacity::new(12));
    let first = fill(&pool, 0, 0);
    assert_eq!(first.len(), 12);
    let mut evicted = pin!(first[0].evicted());
    assert!(poll(evicted.as_mut()).is_pending());
    let _others = [fill(&pool, 1, 0), fill(&pool, 1, 1)];
    assert_eq!([(0, 0), (1, 0), (1, 1)].map(|(t, u)| pool.held_by(&t, &u)), [6, 3, 3]);
    assert!(poll(evicted).is_ready());
    assert!(first[5].is_evicted() && !first[6].is_evicted(), "the oldest permits go first");
}

#[test]
fn an_eviction_callback_may_use_the_pool_and_a_check_evicts_nobody() {
    let pool = Pool::evicting(Capacity::new(2));
    let held = fill(&pool, 0, 0);
    let seen = Arc::new(Mutex::new(Vec::new()));
    let record = || {
        let (pool, seen) = (pool.clone(), seen.clone());
        move || seen.lock().push(pool.held_by(&0, &0))
    };
    held[0].on_evicted(record());
    assert_eq!(pool.check_one(&0, &0, 9), Err(Exhausted::Total));
    assert!(pool.check_one(&0, &1, 9).is_ok() && seen.lock().is_empty());
    let _other = pool.try_acquire(0, 1, 1).unwrap();
    held[0].on_evicted(record());
    assert_eq!(*seen.lock(), [1, 1]);
}

#[test]
fn a_reserving_pool_keeps_room_for_other_users_and_tenants() {
    let pool = Pool::reserving(Capacity::new(900));
    let greedy: Vec<_> = (0..2).map(|user| fill(&pool, 0, user)).collect();
    assert!(pool.try_acquire(0, 9, 1).is_ok());
    let _rest: Vec<_> = (2..100).map(|user| fill(&pool, 0, user)).collect();
    assert_eq!(pool.usage().held, 800);
    assert!(pool.try_acquire(1, 0, 1).is_ok());
    assert!(!greedy.iter().flatten().any(Permit::is_evicted));
}

#[test]
fn a_waiter_proceeds_after_a_release_and_an_impossible_request_fails() {
    let pool = Pool::<u8, u8>::reserving(Capacity::new(1));
    let held = pool.try_acquire(0, 0, 1).unwrap();
    let mut waiting = pin!(pool.acquire(1, 0, 1));
    assert!(poll(waiting.as_mut()).is_pending());
    assert!(matches!(poll(pin!(pool.acquire(1, 0, 2))), Poll::Ready(Err(_))));
    drop(held);
    assert!(matches!(poll(waiting), Poll::Ready(Ok(_))));
}

proptest! {
    #[test]
    fn bounds_hold_and_only_larger_holders_are_evicted(
        evicts in any::<bool>(),
        (total, per_tenant, per_user) in (1..40_usize, 1..40_usize, 1..40_usize),
        steps in prop::collection::vec((0..5_u8, 0..3_u8, 0..3_u8, 0..8_usize, 0..64_usize), 0..200),
    ) {
        let capacity = Capacity { total, per_tenant, per_user };
        let pool = if evicts { Pool::evicting(capacity) } else { Pool::reserving(capacity) };
        let mut live: Vec<(u8, u8, Permit)> = Vec::new();
        let sum = |live: &[(u8, u8, Permit)], tenant: u8, user: Option<u8>| -> usize {
            let own = live.iter().filter(|p| p.0 == tenant && user.is_none_or(|user| p.1 == user));
            own.map(|p| p.2.units()).sum()
        };
        for (action, tenant, user, units, index) in steps {
            let before = pool.usage();
            if action == 0 && !live.is_empty() {
                drop(live.remove(index % live.len()));
            } else if action == 1 && !live.is_empty() {
                let permit = &live[index % live.len()].2;
                let expected = if permit.try_resize(units).is_ok() { units } else { permit.units() };
                prop_assert!(permit.units() == expected && !permit.is_evicted());
            } else if let Ok(permit) = pool.try_acquire(tenant, user, units) {
                for victim in live.iter().filter(|p| p.2.is_evicted()) {
                    let of_user = (victim.0 == tenant).then_some(victim.1);
                    let own = sum(&live, tenant, of_user.map(|_| user));
                    let evicted_own = live.iter().any(|p| p.0 == tenant && p.2.is_evicted());
                    // Evictions within the requester's tenant lower what it is compared by.
                    let is_comparable = of_user.is_some() || !evicted_own;
                    prop_assert!(!is_comparable || sum(&live, victim.0, of_user) > own + units);
                }
                live.push((tenant, user, permit));
            } else {
                let expected = super::Usage { rejections: before.rejections + 1, ..before };
                prop_assert_eq!(pool.usage(), expected);
            }
            live.retain(|p| !p.2.is_evicted());
            let usage = pool.usage();
            prop_assert!(evicts || usage.evictions == 0);
            prop_assert_eq!(usage.held, live.iter().map(|p| p.2.units()).sum::<usize>());
            prop_assert!(usage.held <= total && usage.largest_tenant <= per_tenant);
            for (tenant, user, _) in &live {
                let held = sum(&live, *tenant, Some(*user));
                prop_assert!(held <= per_user && held == pool.held_by(tenant, user));
            }
        }
        drop(live);
        prop_assert!(pool.0.ledger.lock().is_empty());
    }
}
