//! Starts the automatic moves that [`topology::following`] proposes. A proposal waits for a quiet
//! moment, or until the next round of messages confirms it.

use std::collections::BTreeMap;
use std::time::Duration;

use shard_client::ShardClient;
use tokio::time::Instant;
use topology::following::cooldown;
use wire::{ConversationId, RegionId, ShardId, Slot};

use super::cache::ConversationCache;
use super::decide::Decider;
use super::entry::Entry;
use crate::mutants;
use crate::replication::watermark::ReplicationWatermark;

/// A conversation is quiet when it has not changed for this long.
const QUIET: Duration = Duration::from_secs(2);
/// Maximum number of moves that a shard starts between two ticks, which are a second apart.
const MOVES_PER_TICK_MAX: u8 = 4;
/// A conversation whose proposal does not fit or has expired gets another after its next round.
const PROPOSALS_MAX: usize = 256;
const PROPOSAL_LIFETIME: Duration = Duration::from_secs(60);

struct Proposal {
    to: ShardId,
    made_at: Instant,
    /// Every region must have the slots before this one, because a single-region conversation
    /// pauses until all of them have its move (M5).
    replicated_before: Slot,
    is_confirmed: bool,
}

/// The automatic moves out of one shard during one term.
pub(super) struct Following {
    proposals: BTreeMap<ConversationId, Proposal>,
    moves_since_tick: u8,
    watermark: ReplicationWatermark,
    shard_client: ShardClient,
}

impl Following {
    pub(super) fn new(watermark: ReplicationWatermark, shard_client: ShardClient) -> Self {
        Self { proposals: BTreeMap::new(), moves_since_tick: 0, watermark, shard_client }
    }

    /// Counts a new message that a member has sent through an edge of `region`.
    pub(super) fn on_message(
        &mut self,
        decider: &mut Decider,
        entry: &mut Entry,
        region: RegionId,
    ) {
        if is_pinned(entry) || !entry.senders.record(region) {
            return;
        }
        let id = entry.conversation.id();
        let earlier = self.proposals.remove(&id);
        if self.proposals.len() == PROPOSALS_MAX || !self.may_move(decider, entry) {
            return;
        }
        let Some(to) = entry.senders.better_shard(&decider.world, decider.shard) else { return };
        let proposal = match earlier {
            Some(earlier) => Proposal { to, is_confirmed: true, ..earlier },
            None => Proposal {
                to,
                made_at: Instant::now(),
                replicated_before: decider.pending.committed(),
                is_confirmed: false,
            },
        };
        self.advance(decider, entry, proposal);
    }

    pub(super) fn on_tick(&mut self, decider: &mut Decider, cache: &mut ConversationCache) {
        self.moves_since_tick = 0;
        for (id, proposal) in std::mem::take(&mut self.proposals) {
            if let Some(entry) = cache.entry(&id)
                && proposal.made_at.elapsed() < PROPOSAL_LIFETIME
                && self.may_move(decider, entry)
            {
                self.advance(decider, entry, proposal);
            }
        }
    }

    /// Starts the move, or keeps the proposal for later.
    fn advance(&mut self, decider: &mut Decider, entry: &mut Entry, proposal: Proposal) {
        let is_quiet = entry.committed_at.elapsed() >= QUIET
            && entry.committed_ver == entry.conversation.head_ver();
        let is_ready = self.watermark.wait_for(proposal.replicated_before)
            && (is_quiet || proposal.is_confirmed)
            && self.moves_since_tick < MOVES_PER_TICK_MAX
            && !decider.pending.is_backed_up();
        if !is_ready {
            self.proposals.insert(entry.conversation.id(), proposal);
        } else if let Some(change) = entry.conversation.follow(decider.context(), proposal.to) {
            self.moves_since_tick += 1;
            metrics::counter!("hearth_automatic_moves_total").increment(1);
            decider.apply(entry, vec![change]);
        }
    }

    /// Returns whether the tenant, the conversation's past and the state of the zone allow a move.
    /// During an outage users are not at their usual edges, so nothing follows them.
    fn may_move(&self, decider: &Decider, entry: &Entry) -> bool {
        let Decider { world, shard, .. } = decider;
        let conversation = &entry.conversation;
        let tenant = conversation.facts().and_then(|facts| world.tenancy(&facts.tenant));
        let cooldown = cooldown(conversation.location().placement.generation);
        let stayed = |since_ms| Duration::from_millis(decider.now_ms.saturating_sub(since_ms));
        let is_up = |region: &RegionId| self.shard_client.has_serving_core(*region);
        !is_pinned(entry)
            && tenant.is_some_and(|tenant| tenant.follow_members && tenant.home.is_none())
            && conversation.followed_ms().is_none_or(|since_ms| stayed(since_ms) >= cooldown)
            && decider.region == world.serving_home(shard)
            && world.zone(shard.zone).is_some_and(|zone| zone.regions.iter().all(is_up))
    }
}

fn is_pinned(entry: &Entry) -> bool {
    !entry.conversation.follows_members() && !mutants::is_active("pinned-home-follows")
}
