//! A user's entry in the list of suspensions.

use serde::{Deserialize, Serialize};
use wire::UserId;
use wire::timeline::{Stretch, Timeline};

use super::Suspension;
use crate::decisions::Decision;

/// The ledger has no free text about a user.
const LOST_REASON: &str = "the reason was lost in a restore from a backup";

/// The two states that keep a user out. Each is imposed and lifted without regard to the other.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub struct Bars {
    pub user_id: UserId,
    /// It may have ended.
    pub suspension: Option<Suspension>,
    pub deactivation: Option<Deactivation>,
    /// The stretch of the clock in which the suspension started.
    stretch: Stretch,
    /// Its end by that clock, if a correction has moved it.
    #[serde(skip_serializing_if = "Option::is_none")]
    imposed_until_ms: Option<u64>,
}

/// The deactivation of a built-in account, or of the user of a deleted bot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Deactivation {
    /// The tenant admin who deactivated it.
    pub by: UserId,
    pub ts_ms: u64,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    /// Releases up to 0.3.0 stored one state, and a deactivation as a kind of suspension.
    Single {
        #[serde(flatten)]
        suspension: Suspension,
        #[serde(default)]
        deactivated: bool,
    },
    Both {
        user_id: UserId,
        suspension: Option<Suspension>,
        deactivation: Option<Deactivation>,
        #[serde(default)]
        stretch: Stretch,
        imposed_until_ms: Option<u64>,
    },
}

impl From<Stored> for Bars {
    fn from(stored: Stored) -> Self {
        match stored {
            Stored::Single {
                suspension: Suspension { user_id, by, ts_ms, .. },
                deactivated: true,
            } => Self { deactivation: Some(Deactivation { by, ts_ms }), ..Self::none(user_id) },
            Stored::Single { suspension, deactivated: false } => {
                let user_id = suspension.user_id.clone();
                Self { suspension: Some(suspension), ..Self::none(user_id) }
            }
            Stored::Both { user_id, suspension, deactivation, stretch, imposed_until_ms } => {
                Self { user_id, suspension, deactivation, stretch, imposed_until_ms }
            }
        }
    }
}

