//! Workloads other than sending: membership changes, history reads, and the final read of all
//! histories.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::sleep;
use wire::client::http::{ChangeMembers, ReceiptsResponse};
use wire::{ConversationId, UserId};

use super::population::SimUser;
use super::{Phase, SimConversation, Workload};

/// Options for a group owner's membership changes.
pub struct MemberChanges {
    /// Changes per second.
    pub per_s: f64,
    /// Seed for the random choices.
    pub seed: u64,
    /// The log in which invitations are recorded.
    pub invitations: Invitations,
}

/// A log of guest invitations, each with the user, conversation and time in virtual milliseconds.
#[derive(Clone, Debug, Default)]
pub struct Invitations {
    inner: Arc<Mutex<Vec<(UserId, ConversationId, u64)>>>,
}

impl Invitations {
    fn add(&self, user: &UserId, conversation: ConversationId, now_ms: u64) {
        let mut inner = self.inner.lock();
        inner.push((user.clone(), conversation, now_ms));
    }

    /// Returns whether the user was invited to the conversation within the time range.
    #[must_use]
    pub fn was_invited(
        &self,
        user: &UserId,
        conversation: ConversationId,
        within_ms: std::ops::RangeInclusive<u64>,
    ) -> bool {
        let inner = self.inner.lock();
        inner.iter().any(|(invitee, invited_to, at)| {
            (invitee, invited_to) == (user, &conversation) && within_ms.contains(at)
        })
    }
}

/// Adds the guest to the owner's groups and removes them again, at random.
pub async fn change_members(
    workload: Workload,
    owner: SimUser,
    guest: UserId,
    groups: Vec<ConversationId>,
    options: MemberChanges,
) {
    let MemberChanges { per_s, seed, invitations } = options;
    let mut rng = SmallRng::seed_from_u64(seed);
    let http = workload.http(&owner.tenant, &owner.user, rng.random());
    let mut is_member = vec![false; groups.len()];
    workload.wait_for(Phase::Load).await;
    while *workload.phase.borrow() == Phase::Load && !groups.is_empty() {
        sleep(random_interval(per_s, &mut rng)).await;
        let n = rng.random_range(0..groups.len());
        let guests = vec![guest.to_string()];
        let change = if is_member[n] {
            ChangeMembers { remove: guests, ..ChangeMembers::default() }
        } else {
            invitations.add(&guest, groups[n], workload.now_ms());
            ChangeMembers { add: guests, ..ChangeMembers::default() }
        };
        match http.change_members(groups[n], &change).await {
            Ok(_) => {
                is_member[n] = !is_member[n];
                workload.ledger.count(|counts| counts.edits += 1);
            }
            // The same change is retried later. This is safe because it is atomic and idempotent.
            Err(error) => tracing::debug!(%error, "membership change failed, retrying later"),
        }
    }
}

/// Repeatedly reads a history page of a random conversation from the nearest available edge.
pub async fn read(
    workload: Workload,
    sim_user: SimUser,
    conversations: Vec<SimConversation>,
    per_s: f64,
    seed: u64,
) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let http = workload.http(&sim_user.tenant, &sim_user.user, rng.random());
    workload.wait_for(Phase::Load).await;
    let mut n = 0;
    while *workload.phase.borrow() == Phase::Load {
        sleep(random_interval(per_s, &mut rng)).await;
        let joined =
            |conversation: &&SimConversation| conversation.members.contains(&sim_user.user);
        let joined: Vec<&SimConversation> = conversations.iter().filter(joined).collect();
        let Some(conversation) = joined.choose(&mut rng) else { return };
        let after = rng.random_bool(0.5).then(|| rng.random_range(0..20));
        let limit = rng.random_range(1..50);
        if let Ok(page) = http.history(conversation.id, None, after, limit).await {
            n += 1;
            workload.ledger.count(|counts| counts.reads += 1);
            for message in &page.messages {
                workload.ledger.record_delivery(
                    &format!("page {n} of {}", sim_user.user),
                    conversation.id,
                    message,
                    workload.now_ms(),
                );
            }
        }
        if let Ok(receipts) = http.receipts(conversation.id).await {
            let no_previous = BTreeMap::new();
            workload.ledger.record_read_cursors(
                conversation.id,
                cursors(receipts),
                &no_previous,
                workload.now_ms(),
            );
        }
    }
}

fn cursors(receipts: ReceiptsResponse) -> impl Iterator<Item = (String, u64)> {
    let members = receipts.members.into_iter();
    members.filter_map(|member| Some((member.user_id, member.read_seq?)))
}

pub(super) fn random_interval(per_s: f64, rng: &mut SmallRng) -> Duration {
    Duration::from_secs_f64(rng.random_range(0.5..1.5) / per_s.max(0.001))
        .min(Duration::from_secs(3_600))
}

/// Progress of the final read of all histories.
#[derive(Clone, Debug, Default)]
pub struct ReadProgress {
    inner: Arc<Mutex<(usize, Vec<String>)>>,
}

impl ReadProgress {
    /// Returns the number of finished reads and their errors.
    #[must_use]
    pub fn snapshot(&self) -> (usize, Vec<String>) {
        self.inner.lock().clone()
    }
}

/// Reads a conversation's full history from one region's edges, as an observer that must receive
/// every message.
pub async fn read_all(
    workload: Workload,
    sim_user: SimUser,
    conversation: SimConversation,
    seed: u64,
    progress: ReadProgress,
) {
    let observer = format!("final history read by {}", sim_user.user);
    workload.ledger.require_all_messages(&observer, conversation.id);
    let http = workload.http(&sim_user.tenant, &sim_user.user, seed);
    // Snapshot the cursors first, because other clients may see newer ones while a slow response is
    // in flight.
    let before = workload.ledger.read_cursors(conversation.id);
    let (read, receipts) =
        (http.history_after(conversation.id, 0).await, http.receipts(conversation.id).await);
    let mut inner = progress.inner.lock();
    inner.0 += 1;
    match read {
        Ok(messages) => {
            for message in &messages {
                workload.ledger.record_delivery(
                    &observer,
                    conversation.id,
                    message,
                    workload.now_ms(),
                );
            }
        }
        Err(error) => inner.1.push(format!("{observer}, {}: {error}", conversation.id)),
    }
    match receipts {
        Ok(receipts) => {
            workload.ledger.record_read_cursors(
                conversation.id,
                cursors(receipts),
                &before,
                workload.now_ms(),
            );
        }
        Err(error) => inner.1.push(format!("receipts of {}: {error}", conversation.id)),
    }
}
