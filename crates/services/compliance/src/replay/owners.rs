//! Keeps a group for an owner whom the backup does not know. A [stand-in](stand_in) takes their place,
//! so that the previous owner can go without a successor being chosen. It stays only while the
//! group has no other owner, and hands the group over when the user appears.

use boxed_async::boxed_async;
use serde::de::IgnoredAny;
use service::decisions::{Action, Decision, Entry, Person};
use service::succession::{Departure, Succession};
use wire::change::{RestrictionKind, Role};
use wire::command::{Administration, Refusal};
use wire::{ConversationId, ErrorCode};

use super::conversations::set_role;
use super::{Replay, is_final};
use crate::archive::found;
use crate::later::stand_in;
use crate::restores::DEFERRED_TABLE;

#[boxed_async]
impl Replay<'_> {
    /// Defers the appointment of an unknown owner, or withdraws it if the entry ends their ownership.
    pub(super) async fn track_owner(&self, entry: &Entry) -> Result<(), Refusal> {
        let Decision::Conversation { id, by, action } = &entry.decision else { return Ok(()) };
        let (Action::SetRole { user, .. }
        | Action::Remove { user }
        | Action::Restrict { user, kind: Some(RestrictionKind::Ban), .. }) = action
        else {
            return Ok(());
        };
        let table = self.shared.context.table(self.tenant, DEFERRED_TABLE);
        let key = key(*id, user);
        if appointment(entry).is_none() {
            return table.update::<Entry>(&key, |_| Ok(None)).await.map(drop);
        }
        if self.resolve(user).await?.is_some() {
            return Ok(());
        }
        let added = found(self.administer(*id, by, set_role(stand_in(), Role::Owner)).await)?;
        if added.is_none() || self.is_erased(user).await? {
            return Ok(());
        }
        table.put(&key, entry).await
    }

    /// Completes the deferred appointment of a user who has appeared or was erased.
    pub(super) async fn hand_over(
        &self,
        id: ConversationId,
        person: &Person,
    ) -> Result<(), Refusal> {
        if !self.is_erased(person).await?
            && self.is_member(id, stand_in()).await?
            && let Some(user) = self.resolve(person).await?
        {
            let appoint = set_role(user.clone(), Role::Owner);
            match self.repeat_as(id, stand_in(), appoint.clone()).await {
                // An admin could ban the owner while they were not a member.
                Err(error) if error.code == ErrorCode::Forbidden => {
                    let lift = Administration::Restrict { user, kind: None, until_ms: None };
                    ignore_final(self.repeat_as(id, stand_in(), lift).await)?;
                    ignore_final(self.repeat_as(id, stand_in(), appoint).await)?;
                }
                outcome => ignore_final(outcome)?,
            }
        }
        self.dismiss_stand_in(id, Some(key(id, person))).await
    }

    /// Makes the stand-in leave, unless the group needs it for an appointment other than `completed`.
    pub(super) async fn dismiss_stand_in(
        &self,
        id: ConversationId,
        completed: Option<String>,
    ) -> Result<(), Refusal> {
        let has_owner = match self.has_lasting_owner(id).await {
            Ok(has_owner) => has_owner,
            Err(error) => return ignore_final(Err(error)),
        };
        if !has_owner {
            let table = self.shared.context.table(self.tenant, DEFERRED_TABLE);
            let (deferred, topic) = (table.list::<IgnoredAny>("").await?, topic(id));
            if deferred
                .iter()
                .any(|(key, _)| key.ends_with(&topic) && Some(key) != completed.as_ref())
            {
                return Ok(());
            }
        }
        let succession = Succession::new(&self.shared.context, self.tenant, &stand_in());
        ignore_final(succession.depart(id, Departure::Leave).await)
    }

    /// Erased owners are still members, because their erasures wait for the replay.
    async fn has_lasting_owner(&self, id: ConversationId) -> Result<bool, Refusal> {
        let mut except = vec![stand_in()];
        while let Some(owner) = self.find_owner(id, &except).await? {
            let person = Person::new(&self.shared.context.world, self.tenant, &owner)?;
            if !self.is_erased(&person).await? {
                return Ok(true);
            }
            except.push(owner);
        }
        Ok(false)
    }
}

/// Returns the group and the user if an entry appoints an owner.
pub(super) fn appointment(entry: &Entry) -> Option<(ConversationId, &Person)> {
    let Decision::Conversation { id, action, .. } = &entry.decision else { return None };
    let Action::SetRole { user, role: Role::Owner } = action else { return None };
    Some((*id, user))
}

fn key(id: ConversationId, user: &Person) -> String {
    format!("{}/{}", user.stream, topic(id))
}

fn topic(id: ConversationId) -> String {
    format!("{id}/owner")
}

/// The stand-in may have left already, or the group may no longer exist.
fn ignore_final(outcome: Result<(), Refusal>) -> Result<(), Refusal> {
    outcome.or_else(|error| if is_final(&error) { Ok(()) } else { Err(error) })
}
