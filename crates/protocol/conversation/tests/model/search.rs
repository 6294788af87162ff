//! Breadth-first search of a model's states, so that the first violation found has a shortest
//! trace. Visited states are stored as 128-bit fingerprints, with their parents for reconstructing
//! the trace.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt::Debug;
use std::hash::{BuildHasherDefault, Hash, Hasher};

use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

/// A state machine to check.
pub(crate) trait Model {
    type State: Clone + Hash;
    type Action: Copy + Debug;

    fn start(&self) -> Self::State;
    /// Adds every possible step from `state` to `found`. A step may result in a violation.
    fn steps(&self, state: &Self::State, found: &mut Vec<Step<Self::State, Self::Action>>);
    /// Returns whether `state` is a goal. A search that never reaches a goal has not checked
    /// anything useful.
    fn is_goal(&self, state: &Self::State) -> bool;
}

pub(crate) struct Step<S, A> {
    pub(crate) action: A,
    pub(crate) to: Result<S, String>,
}

#[derive(Debug)]
pub(crate) struct Violation<A> {
    pub(crate) message: String,
    /// The actions from the initial state to the violation.
    pub(crate) trace: Vec<A>,
}

#[derive(Debug)]
pub(crate) struct Outcome<A> {
    pub(crate) states: usize,
    pub(crate) steps: u64,
    pub(crate) depth: usize,
    /// Number of states that satisfy [`Model::is_goal`].
    pub(crate) goals: usize,
    pub(crate) violation: Option<Violation<A>>,
}

/// Explores all reachable states and stops at the first violation. Panics after `states_max`
/// states, which indicates that the bounds are too large.
pub(crate) fn search<M: Model>(model: &M, states_max: usize) -> Outcome<M::Action> {
    let mut seen: HashSet<u128, BuildHasherDefault<IdentityHasher>> = HashSet::default();
    let mut parents: Vec<(u32, Option<M::Action>)> = vec![(0, None)];
    let mut scratch = Vec::with_capacity(1024);
    let mut found = Vec::new();
    let (mut steps, mut depth, mut goals) = (0, 0, 0);
    let start = model.start();
    seen.insert(fingerprint(&start, &mut scratch));
    let mut level = vec![(start, 0u32)];
    while !level.is_empty() {
        let mut next = Vec::new();
        for (state, index) in level {
            goals += usize::from(model.is_goal(&state));
            model.steps(&state, &mut found);
            for step in found.drain(..) {
                steps += 1;
                match step.to {
                    Err(message) => {
                        let mut trace = trace(&parents, index);
                        trace.push(step.action);
                        let violation = Some(Violation { message, trace });
                        return Outcome { states: seen.len(), steps, depth, goals, violation };
                    }
                    Ok(to) => {
                        if seen.insert(fingerprint(&to, &mut scratch)) {
                            parents.push((index, Some(step.action)));
                            next.push((to, parents.len() as u32 - 1));
                        }
                    }
                }
            }
            assert!(seen.len() <= states_max, "more than {states_max} states at depth {depth}");
        }
        level = next;
        depth += 1;
    }
    Outcome { states: seen.len(), steps, depth, goals, violation: None }
}

