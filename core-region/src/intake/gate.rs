//! Authorizes requests to a shard. The peer's certificate determines its role and region, and the
//! topology determines what these may request. The checks are pure functions, and every frame of
//! every stream passes them before it reaches the owner task.

mod reservations;
#[cfg(test)]
mod tests;

use topology::World;
use topology::world::ServeDecision;
use wire::codec::Unknown;
use wire::command::{
    Actor, Command, MeshCommand, MlsCommand, Query, Refusal, ScrubTarget, UserCommand,
};
use wire::stream::ToOwner;
use wire::{ConversationId, ConversationKind, Durability, ErrorCode, NodeId, NodeRole, ShardId};

/// Returns whether the peer may open a stream to the shard. Its region must be in the zone or, for
/// an edge, be allowed to carry the zone's frames in transit.
#[must_use]
pub(crate) fn may_open(world: &World, shard: &ShardId, peer: &NodeId) -> bool {
    match peer.role {
        NodeRole::Core | NodeRole::Worker => {
            world.zone(shard.zone).is_some_and(|zone| zone.regions.contains(&peer.region))
        }
        NodeRole::Edge => matches!(world.edge_serves(peer.region, shard.zone), ServeDecision::Yes),
    }
}

/// Returns whether the node is a core in the shard's zone.
#[must_use]
pub(crate) fn may_own(world: &World, shard: &ShardId, node: &NodeId) -> bool {
    node.role == NodeRole::Core && may_open(world, shard, node)
}

/// Returns whether this node may forward a shard's feed to the peer: from the owner to a relaying
/// core, or from that core to the edges of its region or of a point of presence. The peer's region
/// must be allowed to store the zone's frames or to carry them in transit, which is sufficient
/// because a relay stores nothing.
#[must_use]
pub(crate) fn may_feed(
    world: &World,
    shard: &ShardId,
    owner: &NodeId,
    local: &NodeId,
    peer: &NodeId,
) -> bool {
    let is_next_hop = if local == owner {
        peer.role == NodeRole::Core
    } else {
        peer.role == NodeRole::Edge
            && (peer.region == local.region || world.is_point_of_presence(peer.region))
    };
    is_next_hop && world.edge_serves(peer.region, shard.zone) == ServeDecision::Yes
}

/// Checks a frame on a feed stream, where a peer may only subscribe to future changes.
///
/// # Errors
/// Returns the error to send to the peer.
pub(crate) fn check_feed(world: &World, shard: &ShardId, frame: &ToOwner) -> Result<(), Refusal> {
    match frame {
        ToOwner::Watch { conversation, after_ver: None, users, .. } if users.is_empty() => {
            check_shard(world, shard, conversation)
        }
        ToOwner::Command { .. }
        | ToOwner::Query { .. }
        | ToOwner::Watch { .. }
        | ToOwner::Signal { .. } => {
            Err(refuse(ErrorCode::Forbidden, "a feed stream only supports watching future changes"))
        }
        ToOwner::Unwatch { .. } | ToOwner::Unsupported { .. } | ToOwner::Unknown(_) => Ok(()),
    }
}

/// Checks that the peer may send this request on its stream to the shard.
///
/// # Errors
/// Returns the error to send to the peer.
pub(crate) fn check(
    world: &World,
    shard: &ShardId,
    peer: &NodeId,
    frame: &ToOwner,
) -> Result<(), Refusal> {
    if let Some(table) = reservations::external_id_table(world, frame) {
        return check_shard(world, shard, &table);
    }
    // Tables contain secrets, and an edge may be outside the zone.
    if let ToOwner::Query { conversation, .. } | ToOwner::Watch { conversation, .. } = frame
        && conversation.kind == ConversationKind::Registry
    {
        reject_edges(peer.role)?;
    }
    match frame {
        ToOwner::Command { actor, conversation, command, .. } => {
            check_shard(world, shard, conversation)?;
            check_command(world, shard, peer.role, conversation, actor, command)
        }
        ToOwner::Query { actor, conversation, query, .. } => {
            check_shard(world, shard, conversation)?;
            if matches!(query, Query::Entries { prefix, .. } if !is_edge_entry(conversation, prefix))
                || matches!(query, Query::ChangesOf { .. })
            {
                reject_edges(peer.role)?;
            }
            check_query(world, shard, conversation, actor.as_ref(), query)
        }
        ToOwner::Watch { conversation, .. } => {
            check_shard(world, shard, conversation)?;
            edges_only(peer.role, "only an edge may watch a conversation")
        }
        ToOwner::Signal { actor, conversation, .. } => {
            check_shard(world, shard, conversation)?;
            edges_only(peer.role, "only an edge may send signals")?;
            check_tenant_zone(world, shard, actor)
        }
        ToOwner::Unwatch { .. } | ToOwner::Unsupported { .. } | ToOwner::Unknown(_) => Ok(()),
    }
}

