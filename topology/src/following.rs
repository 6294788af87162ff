//! The policy of `follow_members`: when another region would serve the recent senders of a
//! conversation clearly better than its home. See decision 0062.
//!
//! The shard owner counts the senders' regions, and starts an ordinary move.

use std::time::Duration;

use wire::{Durability, RegionId, ShardId};

use crate::{World, Zone};

/// The number of messages between two evaluations.
const MESSAGES_PER_ROUND: u8 = 16;
/// A move must save this much of the mean latency, and also [`GAIN_MIN_SHARE`] of it.
const GAIN_MIN: Duration = Duration::from_millis(20);
const GAIN_MIN_SHARE: f64 = 0.25;
/// The time that a conversation stays after its first move.
const FIRST_COOLDOWN: Duration = Duration::from_secs(10 * 60);
const COOLDOWN_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The regions from which a conversation's recent messages were sent. Each round of messages
/// weighs twice as much as the one before.
#[derive(Clone, Debug, Default)]
pub struct Senders {
    weights: Vec<(RegionId, u32)>,
    /// The number of messages in the current round.
    messages: u8,
}

impl Senders {
    /// Counts a message from an edge of `region`. Returns whether it completes a round.
    pub fn record(&mut self, region: RegionId) -> bool {
        if self.messages == MESSAGES_PER_ROUND {
            self.messages = 0;
            self.weights.iter_mut().for_each(|(_, weight)| *weight /= 2);
            self.weights.retain(|(_, weight)| *weight > 0);
        }
        match self.weights.iter_mut().find(|(known, _)| *known == region) {
            Some((_, weight)) => *weight += 1,
            None => self.weights.push((region, 1)),
        }
        self.messages += 1;
        self.messages == MESSAGES_PER_ROUND
    }

    /// Returns the shard in the best home, if the gain over `shard` is clear. Of equally good
    /// homes, it is the one nearest to the senders.
    #[must_use]
    pub fn better_shard(&self, world: &World, shard: ShardId) -> Option<ShardId> {
        let zone = world.zone(shard.zone)?;
        let latency =
            |home| self.mean(|from, to| floor(world, zone, shard.durability, [from, home, to]));
        let distance = |home| self.mean(|from, _| world.delay(from, home));
        let home = zone.active_regions().min_by_key(|home| (latency(*home), distance(*home)))?;
        let current = latency(world.serving_home(&shard));
        let gain = current.saturating_sub(latency(home));
        let better = ShardId { home, ..shard };
        let is_clear = gain >= GAIN_MIN.max(current.mul_f64(GAIN_MIN_SHARE));
        (is_clear && world.has_shard(&better)).then_some(better)
    }

    /// Returns the weighted mean over all pairs of senders, since they are also the recipients.
    fn mean(&self, of: impl Fn(RegionId, RegionId) -> Duration) -> Duration {
        let (mut sum, mut total) = (Duration::ZERO, 0);
        for &(from, from_weight) in &self.weights {
            for &(to, to_weight) in &self.weights {
                sum += of(from, to) * from_weight * to_weight;
                total += from_weight * to_weight;
            }
        }
        sum / total.max(1)
    }
}

/// Returns the least network time of a message on a route of sender, home and recipient. A
/// multi-region message is shown once the confirmations of a majority have reached the recipient.
fn floor(world: &World, zone: &Zone, durability: Durability, route: [RegionId; 3]) -> Duration {
    let [from, home, to] = route;
    let via = |region| world.delay(home, region) + world.delay(region, to);
    let onward = match durability {
        Durability::Region => via(home),
        Durability::MultiRegion => {
            let mut confirmations: Vec<_> = zone.active_regions().map(via).collect();
            confirmations.sort_unstable();
            confirmations.get(confirmations.len() / 2).copied().unwrap_or_default()
        }
    };
    world.delay(from, home) + onward
}

/// Returns how long a conversation stays after its last automatic move. The time quadruples with
/// each of its `moves`, so senders who alternate between regions soon stop moving it.
#[must_use]
pub fn cooldown(moves: u64) -> Duration {
    let doublings = 2 * moves.saturating_sub(1).min(10);
    (FIRST_COOLDOWN * (1 << doublings)).min(COOLDOWN_MAX)
}

#[cfg(test)]
mod tests {
    use wire::ZoneId;

    use super::*;

    const EU: RegionId = RegionId(1);
    const US: RegionId = RegionId(2);
    const AP: RegionId = RegionId(3);

    /// Returns the better home after the messages, which must complete a round.
    fn better_home(
        world: &World,
        (home, durability): (RegionId, Durability),
        messages: &[(RegionId, usize)],
    ) -> Option<RegionId> {
        let mut senders = Senders::default();
        let regions = messages.iter().flat_map(|(region, n)| std::iter::repeat_n(*region, *n));
        assert!(regions.fold(false, |_, region| senders.record(region)));
        let shard = ShardId { zone: ZoneId(1), home, durability, n: 0 };
        senders.better_shard(world, shard).map(|shard| shard.home)
    }

    #[test]
    fn neighbours_get_their_own_region_although_another_is_as_fast() {
        let world = World::default_world();
        for durability in [Durability::Region, Durability::MultiRegion] {
            assert_eq!(better_home(&world, (AP, durability), &[(US, 16)]), Some(US));
        }
    }

    #[test]
    fn a_multi_region_conversation_stays_in_a_home_that_is_as_good() {
        let world = World::default_world();
        for senders in [US, AP] {
            assert_eq!(better_home(&world, (EU, Durability::MultiRegion), &[(senders, 16)]), None);
        }
    }

    #[test]
    fn a_conversation_between_two_regions_stays_in_either_but_leaves_a_third() {
        let world = World::default_world();
        let better = |home| better_home(&world, (home, Durability::Region), &[(EU, 7), (US, 9)]);
        assert_eq!([EU, US, AP].map(better), [None, None, Some(US)]);
    }

    #[test]
    fn one_round_from_elsewhere_does_not_outweigh_a_long_history() {
        let world = World::default_world();
        let after = |n| better_home(&world, (EU, Durability::Region), &[(EU, 160), (AP, n)]);
        assert_eq!([16, 32].map(after), [None, Some(AP)]);
    }

    #[test]
    fn senders_who_alternate_cause_few_moves_in_a_year() {
        let year = Duration::from_secs(365 * 24 * 60 * 60);
        let times = (1..).scan(Duration::ZERO, |time, moves| {
            *time += cooldown(moves);
            Some(*time)
        });
        assert_eq!(times.take_while(|time| *time < year).count(), 17);
    }
}
