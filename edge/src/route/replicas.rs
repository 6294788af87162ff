//! Selects and queries a read replica of a shard.

use std::sync::Arc;
use std::time::Duration;

use telemetry::trace::{Kind, Span};
use tokio::time::timeout;
use topology::placement::{self, LiveNodes};
use wire::change::Home;
use wire::command::{Answer, UserCommand};
use wire::stream::{FromOwner, Purpose, ToReplica};
use wire::{ConversationId, Durability, NodeId, NodeRole, RegionId, ShardId, TenantId, ZoneId};

use super::feed::{Feed, Watches as _};
use super::{OwnerRequest, Route};

/// A round trip that takes longer than this is worth avoiding.
const NEAR_ROUND_TRIP_MAX: Duration = Duration::from_millis(10);
/// By this time the original home has redirected the request itself.
const LOCATE_TIMEOUT: Duration = Duration::from_millis(500);

impl<F: Feed> Route<F> {
    /// Returns whether some core of the zone is far from this edge.
    pub(crate) fn is_distant(&self, zone: ZoneId) -> bool {
        let Some(zone) = self.env.world.zone(zone) else { return false };
        let members = self.env.mesh.membership().borrow().clone();
        let nodes = members.nodes.keys();
        nodes
            .filter(|node| node.role == NodeRole::Core && zone.regions.contains(&node.region))
            .any(|core| self.env.mesh.min_rtt(core) > Some(NEAR_ROUND_TRIP_MAX))
    }

    /// Returns a core in the nearest region that stores the conversation.
    /// Returns `None` if the owner of a single-region shard or zone is in that region, because the
    /// owner reads only there anyway.
    pub(crate) fn replica_of(self: &Arc<Self>, conversation: &ConversationId) -> Option<NodeId> {
        let shard = self.homes.shard_of(conversation);
        // The rows of a moved single-region conversation span shards, and one replica cannot
        // determine which are valid.
        if shard.durability == Durability::Region && shard != conversation.shard {
            return None;
        }
        let regions = &self.env.world.zone(shard.zone)?.regions;
        // The replica that knows the head does not change with a move.
        let replica = self.nearest_replica(&conversation.shard)?;
        let is_owner_local = (shard.durability == Durability::Region || regions.len() == 1)
            && self.is_served_in(conversation, replica.region);
        (!is_owner_local).then_some(replica)
    }

    fn nearest_replica(&self, shard: &ShardId) -> Option<NodeId> {
        let members = self.env.mesh.membership().borrow().clone();
        let live = LiveNodes::from_view(members.draining_flags());
        let regions = &self.env.world.zone(shard.zone)?.regions;
        let nearest = self.env.world.nearest_first(self.env.mesh.node().region, regions);
        nearest.into_iter().find_map(|region| placement::voter(shard, region, &live))
    }

    /// Returns the region near which a tenant's new conversation belongs. That is this edge's, but a
    /// single-region conversation must not be placed in a region that is down.
    pub(crate) fn origin(&self, tenant: &TenantId, durability: Durability) -> RegionId {
        let (world, own) = (&self.env.world, self.env.node.region);
        let zone = world.zone_of(tenant).filter(|_| durability == Durability::Region);
        let regions: Vec<_> = zone.iter().flat_map(|zone| zone.active_regions()).collect();
        let mut nearest = world.nearest_first(own, &regions).into_iter();
        nearest.find(|region| self.placement.borrow().has_serving_core(*region)).unwrap_or(own)
    }

    /// Returns the live cores that [`Self::replica_of`] can select at any edge, except those whose
    /// link to this edge has gone silent.
    pub(crate) fn all_replicas(&self, shard: &ShardId) -> Vec<NodeId> {
        let zone = self.env.world.zone(shard.zone).filter(|zone| zone.regions.len() > 1);
        let members = self.env.mesh.membership().borrow().clone();
        let live = LiveNodes::from_view(members.draining_flags());
        let regions = zone.iter().flat_map(|zone| zone.regions.iter());
        let mut silent = self.env.mesh.links();
        silent.retain(|link| link.rtt.is_some() && !link.up);
        regions
            .filter_map(|region| placement::voter(shard, *region, &live))
            .filter(|core| silent.iter().all(|link| link.peer != *core))
            .collect()
    }

    /// Returns whether the conversation's owner is known to be in this region.
    pub(crate) fn is_served_in(self: &Arc<Self>, id: &ConversationId, region: RegionId) -> bool {
        self.link(&self.homes.shard_of(id)).acting_region() == Some(region)
    }