fn check_command(
    world: &World,
    shard: &ShardId,
    peer: NodeRole,
    conversation: &ConversationId,
    actor: &Actor,
    command: &Command,
) -> Result<(), Refusal> {
    match command {
        Command::User(command) => {
            check_tenant_zone(world, shard, actor)?;
            check_user_command(world, conversation, actor, command)
        }
        Command::Mesh(command) => {
            if !matches!(command, MeshCommand::Write(write) if is_edge_entry(conversation, &write.key))
            {
                reject_edges(peer)?;
            }
            if peer == NodeRole::Worker
                && (command.is_transfer()
                    || matches!(command, MeshCommand::Move { .. } | MeshCommand::UnpinHome))
            {
                return Err(refuse(ErrorCode::Forbidden, "a worker may not move conversations"));
            }
            check_mesh_command(world, shard, conversation, actor, command)
        }
        Command::DryRun { command, .. } => {
            require_supported(command.client_msg_id().is_some())?;
            check_command(world, shard, peer, conversation, actor, command)
        }
        Command::Unknown(unknown) => Err(unknown_type("a command", unknown)),
    }
}

/// Returns the error for a request from a newer node that this version does not support. The stream
/// stays open for other requests.
fn unknown_type(request_kind: &str, unknown: &Unknown) -> Refusal {
    let message = format!("this node does not support {request_kind} of kind {}", unknown.kind);
    Refusal::new(ErrorCode::UnknownType, message)
}

fn reads_inbox(query: &Query) -> bool {
    use Query::{ConversationCount, Inbox, InboxEntry, Leaves, Recent};
    matches!(
        query,
        Inbox { .. }
            | Recent { .. }
            | ConversationCount
            | Leaves { .. }
            | InboxEntry { .. }
            | Query::ThreadStates { .. }
            | Query::FollowedThreads { .. }
            | Query::Mentions { .. }
            | Query::Badges
    )
}

fn check_query(
    world: &World,
    shard: &ShardId,
    conversation: &ConversationId,
    actor: Option<&Actor>,
    query: &Query,
) -> Result<(), Refusal> {
    let is_user_stream = conversation.kind == ConversationKind::User;
    match (query, actor) {
        (Query::Unknown(unknown), _) => return Err(unknown_type("a query", unknown)),
        (_, None) if reads_inbox(query) => {
            return Err(refuse(ErrorCode::BadRequest, "an inbox can only be read by its user"));
        }
        (_, Some(_)) if reads_inbox(query) && !is_user_stream => {
            return Err(refuse(ErrorCode::BadRequest, "an inbox query must target a user stream"));
        }
        // The zone's table belongs to no tenant.
        (Query::Entries { .. }, _) if world.zone_table_id(shard.zone) == Some(*conversation) => {
            return Ok(());
        }
        (Query::Receipts { .. }, None) => {
            return Err(refuse(ErrorCode::BadRequest, "receipts can only be read by members"));
        }
        (
            Query::Inbox { .. }
            | Query::Recent { .. }
            | Query::ConversationCount
            | Query::Leaves { .. }
            | Query::ThreadStates { .. }
            | Query::InboxEntry { .. }
            | Query::Receipts { .. }
            | Query::History { .. }
            | Query::Thread { .. }
            | Query::Restrictions { .. }
            | Query::Invites
            | Query::InvitePreview { .. }
            | Query::May(_)
            | Query::Successors { .. }
            | Query::CountMembers { .. }
            | Query::Arrival { .. }
            | Query::Details { .. }
            | Query::Listing { .. }
            | Query::MlsGroup
            | Query::Handshake { .. }
            | Query::Membership
            | Query::Reactors { .. }
            | Query::Threads { .. }
            | Query::FollowedThreads { .. }
            | Query::Mentions { .. }
            | Query::Badges
            | Query::Changes { .. }
            | Query::ChangesOf { .. }
            | Query::Entries { .. }
            | Query::View { .. },
            _,
        ) => {}
        (
            Query::Person { .. }
            | Query::People { .. }
            | Query::MayAdd { .. }
            | Query::DeviceKeys { .. },
            None,
        ) => {
            return Err(refuse(
                ErrorCode::BadRequest,
                "a profile can only be read on behalf of a user",
            ));
        }
        (
            Query::Person { user } | Query::MayAdd { user } | Query::DeviceKeys { user },
            Some(actor),
        ) => {
            check_tenant_zone(world, shard, actor)?;
            return require_supported(
                world.user_stream_id(&actor.tenant, user) == Some(*conversation),
            );
        }
        (Query::People { .. }, Some(actor)) => {
            check_tenant_zone(world, shard, actor)?;
            return require_supported(world.is_directory_of(&actor.tenant, *conversation));
        }
    }
    let Some(actor) = actor else { return Ok(()) };
    check_tenant_zone(world, shard, actor)?;
    if is_user_stream && world.user_stream_id(&actor.tenant, &actor.user) != Some(*conversation) {
        return Err(refuse(ErrorCode::NotFound, "no such conversation"));
    }
    Ok(())
}

