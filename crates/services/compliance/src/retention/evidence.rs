//! Decides when the evidence of reports expires. The moderation service stores and deletes it.

use std::time::Duration;

use service::evidence::{Cutoffs, CutoffsRequest, Kept, SWEEP_INTERVAL_MAX};
use service::{Call, Reply};
use wire::command::Refusal;

use super::{Policy, Schedule};
use crate::clock::Clock;
use crate::{Shared, holds, restores};

/// The time from a decision to the expiry, so that a sweep deletes the evidence within 180 days.
const DECIDED_KEEP: Duration = Duration::from_secs(180 * 86_400).saturating_sub(SWEEP_INTERVAL_MAX);

/// Serves [`service::evidence::cutoffs`].
pub(crate) async fn cutoffs(shared: &Shared, mut call: Call) -> Result<Reply, Refusal> {
    let CutoffsRequest { reports } = call.json().await?;
    let tenant = &call.head.tenant;
    restores::replayed(shared, tenant).await?;
    let (clock, grace_ms) =
        (Clock::of_tenant(shared, tenant).await?, super::grace_ms(shared, tenant)?);
    let policy = Schedule::load(shared, tenant).await?.enforced(&clock, grace_ms);
    let has_holds = holds::exist(shared, tenant).await?;
    let mut before_ms = Vec::new();
    for report in &reports {
        let (cutoff_ms, chats) = (cutoff_ms(&policy, report, &clock), [report.conversation]);
        let is_held = has_holds
            && cutoff_ms > 0
            && Box::pin(holds::covering(shared, tenant, Some(&report.sender), &chats)).await?
                != holds::Coverage::default();
        before_ms.push(if is_held { 0 } else { cutoff_ms });
    }
    let present_ms = (!clock.is_behind()).then_some(clock.now_ms());
    Ok(Reply::json(200, &Cutoffs { before_ms, present_ms }))
}

fn cutoff_ms(policy: &Policy, report: &Kept, clock: &Clock) -> u64 {
    if report.decided_ms.is_some_and(|ms| clock.age(ms) >= DECIDED_KEEP) {
        return u64::MAX;
    }
    let Some(keep) = policy.period_of(report.conversation).map(Duration::from_secs) else {
        return 0;
    };
    let expired = report.copied_ms.iter().take_while(|ms| clock.age(**ms) > keep);
    expired.last().map_or(0, |ms| ms + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn evidence_expires_with_retention_and_within_180_days_of_the_decision() {
        let cutoff_by = |clock: &Clock, keep_days: Option<u64>, decided_day: Option<u64>| {
            let report = Kept {
                conversation: "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6".parse().unwrap(),
                sender: "ann".parse().unwrap(),
                copied_ms: vec![960 * DAY_MS, 965 * DAY_MS, 980 * DAY_MS],
                decided_ms: decided_day.map(|day| day * DAY_MS),
            };
            let policy = Policy { keep_s: keep_days.map(|it| it * 86_400), ..Policy::default() };
            cutoff_ms(&policy, &report, clock)
        };
        let cutoff = |keep, decided| cutoff_by(&Clock::at(1_000 * DAY_MS), keep, decided);
        assert_eq!([cutoff(None, None), cutoff(None, Some(821))], [0, 0]);
        assert_eq!([cutoff(None, Some(820)), cutoff(Some(900), Some(820))], [u64::MAX; 2]);
        assert_eq!([cutoff(Some(30), None), cutoff(Some(30), Some(999))], [965 * DAY_MS + 1; 2]);

        let a_year_ahead = Clock::after(Vec::new(), 1_000 * DAY_MS, 1_365 * DAY_MS);
        assert_eq!(cutoff_by(&a_year_ahead, Some(60), Some(900)), 0);
    }
}
