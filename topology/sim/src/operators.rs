//! Simulated operators that move conversations under load, regardless of other faults. Each command
//! goes to a random live core of the zone, and the verdict checks the result.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use wire::{ConversationId, Durability, RegionId};

use crate::cluster::Cluster;
use crate::ledger::Ledger;
use crate::scenario::Scenario;
use crate::workload::SimConversation;

/// Time for which an operator waits for a move. The move continues after the timeout.
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Seed salt for moves of multi-region conversations.
const MOVES_SALT: u64 = 0x30be_d0fe_d0fe_30be;
/// Seed salt for moves of single-region conversations.
const REGION_MOVES_SALT: u64 = 0xd0fe_30be_30be_d0fe;

/// Moves the conversations of one durability class.
pub struct Operators {
    rng: SmallRng,
    /// The conversations, each with the regions of its zone.
    conversations: Vec<(ConversationId, Vec<RegionId>)>,
    moves_per_s: f64,
    next: Duration,
}

impl Operators {
    /// Creates operators that start moving conversations after `origin`.
    #[must_use]
    pub fn new(
        class: Durability,
        scenario: &Scenario,
        conversations: &[SimConversation],
        seed: u64,
        origin: Duration,
    ) -> Self {
        let (salt, moves_per_s) = match class {
            Durability::MultiRegion => (MOVES_SALT, scenario.load.moves_per_s),
            Durability::Region => (REGION_MOVES_SALT, scenario.load.region_moves_per_s),
        };
        let movable =
            conversations.iter().filter(|conversation| conversation.id.shard.durability == class);
        let regions = |conversation: &SimConversation| {
            scenario.world.zone(conversation.id.shard.zone).map(|zone| zone.regions.clone())
        };
        let mut operators = Self {
            rng: SmallRng::seed_from_u64(seed ^ salt),
            conversations: movable
                .filter_map(|conversation| Some((conversation.id, regions(conversation)?)))
                .collect(),
            moves_per_s,
            next: origin,
        };
        operators.schedule_next();
        operators
    }

    /// Sends the move commands that are due.
    pub fn advance(&mut self, cluster: &mut Cluster, ledger: &Ledger) {
        while self.moves_per_s > 0.0 && !self.conversations.is_empty() && self.next <= cluster.now()
        {
            self.start_move(cluster, ledger);
            self.schedule_next();
        }
    }

    /// Schedules the next command after a random interval around the mean.
    fn schedule_next(&mut self) {
        if self.moves_per_s > 0.0 {
            let seconds = self.rng.random_range(0.2..1.8) / self.moves_per_s;
            self.next += Duration::from_secs_f64(seconds);
        }
    }

    fn start_move(&mut self, cluster: &mut Cluster, ledger: &Ledger) {
        let conversation = self.index(self.conversations.len());
        let (id, regions) = self.conversations[conversation].clone();
        let to = regions[self.index(regions.len())];
        let random = self.rng.random_range(0..u32::MAX);
        let cores: Vec<_> =
            cluster.cores().filter(|(node, ..)| regions.contains(&node.region)).collect();
        let Some(index) =
            usize::try_from(random).ok().and_then(|random| random.checked_rem(cores.len()))
        else {
            return;
        };
        let (node, core) = (cores[index].0.clone(), cores[index].2.clone());
        drop(cores);
        cluster.fabric.add_to_hash(
            format!("{} {id} to {} by {node}", cluster.now().as_micros(), to.0).as_bytes(),
        );
        ledger.timeline.add("operator", format!("moves {id} to region {} via {node}", to.0));
        let Some(runtime) = cluster.machine(&node).and_then(|machine| machine.handle()) else {
            return;
        };
        runtime.spawn(async move {
            match tokio::time::timeout(MOVE_TIMEOUT, core.move_conversation(id, to)).await {
                Ok(Ok(_)) => {}
                Ok(Err(refusal)) => {
                    tracing::warn!(conversation = %id, %refusal, "conversation move rejected")
                }
                Err(_) => tracing::info!(conversation = %id, "move still in progress"),
            }
        });
    }

    fn index(&mut self, count: usize) -> usize {
        let count = u32::try_from(count).expect("a scenario has few conversations and regions");
        self.rng.random_range(0..count) as usize
    }
}