fn refuse(code: ErrorCode, message: &str) -> Refusal {
    Refusal::new(code, message)
}

/// Checks that the conversation can be in this shard. A conversation can be in any shard with its
/// zone and durability, and the owner redirects requests if it is in another one. User streams
/// never move.
fn check_shard(
    world: &World,
    shard: &ShardId,
    conversation: &ConversationId,
) -> Result<(), Refusal> {
    let original_shard = conversation.shard;
    let in_own_shard = original_shard == *shard;
    let may_move_here = (original_shard.zone, original_shard.durability)
        == (shard.zone, shard.durability)
        && conversation.kind != ConversationKind::User
        && world.has_shard(&original_shard);
    if (in_own_shard || may_move_here) && world.has_shard(shard) {
        Ok(())
    } else {
        Err(refuse(ErrorCode::NotFound, "no such conversation"))
    }
}

fn edges_only(role: NodeRole, message: &str) -> Result<(), Refusal> {
    match role {
        NodeRole::Edge => Ok(()),
        NodeRole::Core | NodeRole::Worker => Err(refuse(ErrorCode::Forbidden, message)),
    }
}

/// Edges keep MQTT sessions and the homes of new groups in the user's own stream, and may access no
/// other entries there.
fn is_edge_entry(conversation: &ConversationId, key: &str) -> bool {
    conversation.kind == ConversationKind::User
        && (wire::mqtt::owns_key(key) || key.starts_with(conversation::inbox::NEW_GROUP_PREFIX))
}

fn reject_edges(role: NodeRole) -> Result<(), Refusal> {
    match role {
        NodeRole::Core | NodeRole::Worker => Ok(()),
        NodeRole::Edge => Err(refuse(ErrorCode::Forbidden, "an edge may not send this request")),
    }
}

/// Checks that the actor's tenant is in the shard's zone. A tenant of another zone gets the same
/// error as for a conversation that does not exist.
fn check_tenant_zone(world: &World, shard: &ShardId, actor: &Actor) -> Result<(), Refusal> {
    match world.tenancy(&actor.tenant) {
        Some(tenant) if tenant.zone == shard.zone => Ok(()),
        _ => Err(refuse(ErrorCode::NotFound, "no such conversation")),
    }
}

/// Checks that a user command applies to this conversation. A derived conversation ID must match
/// the users in the command.
fn check_user_command(
    world: &World,
    id: &ConversationId,
    actor: &Actor,
    command: &UserCommand,
) -> Result<(), Refusal> {
    require_supported(match command {
        UserCommand::CreateGroup { .. } => id.kind.has_roles(),
        // In a direct conversation the sequencer rejects these, with `not_found` for third parties.
        UserCommand::ChangeMembers { .. }
        | UserCommand::ChangeSettings(_)
        | UserCommand::Leave { .. }
        | UserCommand::Invite { .. }
        | UserCommand::Join { .. }
        | UserCommand::JoinOpen { .. }
        | UserCommand::Restrict { .. }
        | UserCommand::RevokeInvites { .. } => id.kind.is_chat(),
        UserCommand::OpenDirect { with } => id.is_direct_of(&actor.tenant, &actor.user, with),
        UserCommand::PlaceDirect { with, shard } => {
            let record = world.direct_id(&actor.tenant, &actor.user, with);
            record.is_some_and(|plain| [plain, plain.encrypted()].contains(id))
                && shard.is_none_or(|it| it.zone == id.shard.zone && world.has_shard(&it))
        }
        UserCommand::Send(_)
        | UserCommand::SendAfter { .. }
        | UserCommand::Amend { .. }
        | UserCommand::Pin { .. } => id.kind != ConversationKind::User,
        UserCommand::Mls(MlsCommand::Claim(user)) => {
            world.user_stream_id(&actor.tenant, user) == Some(*id)
        }
        // The sequencer checks the kind of conversation, and that a user stream is the actor's.
        UserCommand::Mls(_) => id.kind.is_chat() || id.kind == ConversationKind::User,
        UserCommand::RemoveReactions { .. }
        | UserCommand::Follow { .. }
        | UserCommand::Stream { .. } => id.kind.is_chat(),
        UserCommand::Register
        | UserCommand::SignIn
        | UserCommand::AdoptName(_)
        | UserCommand::ChangeProfile(_)
        | UserCommand::Configure { .. }
        | UserCommand::ChangeThread { .. }
        | UserCommand::Block { since: None, .. } => {
            world.user_stream_id(&actor.tenant, &actor.user) == Some(*id)
        }
        UserCommand::Block { user, since: Some(_), .. } => {
            id.is_direct_of(&actor.tenant, &actor.user, user)
        }
    })
}

