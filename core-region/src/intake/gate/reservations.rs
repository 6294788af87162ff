//! The only access that edges have to a tenant's tables.

use conversation::external_ids;
use topology::World;
use wire::ConversationId;
use wire::command::{Command, MeshCommand, Query};
use wire::stream::ToOwner;

/// Returns the table if `app:` reads or adds the reservation of one of its external ids. An edge
/// may do that, but cannot replace or remove a reservation.
pub(super) fn external_id_table(world: &World, frame: &ToOwner) -> Option<ConversationId> {
    let (actor, id, key) = if let ToOwner::Query { actor, conversation, query, .. } = frame
        && let Query::Entries { prefix, .. } = query
    {
        (actor.as_ref()?, conversation, prefix)
    } else if let ToOwner::Command { actor, conversation, command, .. } = frame
        && let Command::Mesh(MeshCommand::Write(write)) = command
        && write.if_match == Some(0)
        && write.table == external_ids::table(&write.key)?
    {
        (actor, conversation, &write.key)
    } else {
        return None;
    };
    let table = world.table_id(&actor.tenant, &external_ids::table(key)?)?;
    (actor.is_app() && id.is_on_path(table, key)).then_some(*id)
}