/// Checks that a state satisfying `is_done` is reachable from every reachable state. Returns the
/// number of states, or a shortest trace to a state that cannot finish. Any other violation
/// encountered is also returned as an error.
pub(crate) fn can_always_finish<M: Model>(
    model: &M,
    is_done: impl Fn(&M::State) -> bool,
    states_max: usize,
) -> Result<usize, Violation<M::Action>> {
    let mut seen: HashMap<u128, u32, BuildHasherDefault<IdentityHasher>> = HashMap::default();
    let mut parents: Vec<(u32, Option<M::Action>)> = vec![(0, None)];
    let mut predecessors: Vec<Vec<u32>> = vec![Vec::new()];
    let (mut scratch, mut found, mut done) = (Vec::with_capacity(1024), Vec::new(), Vec::new());
    let start = model.start();
    seen.insert(fingerprint(&start, &mut scratch), 0);
    let mut queue = VecDeque::from([(start, 0u32)]);
    while let Some((state, index)) = queue.pop_front() {
        if is_done(&state) {
            done.push(index);
        }
        model.steps(&state, &mut found);
        for step in found.drain(..) {
            let to = step.to.map_err(|message| {
                let trace = trace(&parents, index).into_iter().chain([step.action]).collect();
                Violation { message, trace }
            })?;
            let next = parents.len() as u32;
            let target = *seen.entry(fingerprint(&to, &mut scratch)).or_insert(next);
            if target == next {
                parents.push((index, Some(step.action)));
                predecessors.push(Vec::new());
                queue.push_back((to, next));
            }
            predecessors[target as usize].push(index);
        }
        assert!(parents.len() <= states_max, "more than {states_max} states");
    }
    let mut can_finish = vec![false; parents.len()];
    while let Some(index) = done.pop() {
        if !std::mem::replace(&mut can_finish[index as usize], true) {
            done.extend(&predecessors[index as usize]);
        }
    }
    match can_finish.iter().position(|can_finish| !can_finish) {
        None => Ok(parents.len()),
        Some(stuck) => Err(Violation {
            message: "no finished state is reachable from here".into(),
            trace: trace(&parents, stuck as u32),
        }),
    }
}

/// Takes random walks from the initial state until no step is possible, for bounds too large to
/// search exhaustively. Returns the number of steps taken, the number of walks that reached a goal,
/// and the first violation. The same seed produces the same walks.
pub(crate) fn walk<M: Model>(
    model: &M,
    seed: u64,
    walks: usize,
) -> (u64, usize, Option<Violation<M::Action>>) {
    let mut found = Vec::new();
    let (mut steps, mut goals) = (0u64, 0);
    for n in 0..walks as u64 {
        let mut state = model.start();
        let mut trace = Vec::new();
        let mut reached = false;
        // Delayed and repeated writes can cycle forever.
        while trace.len() < WALK_STEPS_MAX {
            model.steps(&state, &mut found);
            if found.is_empty() {
                break;
            }
            let random = xxh3_64_with_seed(&steps.to_le_bytes(), seed ^ n.rotate_left(32));
            let step = found.swap_remove(random as usize % found.len());
            found.clear();
            steps += 1;
            trace.push(step.action);
            match step.to {
                Ok(to) => state = to,
                Err(message) => return (steps, goals, Some(Violation { message, trace })),
            }
            reached |= model.is_goal(&state);
        }
        goals += usize::from(reached);
    }
    (steps, goals, None)
}

const WALK_STEPS_MAX: usize = 200;

fn trace<A: Copy>(parents: &[(u32, Option<A>)], mut index: u32) -> Vec<A> {
    let mut trace = Vec::new();
    while let (parent, Some(action)) = parents[index as usize] {
        trace.push(action);
        index = parent;
    }
    trace.reverse();
    trace
}

fn fingerprint<S: Hash>(state: &S, scratch: &mut Vec<u8>) -> u128 {
    scratch.clear();
    let mut bytes = AsBytes(scratch);
    state.hash(&mut bytes);
    xxh3_128(scratch)
}

/// A `Hasher` that collects its input, so that it can be hashed to 128 bits in one call.
struct AsBytes<'a>(&'a mut Vec<u8>);

impl Hasher for AsBytes<'_> {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
    fn finish(&self) -> u64 {
        unreachable!("only the collected bytes are used")
    }
}

/// Uses a fingerprint directly as the hash.
#[derive(Default)]
pub(crate) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("only fingerprints are hashed")
    }
    fn write_u128(&mut self, fingerprint: u128) {
        self.0 = fingerprint as u64;
    }
    fn finish(&self) -> u64 {
        self.0
    }
}
