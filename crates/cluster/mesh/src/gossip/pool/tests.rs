use super::*;
use crate::options::Timings;

fn pool(name: &str, seed: u64) -> Pool {
    let node: NodeId = name.parse().unwrap();
    let addr = SocketAddr::from(([127, 0, 0, 1], 1));
    let me = Member { incarnation: 1, ..Member::unknown(node, addr) };
    Pool::new(Scope::Region(RegionId(1)), me, &Timings::default().region, seed)
}

struct Trusting;

impl LocalView for Trusting {
    fn admits(&self, _node: &NodeId) -> bool {
        true
    }
    fn has_healthy_link(&self, _node: &NodeId) -> bool {
        false
    }
    fn latest_incarnation(&self) -> u64 {
        u64::MAX
    }
}

/// Delivers the queued datagrams, and returns their number.
fn deliver(pools: &mut [Pool; 2]) -> usize {
    let mut datagrams = Vec::new();
    for pool in pools.iter_mut() {
        let from = pool.me().node.clone();
        datagrams.extend(pool.outgoing().map(|(to, datagram)| (from.clone(), to, datagram)));
    }
    for (from, to, datagram) in &datagrams {
        let receiver = pools.iter_mut().find(|pool| pool.me().node == *to).unwrap();
        assert!(receiver.receive(from, &datagram[1..], &Trusting).is_ok());
    }
    datagrams.len()
}

/// Delivers datagrams between the pools until neither has anything left to send.
fn exchange(pools: &mut [Pool; 2]) {
    assert!((0..10).any(|_| deliver(pools) == 0), "the pools answer each other without end");
}

fn joined() -> [Pool; 2] {
    let mut pools = [pool("r1/core/1", 1), pool("r1/core/2", 2)];
    let (node, addr) = (pools[1].me().node.clone(), pools[1].me().addr);
    pools[0].announce(&node, addr);
    exchange(&mut pools);
    assert!(pools.iter().all(|pool| pool.members().count() == 1));
    pools
}

fn knows_draining(pool: &Pool) -> bool {
    pool.members().next().is_some_and(|member| member.draining)
}

/// Regression test for simulator seed 1003723: each node kept addressing the other's old identity,
/// so both claimed every shard.
#[tokio::test(start_paused = true)]
async fn two_nodes_that_change_identity_simultaneously_learn_of_both_changes() {
    let mut pools = joined();
    for draining in [true, false, true] {
        pools.iter_mut().for_each(|pool| pool.set_draining(draining));
        for _ in 0..20 {
            tokio::time::advance(Duration::from_millis(100)).await;
            pools.iter_mut().for_each(|pool| pool.fire_timers(Instant::now(), |_| false));
            exchange(&mut pools);
        }
        assert!(pools.iter().all(|pool| knows_draining(pool) == draining), "within two seconds");
    }
}

#[tokio::test(start_paused = true)]
async fn a_suspect_that_becomes_reachable_stays_alive_without_a_refutation() {
    let [mut pool, other] = joined();
    let (silent, grace) = ([(other.me().node.clone(), 1)], Duration::from_millis(500));
    let start = Instant::now();
    let mut members_at = |graces: u32, silent: &[(NodeId, u64)]| {
        pool.suspect_silent(silent, start + grace * graces, |_| grace);
        pool.members().count()
    };
    assert_eq!([members_at(0, &silent), members_at(1, &[])], [1, 1]);
    assert_eq!([members_at(2, &silent), members_at(3, &silent)], [1, 0]);
}

/// Runs the timers of the first pool for `steps` times 100 ms.
async fn run(pools: &mut [Pool; 2], steps: u32, is_lossy: bool, is_presumed_alive: bool) {
    for _ in 0..steps {
        tokio::time::advance(Duration::from_millis(100)).await;
        pools[0].resume_probes();
        pools[0].fire_timers(Instant::now(), |_| is_presumed_alive);
        if is_lossy {
            drop(pools[0].outgoing());
        }
        exchange(pools);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_probes_remove_a_member_only_if_its_link_has_also_failed() {
    let mut pools = joined();
    for (is_presumed_alive, members) in [(true, 1), (false, 0)] {
        run(&mut pools, 30, true, is_presumed_alive).await;
        assert_eq!(pools[0].members().count(), members);
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_refutes_a_suspicion_does_not_have_to_rejoin() {
    let mut pools = joined();
    run(&mut pools, 6, true, false).await;
    run(&mut pools, 30, false, false).await;
    let member = pools[0].foca.iter_members().next().unwrap();
    assert_eq!((member.incarnation(), pools[1].me().change), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn one_exchange_admits_a_node_whose_previous_run_had_a_fast_clock() {
    const HOUR_MS: u64 = 3_600_000;
    for (lead_ms, is_down) in [(60_000, true), (HOUR_MS, false), (23 * HOUR_MS, true)] {
        let mut pools = [pool("r1/core/1", 1), pool("r1/core/2", 2)];
        let (seed, now_ms) = (pools[0].me().clone(), tasks::clock::unix_ms());
        for incarnation in [now_ms + lead_ms, now_ms, now_ms + 1] {
            pools[0].declare_down(|_| is_down);
            let me = Member { incarnation, change: 0, ..pools[1].me().clone() };
            pools[1] = Pool::new(pools[1].scope, me, &Timings::default().region, 2);
            pools[1].announce(&seed.node, seed.addr);
            exchange(&mut pools);
            assert_eq!(pools[0].members().collect::<Vec<_>>(), [pools[1].me()], "{lead_ms}");
            assert_eq!(pools[1].members().collect::<Vec<_>>(), [&seed]);
            assert!(pools[1].me().started_as(incarnation));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn incarnations_that_cannot_be_overtaken_cause_no_growing_exchange() {
    for ahead in [&[0][..], &[0, 1]] {
        let mut pools = joined();
        for &n in ahead {
            let earlier = Member { incarnation: u64::MAX / 2, ..pools[1 - n].me().clone() };
            let pool = &mut pools[n];
            let updates = std::iter::once(foca::Member::alive(earlier));
            pool.foca.apply_many(updates, false, &mut pool.effects).unwrap();
        }
        for round in 0..100 {
            let seed = pools[0].me().clone();
            pools[1].foca.announce(seed, &mut pools[1].effects).unwrap();
            tokio::time::advance(RENEW_INTERVAL).await;
            let datagrams = deliver(&mut pools);
            assert!(datagrams <= 10, "{datagrams} datagrams in round {round}");
        }
    }
}