impl Bars {
    pub(super) fn none(user_id: UserId) -> Self {
        Self {
            user_id,
            suspension: None,
            deactivation: None,
            stretch: Stretch::default(),
            imposed_until_ms: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.suspension.is_none() && self.deactivation.is_none()
    }

    /// Returns when the user is admitted again, unless one of the states has to be lifted.
    pub(super) fn until_ms(&self) -> Option<u64> {
        if self.deactivation.is_some() { None } else { self.suspension.as_ref()?.until_ms }
    }

    pub(super) fn suspend(&mut self, suspension: Suspension, stretch: Stretch) {
        (self.suspension, self.stretch, self.imposed_until_ms) = (Some(suspension), stretch, None);
    }

    /// Moves the end of a timed suspension by the corrections of the clock since its start. Returns
    /// whether the entry has changed.
    pub fn correct(&mut self, timeline: &Timeline) -> bool {
        let Some(Suspension { ts_ms, until_ms: Some(until_ms), .. }) = &mut self.suspension else {
            return false;
        };
        let imposed_ms = self.imposed_until_ms.unwrap_or(*until_ms);
        let end_ms = timeline.sanction(*ts_ms..imposed_ms, self.stretch).end;
        let is_moved =
            timeline.stretch() != Stretch::UNKNOWN && Timeline::is_jump(*until_ms, end_ms);
        if is_moved {
            (*until_ms, self.imposed_until_ms) = (end_ms, Some(imposed_ms));
        }
        is_moved
    }

    /// Returns who has imposed the states that are in force.
    pub fn imposers(&self, now_ms: u64) -> impl Iterator<Item = &UserId> {
        let suspension = self.suspension.iter().filter(move |it| it.is_in_force(now_ms));
        suspension.map(|it| &it.by).chain(self.deactivation.iter().map(|it| &it.by))
    }

    /// Takes over the states that this entry lacks from that of the user's placeholder.
    pub(super) fn adopt(&mut self, placeholder: Self) {
        if self.suspension.is_none() {
            let user_id = self.user_id.clone();
            self.suspension = placeholder.suspension.map(|it| Suspension { user_id, ..it });
            (self.stretch, self.imposed_until_ms) =
                (placeholder.stretch, placeholder.imposed_until_ms);
        }
        self.deactivation = self.deactivation.take().or(placeholder.deactivation);
    }

    pub(super) fn anonymize(&mut self, erased: &UserId) {
        let suspender = self.suspension.iter_mut().map(|it| &mut it.by);
        for by in suspender.chain(self.deactivation.iter_mut().map(|it| &mut it.by)) {
            if by == erased {
                *by = UserId::erased();
            }
        }
    }

    /// Repeats a decision about this user after a restore. A later state is kept.
    pub fn repeat(&mut self, decision: &Decision, ts_ms: u64) {
        let by = UserId::erased();
        if let Decision::Suspension { until_ms, deactivated: false, .. } = *decision {
            if self.suspension.as_ref().is_none_or(|it| it.ts_ms < ts_ms) {
                let (user_id, reason) = (self.user_id.clone(), LOST_REASON.to_owned());
                self.suspend(Suspension { user_id, reason, by, ts_ms, until_ms }, Stretch::UNKNOWN);
            }
            return;
        }
        if matches!(decision, Decision::Suspension { .. } | Decision::Reinstatement { .. }) {
            self.suspension.take_if(|it| it.ts_ms <= ts_ms);
        }
        if matches!(decision, Decision::Suspension { .. } | Decision::Deactivation { .. }) {
            if self.deactivation.as_ref().is_none_or(|it| it.ts_ms < ts_ms) {
                self.deactivation = Some(Deactivation { by, ts_ms });
            }
        } else if matches!(
            decision,
            Decision::Reactivation { .. }
                | Decision::Reinstatement { keeps_deactivation: false, .. }
        ) {
            self.deactivation.take_if(|it| it.ts_ms <= ts_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns whether the user is suspended, and deactivated.
    fn states(bars: &Bars) -> (bool, bool) {
        (bars.suspension.is_some(), bars.deactivation.is_some())
    }

    #[test]
    fn the_entries_of_earlier_releases_keep_their_meaning() {
        let suspended =
            json!({"user_id": "kim", "reason": "spam", "by": "ada", "ts_ms": 5, "until_ms": 9});
        let deactivated = json!({"user_id": "kim", "reason": "this account is deactivated", "by": "ada", "ts_ms": 5, "deactivated": true});
        for (stored, expected) in
            [(suspended, (true, false, Some(9))), (deactivated, (false, true, None))]
        {
            let read: Bars = serde_json::from_str(&stored.to_string()).unwrap();
            let rewritten: Bars = serde_json::from_value(json!(read)).unwrap();
            for bars in [read, rewritten] {
                let (is_suspended, is_deactivated) = states(&bars);
                assert_eq!((is_suspended, is_deactivated, bars.until_ms()), expected);
            }
        }
    }

    #[test]
    fn a_restore_repeats_the_decisions_of_each_release_as_they_were_meant() {
        let stream = "cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6";
        let user = json!({"subject": "0".repeat(32), "stream": stream});
        let steps: [(Value, _); 8] = [
            (json!({"suspension": {"user": user, "until_ms": null}}), (true, false)),
            // 0.3.0 replaced the suspension, and recorded a reactivation as a reinstatement.
            (
                json!({"suspension": {"user": user, "until_ms": null, "deactivated": true}}),
                (false, true),
            ),
            (json!({"reinstatement": {"user": user}}), (false, false)),
            (json!({"suspension": {"user": user, "until_ms": null}}), (true, false)),
            (json!({"deactivation": {"user": user}}), (true, true)),
            (json!({"reinstatement": {"user": user, "keeps_deactivation": true}}), (false, true)),
            (json!({"suspension": {"user": user, "until_ms": null}}), (true, true)),
            (json!({"reactivation": {"user": user}}), (true, false)),
        ];
        let mut bars = Bars::none(UserId::new("kim").unwrap());
        for (ts_ms, (decision, expected)) in (1..).zip(steps) {
            bars.repeat(&serde_json::from_value(decision.clone()).unwrap(), ts_ms);
            assert_eq!(states(&bars), expected, "{decision}");
        }
    }
}
