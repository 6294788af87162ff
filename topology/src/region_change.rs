//! The steps that add a region to a running mesh or remove one. `hearth region` and the simulator
//! execute the same lists.
//!
//! The database changes by one replica at a time, like the single-server membership changes of Raft
//! (Ongaro, "Consensus: Bridging Theory and Practice", section 4.1). Decision 0034 has the argument.

use crate::RegionState;

/// Whether a region is added or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Add,
    Remove,
}

/// One step. It can be repeated, and must be complete before the next one starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sets the number of replicas in the region's datacenter, and waits until no request uses the
    /// previous number.
    SetReplicas(usize),
    /// Copies every row to every replica, while the region has this many.
    Repair(usize),
    /// Restarts all nodes, one at a time, with this state of the region in their world.
    RollOut(RegionState),
    /// Starts the region's nodes.
    StartNodes,
    /// Waits until the region could take over the single-region shards of the others.
    CatchUp,
    /// Hands the region's single-region shards over to its successor.
    FailOver,
    /// Gives every file and legal hold enough copies in the regions that remain.
    CopyFiles,
    /// Stops the region's nodes.
    StopNodes,
}

impl Direction {
    /// Returns the steps for `copies` replicas per datacenter. The database stores an index into
    /// this list while a change is in progress.
    #[must_use]
    pub fn steps(self, copies: usize) -> Vec<Step> {
        let resize = |replicas| [Step::SetReplicas(replicas), Step::Repair(replicas)];
        match self {
            Self::Add => {
                let join = [
                    Step::RollOut(RegionState::Joining),
                    Step::StartNodes,
                    Step::CatchUp,
                    Step::CopyFiles,
                    Step::RollOut(RegionState::Active),
                ];
                (1..=copies).flat_map(resize).chain(join).collect()
            }
            Self::Remove => {
                let leave = [
                    Step::RollOut(RegionState::Leaving),
                    Step::FailOver,
                    Step::CopyFiles,
                    Step::StopNodes,
                    Step::RollOut(RegionState::Retired),
                    // Rows of single-region shards were written to a quorum of this region only.
                    Step::Repair(copies),
                ];
                leave.into_iter().chain((0..copies).rev().flat_map(resize)).collect()
            }
        }
    }

    /// Returns the step of the opposite direction that undoes a change which is waiting at `step`,
    /// or `None` if the change must be finished.
    #[must_use]
    pub fn undo(self, step: Step) -> Option<Step> {
        match self {
            Self::Add => {
                let Step::Repair(replicas) = step else { return None };
                replicas.checked_sub(1).map(Step::SetReplicas)
            }
            Self::Remove => step.allows_nodes().then_some(Step::StartNodes),
        }
    }
}

impl Step {
    /// Returns whether the region's nodes may run and read its datacenter during this step.
    #[must_use]
    pub fn allows_nodes(self) -> bool {
        match self {
            Self::SetReplicas(_) | Self::Repair(_) => false,
            Self::RollOut(state) => matches!(state, RegionState::Active | RegionState::Leaving),
            Self::StartNodes
            | Self::CatchUp
            | Self::FailOver
            | Self::CopyFiles
            | Self::StopNodes => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Direction::{Add, Remove};
    use super::*;

    /// Returns every majority of the first `replicas` replicas, as bit sets.
    fn quorums(replicas: usize) -> Vec<u32> {
        (0..1u32 << replicas).filter(|set| set.count_ones() as usize == replicas / 2 + 1).collect()
    }

    /// Returns whether every quorum read finds every acknowledged write, whichever replicas
    /// respond. Other regions have `fixed` replicas, and the changing one starts with `initial`.
    fn is_safe(fixed: usize, initial: usize, steps: &[Step]) -> bool {
        let mut replicas = fixed + initial;
        // The sets of replicas that an acknowledged write may be limited to.
        let mut writes = quorums(replicas);
        for step in steps {
            if let Step::SetReplicas(count) = *step {
                // Coordinators learn of the change at different times.
                let reads = [quorums(replicas), quorums(fixed + count)].concat();
                writes.extend(&reads);
                if reads.iter().any(|read| writes.iter().any(|write| read & write == 0)) {
                    return false;
                }
                replicas = fixed + count;
            } else if let Step::Repair(_) = step {
                writes = quorums(replicas);
            }
        }
        // The next change assumes that every write is on a majority.
        writes.iter().all(|it| (it & ((1 << replicas) - 1)).count_ones() as usize > replicas / 2)
    }

    #[test]
    fn quorums_intersect_at_every_step_and_when_an_addition_is_undone() {
        for (regions, copies) in (1..=3).flat_map(|n| (1..=3).map(move |copies| (n, copies))) {
            let (fixed, add, remove) = (regions * copies, Add.steps(copies), Remove.steps(copies));
            assert!(is_safe(fixed, 0, &add) && is_safe(fixed, copies, &remove));
            for (done, step) in add.iter().enumerate() {
                let Some(undo) = Add.undo(*step) else { continue };
                let from = remove.iter().position(|it| *it == undo).unwrap();
                assert!(is_safe(fixed, 0, &[&add[..done], &remove[from..]].concat()));
            }
        }
    }

    #[test]
    fn changing_a_whole_datacenter_at_once_loses_writes() {
        assert!(!is_safe(9, 0, &[Step::SetReplicas(3), Step::Repair(3)]));
        assert!(!is_safe(9, 3, &[Step::Repair(3), Step::SetReplicas(0), Step::Repair(0)]));
    }

    #[test]
    fn one_region_can_grow_to_three_only_with_a_repair_after_each() {
        let [second, third] = [1, 2].map(Step::SetReplicas);
        assert!(is_safe(1, 0, &[second, Step::Repair(1), third, Step::Repair(2)]));
        assert!(!is_safe(1, 0, &[second, third, Step::Repair(2)]));
        assert!(!is_safe(1, 0, &[third, Step::Repair(2)]));
    }

    #[test]
    fn the_repair_after_each_change_is_necessary() {
        for (direction, initial, repairs) in [(Add, 0, 1..=3), (Remove, 3, 0..=2)] {
            for skipped in repairs {
                let mut steps = direction.steps(3);
                steps.retain(|step| *step != Step::Repair(skipped));
                assert!(!is_safe(6, initial, &steps) || !is_safe(9, initial, &steps), "{steps:?}");
            }
        }
    }
}
