//! Measures presence accuracy by auditing what this edge shows to watchers. The audit sends
//! nothing, so it can compare states only for the users who are also connected to this edge.

use conversation::presence::Presence;

/// The number of watched users that are checked per second.
pub(super) const SAMPLE: usize = 256;
/// The time that a published state may take to reach watchers.
const PROPAGATION_MS: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Accurate,
    /// The hub is unreachable or has not responded, so the state may be out of date.
    Stale,
    /// The state contradicts a session at this edge.
    Wrong,
}

/// `published` is the user's state at this edge, with the time of its publication. A higher state
/// is valid, because it can come from another device.
pub(super) fn judge(
    shown: Presence,
    is_live: bool,
    published: Option<(Presence, u64)>,
    now_ms: u64,
) -> Verdict {
    if published.is_some_and(|(actual, at_ms)| shown < actual && at_ms + PROPAGATION_MS <= now_ms) {
        Verdict::Wrong
    } else if is_live {
        Verdict::Accurate
    } else {
        Verdict::Stale
    }
}

pub(super) fn count(verdicts: impl Iterator<Item = Verdict>) {
    let mut counts = [("accurate", 0), ("stale", 0), ("wrong", 0)];
    verdicts.for_each(|verdict| counts[verdict as usize].1 += 1);
    for (outcome, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        metrics::counter!("hearth_presence_checks_total", "outcome" => outcome).increment(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connected_user_who_stays_offline_for_watchers_is_wrong() {
        let online = Some((Presence::Online, 1_000));
        assert_eq!(judge(Presence::UNKNOWN, true, online, 5_999), Verdict::Accurate);
        assert_eq!(judge(Presence::UNKNOWN, true, online, 6_000), Verdict::Wrong);
        assert_eq!(judge(Presence::Dnd, true, online, 6_000), Verdict::Accurate);
        assert_eq!(judge(Presence::Online, false, None, 6_000), Verdict::Stale);
    }
}
