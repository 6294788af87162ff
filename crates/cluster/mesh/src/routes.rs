//! Chooses between the direct link and a relay in a third region, based on measured round-trip
//! times and loss. Performs no I/O.

use std::time::Duration;

use wire::{NodeId, RegionId};

/// The two ways to reach a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RouteKind {
    Direct,
    Relayed,
}

/// A node that could relay a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RelayCandidate {
    /// The relay's id.
    pub(crate) via: NodeId,
    /// The [`cost`] of the healthy link from this node to the relay.
    pub(crate) to_relay: Duration,
    /// The cost of the relay's link to the target, as it has recently reported.
    pub(crate) from_relay: Duration,
    /// Whether the relay is draining.
    pub(crate) draining: bool,
}

/// A route through a relay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Detour {
    /// The relay's id.
    pub(crate) via: NodeId,
    /// The sum of the costs of both links.
    pub(crate) cost: Duration,
    draining: bool,
}

/// A relayed route must be faster by this much and by 20%, because relaying has a cost and
/// measurements are noisy.
const DETOUR_GAIN: Duration = Duration::from_millis(10);
/// Redundancy repairs nearly all losses up to this fraction of the datagrams.
const REPAIRED_LOSS: f64 = 0.1;
/// The time by which a retransmission waits longer than a round trip, for delayed acknowledgements.
const ACK_DELAY: Duration = Duration::from_millis(25);

/// Returns whether a link loses more datagrams than its redundancy repairs.
pub(crate) fn is_heavy(loss: f64) -> bool {
    loss > REPAIRED_LOSS
}

/// Returns a link's round-trip time plus a penalty for heavy loss, in the spirit of the ETX metric
/// (De Couto and others, 2003). The penalty is steeper, because a lost packet also blocks those
/// behind it: about one round trip at 20 % loss, and ten at 40 %.
pub(crate) fn cost(rtt: Duration, loss: f64) -> Duration {
    let transmissions = ((1.0 - REPAIRED_LOSS) / (1.0 - loss.clamp(REPAIRED_LOSS, 0.7))).powi(6);
    rtt + (rtt + ACK_DELAY).mul_f64((transmissions - 1.0).max(0.0))
}

/// Returns the relayed routes from `local` to `target`, best first: draining relays last, and
/// otherwise by cost. A relay must be in a third region, so that its links fail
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
            cost: leg.to_relay + leg.from_relay,
            draining: leg.draining,
        })
        .collect();
    detours.sort_by(|a, b| (a.draining, a.cost, &a.via).cmp(&(b.draining, b.cost, &b.via)));
    detours
}

/// Returns whether a relayed route is fast enough to be preferred over a healthy direct link.
pub(crate) fn prefers_detour(direct: Duration, detour: Duration) -> bool {
    detour + DETOUR_GAIN < direct && detour * 5 < direct * 4
}

/// Returns whether relayed channels should return to a healthy direct link. Between this and
/// [`prefers_detour`] lies a range in which channels stay where they are.
pub(crate) fn prefers_direct(direct: Duration, detour: Duration) -> bool {
    direct <= detour + DETOUR_GAIN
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
    fn the_longer_a_detour_is_the_more_loss_it_takes_to_prefer_it() {
        let ms = Duration::from_millis;
        let is_preferred =
            |direct, detour, loss| prefers_detour(cost(ms(direct), loss), ms(detour));
        assert_eq!([0.1, 0.2].map(|loss| is_preferred(190, 192, loss)), [false, true]);
        assert_eq!([0.2, 0.4, 1.0].map(|loss| is_preferred(68, 314, loss)), [false, true, true]);
    }

    #[test]
    fn a_detour_must_be_clearly_shorter() {
        let ms = Duration::from_millis;
        assert!(prefers_detour(ms(200), ms(100)));
        assert!(!prefers_detour(ms(200), ms(170)), "the gain is below 20%");
        assert!(!prefers_detour(ms(12), ms(4)), "the gain is below 10 ms");
    }
}
