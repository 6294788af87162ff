//! Checks of the connections between nodes, and of their clocks.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::select_ok;
use mesh::{ProbeReport, Prober};
use topology::World;
use wire::NodeId;

use super::{Check, Checks};

const SKEW_MS_MAX: u64 = 2_000;
const HINT: &str = "check that both nodes are running, that nodes.toml has their addresses, that \
                    firewalls pass UDP both ways, and that their certificates have the same CA";

/// Checks that the prober's node and a peer can each connect to the other, and compares their clocks.
pub(crate) fn check_peer<'a>(
    checks: &mut Checks<'a>,
    world: &World,
    (node, prober): (&NodeId, &Arc<Prober>),
    peer: NodeId,
    addresses: impl Future<Output = Result<Vec<SocketAddr>, String>> + 'a,
) {
    let (from, to, prober) = (world.name_of(node), world.name_of(&peer), Arc::clone(prober));
    checks.add_many("reachability", format!("{from} cannot reach {to}"), HINT, async move {
        let not_reached = |error: String, hint: &str| {
            let detail = format!("{from} cannot reach {to}: {error}");
            let clocks = Check::passed("clocks", "unreachable peers were not checked");
            vec![Check::failed("reachability", detail, hint), clocks]
        };
        let addresses = match addresses.await {
            Ok(addresses) => addresses,
            Err(error) => return Ok(not_reached(error, "check DNS and the names in nodes.toml")),
        };
        let probe = async |address| {
            let mut result = prober.probe(&peer, address).await;
            // One lost handshake is not a fault.
            if !result.as_ref().is_ok_and(|report| report.inbound.is_ok()) {
                result = prober.probe(&peer, address).await;
            }
            result.map_err(|error| format!("{address}: {error}"))
        };
        Ok(match select_ok(addresses.into_iter().map(|it| Box::pin(probe(it)))).await {
            Ok((report, _)) => assess(&from, &to, report),
            Err(error) => not_reached(error, HINT),
        })
    });
}

fn assess(from: &str, to: &str, report: ProbeReport) -> Vec<Check> {
    let ProbeReport { clock_ahead_ms, inbound } = report;
    let reachability = match inbound {
        Ok(()) => Check::passed("reachability", format!("{from} and its peers reach each other")),
        Err(error) => {
            Check::failed("reachability", format!("{to} cannot reach {from}: {error}"), HINT)
        }
    };
    let clocks = if clock_ahead_ms.unsigned_abs() <= SKEW_MS_MAX {
        Check::passed("clocks", format!("the peers' clocks are within {SKEW_MS_MAX} ms"))
    } else {
        let detail = format!("the clock of {to} differs from {from} by {clock_ahead_ms:+} ms");
        Check::failed("clocks", detail, "synchronize all machines with NTP")
    };
    vec![reachability, clocks]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skewed_clock_and_a_one_way_connection_fail_separately() {
        let failed = |clock_ahead_ms, inbound| -> Vec<String> {
            let checks = assess("a", "b", ProbeReport { clock_ahead_ms, inbound });
            checks.into_iter().filter(|it| !it.ok).map(|it| it.detail).collect()
        };
        assert_eq!(failed(-2_001, Ok(())), ["the clock of b differs from a by -2001 ms"]);
        assert_eq!(failed(2_000, Err("no response".into())), ["b cannot reach a: no response"]);
    }
}
