//! A workload that provokes rejections and requests without effect.
//!
//! Every region probes the same state: the newest message that any client knows of, and the
//! membership of one user. An owner that has been replaced without noticing would answer wrongly.

use std::sync::Arc;

use checker::Claim;
use client::{Http, HttpError};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use wire::client::http::ChangeMembers;
use wire::{ConversationId, ErrorCode, UserId};

use super::operations::random_interval;
use super::{Phase, SimConversation, Workload, user};

/// Maximum number of open probes per region and group, so that an unavailable group does not hold
/// up the others.
const OPEN_MAX: usize = 2;

/// Returns the user who is added to and removed from the groups, and who never connects.
fn visitor() -> UserId {
    user("visitor")
}

#[derive(Clone, Copy)]
enum Probe {
    /// The owner unpins a message, which is rarely pinned.
    Unpin { seq: u64 },
    /// The owner adds or removes the visitor, whether or not that changes anything.
    SetMember { is_member: bool },
    /// The visitor makes a request that only members may make.
    Intrude { seq: u64 },
}

/// Probes random groups from this region until the load ends.
pub async fn probe(workload: Workload, groups: Vec<SimConversation>, per_s: f64, seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut targets = Vec::new();
    for group in groups {
        let clients = [&group.owner, &visitor()].map(|by| workload.http(&group.tenant, by, seed));
        targets.push((group.id, clients, Arc::new(Semaphore::new(OPEN_MAX))));
    }
    workload.wait_for(Phase::Load).await;
    while *workload.phase.borrow() == Phase::Load {
        sleep(random_interval(per_s, &mut rng)).await;
        let Some((group, [owner, guest], open)) = targets.choose(&mut rng) else { return };
        let Ok(permit) = open.clone().try_acquire_owned() else { continue };
        let seq = workload.ledger.newest_seq(*group).max(1);
        let (http, probe) = match rng.random_range(0..6) {
            0 | 1 => (owner, Probe::Unpin { seq }),
            2 => (owner, Probe::Unpin { seq: seq + 1 }),
            // A change that cannot commit would hold back every later answer of an isolated owner.
            3 | 4 if group.shard.home != workload.region => {
                (owner, Probe::SetMember { is_member: rng.random() })
            }
            _ => (guest, Probe::Intrude { seq }),
        };
        let (workload, http, group) = (workload.clone(), http.clone(), *group);
        tokio::spawn(async move {
            let sent_ms = workload.now_ms();
            let claim = probe.send(&http, group).await;
            // A change that completes after the load may be missing from the logs that the verdict
            // reads.
            if let Some(claim) = claim.filter(|_| *workload.phase.borrow() == Phase::Load) {
                workload.ledger.record_claim(group, claim, sent_ms..=workload.now_ms());
            }
            drop(permit);
        });
    }
}

impl Probe {
    /// Sends the request, and returns what its response states about the group, if anything.
    async fn send(self, http: &Http, group: ConversationId) -> Option<Claim> {
        let result = match self {
            Self::Unpin { seq } | Self::Intrude { seq } => http.pin(group, seq, false).await,
            Self::SetMember { is_member } => {
                let mut change = ChangeMembers::default();
                let list = if is_member { &mut change.add } else { &mut change.remove };
                list.push(visitor().to_string());
                http.change_members(group, &change).await
            }
        };
        let rejection = match result {
            Ok(_) => None,
            Err(HttpError::Refused { code, .. }) => Some(code),
            Err(HttpError::TimedOut { .. } | HttpError::Garbled { .. }) => return None,
        };
        let membership = |is_member| Some(Claim::Membership { user: visitor(), is_member });
        match (self, rejection) {
            (Self::Unpin { seq }, None) => Some(Claim::NotPinned { seq }),
            (Self::Unpin { seq }, Some(ErrorCode::NotFound)) => Some(Claim::NoMessage { seq }),
            (Self::SetMember { is_member }, None) => membership(is_member),
            (Self::Intrude { .. }, None) => membership(true),
            (Self::Intrude { .. }, Some(ErrorCode::NotAMember)) => membership(false),
            (_, Some(_)) => None,
        }
    }
}
