//! Chooses between the direct link and a relay in a third region, based on measured round-trip
//! times. Performs no I/O.

use std::time::Duration;

use wire::{NodeId, RegionId};

/// A node that could relay a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RelayCandidate {
    /// The relay's id.
    pub(crate) via: NodeId,
    /// Round-trip time from this node to the relay, over a healthy link.
    pub(crate) to_relay: Duration,
    /// Round-trip time from the relay to the target, as recently reported by the relay.
    pub(crate) from_relay: Duration,
    /// Whether the relay is draining.
    pub(crate) draining: bool,
}

/// A route through a relay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Detour {
    /// The relay's id.
    pub(crate) via: NodeId,
    /// The total round-trip time.
    pub(crate) rtt: Duration,
    draining: bool,
}

/// A relayed route must be faster by this much and by 20%, because relaying has a cost and
/// measurements are noisy.
const DETOUR_GAIN: Duration = Duration::from_millis(10);

/// Returns the relayed routes from `local` to `target`, best first: draining relays last, and
/// otherwise by round-trip time. A relay must be in a third region, so that its links fail
/// independently of the direct one.
pub(crate) fn detours(
    local: RegionId,
    target: &NodeId,
    legs: impl IntoIterator<Item = RelayCandidate>,
) -> Vec<Detour> {
    let mut detours: Vec<Detour> = legs
        .into_iter()
        .filter(|leg| leg.via.region != local && leg.via.region != target.region)
        .map(|leg| Detour {
            via: leg.via,
            rtt: leg.to_relay + leg.from_relay,
            draining: leg.draining,
        })
        .collect();
    detours.sort_by(|a, b| (a.draining, a.rtt, &a.via).cmp(&(b.draining, b.rtt, &b.via)));
    detours
}

/// Returns whether a relayed route is fast enough to be preferred over a healthy direct link.
pub(crate) fn prefers_detour(direct: Duration, detour: Duration) -> bool {
    detour + DETOUR_GAIN < direct && detour * 5 < direct * 4
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leg(via: &str, to_relay: u64, from_relay: u64, draining: bool) -> RelayCandidate {
        let ms = Duration::from_millis;
        RelayCandidate {
            via: via.parse().unwrap(),
            to_relay: ms(to_relay),
            from_relay: ms(from_relay),
            draining,
        }
    }

    fn relays(legs: Vec<RelayCandidate>) -> Vec<String> {
        let target = "r3/core/1".parse().unwrap();
        detours(RegionId(1), &target, legs)
            .into_iter()
            .map(|detour| detour.via.to_string())
            .collect()
    }

    #[test]
    fn routes_are_sorted_by_total_round_trip_time_with_draining_relays_last() {
        let legs = vec![
            leg("r2/core/1", 10, 90, false),
            leg("r4/core/1", 40, 20, false),
            leg("r5/edge/1", 1, 1, true),
        ];
        assert_eq!(relays(legs), ["r4/core/1", "r2/core/1", "r5/edge/1"]);
    }

    #[test]
    fn only_nodes_in_a_third_region_act_as_relays() {
        assert!(
            relays(vec![leg("r1/core/2", 1, 1, false), leg("r3/core/2", 1, 1, false)]).is_empty()
        );
    }

    #[test]
    fn a_detour_must_be_clearly_shorter() {
        let ms = Duration::from_millis;
        assert!(prefers_detour(ms(200), ms(100)));
        assert!(!prefers_detour(ms(200), ms(170)), "the gain is below 20%");
        assert!(!prefers_detour(ms(12), ms(4)), "the gain is below 10 ms");
    }
}