    /// Follows a move that a replica has reported, unless it is known.
    pub(crate) fn learn_home(self: &Arc<Self>, conversation: ConversationId, home: Home) {
        if self.homes.shard_of(&conversation) != home.shard {
            self.follow_move(conversation, home);
        }
    }

    /// Asks the nearest replica, once, whether a conversation that this edge does not watch has
    /// moved. A request to a distant original home is then rerouted before that home responds. Asks
    /// again while the presumed home is lost, because it cannot redirect.
    pub(super) fn locate(self: &Arc<Self>, conversation: ConversationId, request: &OwnerRequest) {
        let Some(reader) = request.actor() else { return };
        let is_creation = matches!(
            request,
            OwnerRequest::Command(
                _,
                UserCommand::CreateGroup { .. }
                    | UserCommand::PlaceDirect { .. }
                    | UserCommand::OpenDirect { .. },
                _
            )
        );
        if is_creation
            || !conversation.kind.is_chat()
            || self.interest(&conversation, |interest| interest.has(&conversation))
        {
            return;
        }
        let shard = self.homes.shard_of(&conversation);
        let is_lost = shard.durability == Durability::Region
            && !self.placement.borrow().has_serving_core(shard.home);
        let replica = if is_lost {
            self.nearest_replica(&shard)
        } else if shard.home == self.env.node.region || self.homes.contains(&conversation) {
            return;
        } else {
            self.homes.assume_original(conversation);
            let is_distant = self.is_distant(shard.zone);
            self.replica_of(&conversation).filter(|it| it.region != shard.home && is_distant)
        };
        let Some(replica) = replica else { return };
        let read = ToReplica::Locate { rid: 1, reader: reader.clone(), conversation };
        let route = self.clone();
        self.env.tasks.spawn_until_stop("locate", async move {
            let answer = timeout(LOCATE_TIMEOUT, route.query_replica(&replica, read)).await;
            if let Ok(Some(Answer::Moving(home))) = answer {
                route.learn_home(conversation, home);
            }
        });
    }

    pub(crate) async fn query_replica(&self, replica: &NodeId, read: ToReplica) -> Option<Answer> {
        let _span = Span::child_of(
            telemetry::trace::current(),
            "replica.read",
            Kind::Client,
            &self.env.node,
        );
        let channel = self.env.mesh.open(replica, Purpose::Replica).await.ok()?;
        let (mut sender, mut receiver) = channel.split();
        sender.send(read.to_bytes()).await.ok()?;
        match FromOwner::from_bytes(&receiver.recv().await.ok()??) {
            Ok(FromOwner::Reply { result: Ok(answer), .. }) => Some(answer),
            Ok(_) | Err(_) => None,
        }
    }
}

/// Returns the conversation version that a response reflects, if it has one.
pub(crate) fn shown_ver(answer: &Answer) -> Option<u64> {
    match answer {
        Answer::Ack(ack) => Some(ack.ver),
        Answer::View { view, .. } => Some(view.head_ver),
        Answer::History { head_ver, .. }
        | Answer::Changes { head_ver, .. }
        | Answer::Membership { head_ver, .. }
        | Answer::InboxEntry { head_ver, .. }
        | Answer::Inbox { head_ver, .. } => Some(*head_ver),
        Answer::Noted
        | Answer::Watching { .. }
        | Answer::Positions(_)
        | Answer::Moving(_)
        | Answer::TransferAccepted { .. }
        | Answer::Recent { .. }
        | Answer::ConversationCount(_)
        | Answer::Leaves(_)
        | Answer::Threads { .. }
        | Answer::ThreadStates(_)
        | Answer::FollowedThreads { .. }
        | Answer::Mentions { .. }
        | Answer::Receipts { .. }
        | Answer::Invited { .. }
        | Answer::Restrictions { .. }
        | Answer::Invites(_)
        | Answer::Successors(_)
        | Answer::MemberCount(_)
        | Answer::MlsGroup { .. }
        | Answer::Handshake(_)
        | Answer::DeviceKeys(_)
        | Answer::Published(_)
        | Answer::RateLimited { .. }
        | Answer::Claimed(_)
        | Answer::Named(_)
        | Answer::InvitePreview { .. }
        | Answer::Reactors { .. }
        | Answer::Person(_)
        | Answer::Blocked { .. }
        | Answer::Direct { .. }
        | Answer::Configured(_)
        | Answer::People { .. }
        | Answer::Split(_)
        | Answer::Scrubbed { .. }
        | Answer::Entries { .. }
        | Answer::Unknown(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_shows_the_version_of_its_head() {
        assert_eq!(shown_ver(&Answer::Changes { changes: Vec::new(), head_ver: 7 }), Some(7));
        assert_eq!(shown_ver(&Answer::Noted), None);
    }
}
