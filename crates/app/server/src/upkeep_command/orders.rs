//! Each server has one mark for its latest order, which only the leader writes, and one for its
//! latest result. Marks only rise, so both contain the number of the order.

use compliance::upkeep::Marks;
use store::StoreError;
use wire::{Epoch, Position, Slot};

/// A step on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    Repair,
    /// Checks that the server has nothing that could bring purged data back to the others.
    Prepare,
    Compact,
    /// Checks that Cassandra has deleted its commit log, or restarts ScyllaDB.
    Finish,
}

const TASKS: [Task; 4] = [Task::Repair, Task::Prepare, Task::Compact, Task::Finish];

/// The number of an order, with its task in the lowest digit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Order(u64);

impl Order {
    pub(super) fn task(self) -> Task {
        TASKS[self.0 as usize % TASKS.len()]
    }
}

/// The state of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Open,
    Succeeded,
    Failed,
    /// Another leader has given a later order.
    Replaced,
}

/// The marks of one server in one zone.
pub(super) struct Mailbox<'a> {
    marks: Marks<'a>,
    order: String,
    result: String,
}

impl<'a> Mailbox<'a> {
    pub(super) fn new(marks: Marks<'a>, host_id: &str) -> Self {
        let [order, result] = ["order", "result"].map(|kind| format!("upkeep-{kind}-{host_id}"));
        Self { marks, order, result }
    }

    pub(super) async fn send(&self, task: Task) -> Result<Order, StoreError> {
        let (last, count) = (self.marks.read(&self.order).await?.slot.0, TASKS.len() as u64);
        let order = (last / count + 1) * count + task as u64;
        self.marks.write(&self.order, at(order)).await?;
        Ok(Order(order))
    }

    /// Returns the latest order, unless it has a result.
    pub(super) async fn open_order(&self) -> Result<Option<Order>, StoreError> {
        let order = self.marks.read(&self.order).await?.slot.0;
        let answered = self.marks.read(&self.result).await?.slot.0 / 2;
        Ok((answered < order).then_some(Order(order)))
    }

    pub(super) async fn answer(&self, order: Order, is_done: bool) -> Result<(), StoreError> {
        self.marks.write(&self.result, at(order.0 * 2 + u64::from(is_done))).await
    }

    pub(super) async fn outcome(&self, order: Order) -> Result<Outcome, StoreError> {
        let result = self.marks.read(&self.result).await?.slot.0;
        Ok(if self.marks.read(&self.order).await?.slot.0 != order.0 {
            Outcome::Replaced
        } else if result / 2 != order.0 {
            Outcome::Open
        } else if result % 2 == 1 {
            Outcome::Succeeded
        } else {
            Outcome::Failed
        })
    }
}

fn at(slot: u64) -> Position {
    Position { epoch: Epoch(0), slot: Slot(slot) }
}

#[cfg(test)]
mod tests {
    use store::conformance::{REGIONS, zones};
    use store::simulated::{FaultProfile, Simulated, SimulatedOptions};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_result_of_an_earlier_order_never_counts_for_a_later_one() {
        let (regions, fault_profile) = (REGIONS.to_vec(), FaultProfile::calm());
        let options =
            SimulatedOptions { seed: 1, regions, zones: zones(), fault_profile, sync_all: false };
        let store = Simulated::new(options).store(REGIONS[0]);
        let world = topology::World::parse(topology::world::SHIPPED[0].1).unwrap();
        let mailbox = Mailbox::new(Marks { store: &*store, zone: &world.zones[0] }, "a");
        assert_eq!(mailbox.open_order().await.unwrap(), None);
        for task in TASKS.into_iter().rev() {
            let earlier = mailbox.send(task).await.unwrap();
            let later = mailbox.send(task).await.unwrap();
            mailbox.answer(earlier, true).await.unwrap();
            assert_eq!(mailbox.outcome(earlier).await.unwrap(), Outcome::Replaced);
            assert_eq!(mailbox.outcome(later).await.unwrap(), Outcome::Open);
            assert_eq!(mailbox.open_order().await.unwrap().map(Order::task), Some(task));
            for (is_done, outcome) in [(false, Outcome::Failed), (true, Outcome::Succeeded)] {
                mailbox.answer(later, is_done).await.unwrap();
                assert_eq!(mailbox.outcome(later).await.unwrap(), outcome);
                assert_eq!(mailbox.open_order().await.unwrap(), None);
            }
        }
    }
}