/// Like [`check_user_command`], but for mesh commands. Moves are requested by nodes, not on
/// behalf of a user.
fn check_mesh_command(
    world: &World,
    shard: &ShardId,
    id: &ConversationId,
    actor: &Actor,
    command: &MeshCommand,
) -> Result<(), Refusal> {
    require_supported(match command {
        MeshCommand::AcceptTransfer { .. } => id.kind != ConversationKind::User,
        MeshCommand::ExpectTransfer(transfer) => {
            id.kind != ConversationKind::User
                && shard.durability == Durability::MultiRegion
                && (transfer.from.zone, transfer.from.durability) == (shard.zone, shard.durability)
        }
        MeshCommand::Move { to } => id.kind != ConversationKind::User && world.has_shard(to),
        MeshCommand::UnpinHome => id.kind != ConversationKind::User,
        MeshCommand::NoteJoined { .. }
        | MeshCommand::NoteLeft { .. }
        | MeshCommand::NoteActive { .. }
        | MeshCommand::NoteConsented { .. }
        | MeshCommand::NoteMessage(_) => {
            check_tenant_zone(world, shard, actor)?;
            world.user_stream_id(&actor.tenant, &actor.user) == Some(*id)
        }
        MeshCommand::Post(_)
        | MeshCommand::PostParts(_)
        | MeshCommand::Administer { .. }
        | MeshCommand::AppointSuccessor { .. } => {
            check_tenant_zone(world, shard, actor)?;
            id.kind.has_roles()
        }
        MeshCommand::ResetText { .. } => {
            check_tenant_zone(world, shard, actor)?;
            id.kind.has_roles() || world.user_stream_id(&actor.tenant, &actor.user) == Some(*id)
        }
        MeshCommand::Close => {
            check_tenant_zone(world, shard, actor)?;
            world.zone_table_id(shard.zone) != Some(*id)
        }
        // This changes nothing that a reader can see, so it needs no tenant.
        MeshCommand::Scrub { target: ScrubTarget::Superseded { .. }, .. } => true,
        MeshCommand::Scrub { .. } => return check_tenant_zone(world, shard, actor),
        MeshCommand::Remove { .. } | MeshCommand::Expire { .. } => {
            check_tenant_zone(world, shard, actor)?;
            id.kind.is_chat()
        }
        MeshCommand::NoteBlocked { user, .. } => {
            check_tenant_zone(world, shard, actor)?;
            id.is_direct_of(&actor.tenant, &actor.user, user)
        }
        MeshCommand::Write(_) if world.zone_table_id(shard.zone) == Some(*id) => true,
        MeshCommand::Write(write) => {
            check_tenant_zone(world, shard, actor)?;
            let user_stream = world.user_stream_id(&actor.tenant, &actor.user);
            let table = world.table_id(&actor.tenant, &write.table);
            user_stream == Some(*id) || table.is_some_and(|root| id.is_on_path(root, &write.key))
        }
        MeshCommand::NoteGroup { .. } => world.is_directory_of(&actor.tenant, *id),
        MeshCommand::CreateDefaultGroup(_) => world.default_group_id(&actor.tenant) == Some(*id),
        MeshCommand::NoteListed { .. } => {
            check_tenant_zone(world, shard, actor)?;
            let root = world.directory_id(&actor.tenant, &actor.user);
            root.is_some_and(|root| id.is_on_path(root, actor.user.as_str()))
        }
    })
}

fn require_supported(allowed: bool) -> Result<(), Refusal> {
    if allowed {
        Ok(())
    } else {
        Err(refuse(ErrorCode::BadRequest, "this conversation does not support the request"))
    }
}
