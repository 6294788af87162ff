//! Repeats a change of a conversation with a command to its owner.

use boxed_async::boxed_async;
use service::decisions::{Action, Decision, Entry, Person};
use tasks::clock::unix_ms;
use wire::change::{Authority, Change, RestrictionKind, Role, StreamPosition};
use wire::command::{
    Administration, Amendment, Answer, Draft, MeshCommand, Query, Refusal, UserCommand,
};
use wire::{ClientMsgId, ConversationId, ErrorCode, UserId};

use super::{Replay, is_final, settings};
use crate::archive::found;
use crate::later::stand_in;

const LOST_EDIT: &str = "[This message was edited. Its new text was lost in a restore.]";

#[boxed_async]
impl Replay<'_> {
    /// Returns whether the backup contains the change that an entry was derived from.
    pub(super) async fn is_in_history(&self, entry: &Entry) -> Result<bool, Refusal> {
        let Some((id, position)) = origin(entry) else { return Ok(false) };
        Ok(self.change_at(id, position).await?.is_some())
    }

    pub(super) async fn act(
        &self,
        id: ConversationId,
        by: &Person,
        action: Action,
    ) -> Result<(), Refusal> {
        match action {
            Action::Delete { seq, sent } => self.delete(id, by, seq, sent).await,
            Action::Edit { seq, sent } => self.withdraw_text(id, by, seq, sent).await,
            Action::SetForGroup(setting) => {
                self.administer(id, by, settings::group_command(setting)).await
            }
            Action::SetForUser(setting) => {
                self.send(id, self.require(by).await?, settings::user_command(setting)).await
            }
            Action::Remove { user } => self.remove(id, by, &user).await,
            Action::SetRole { user, role } => {
                let Some(user) = self.resolve(&user).await? else { return Ok(()) };
                self.administer(id, by, set_role(user, role)).await
            }
            Action::Restrict { user, mut kind, mut until_ms } => {
                if until_ms.is_some_and(|until_ms| until_ms <= unix_ms()) {
                    if kind == Some(RestrictionKind::Ban) {
                        self.remove(id, by, &user).await?;
                    }
                    (kind, until_ms) = (None, None);
                }
                // Their erasure would not find the id in a group that they were never in.
                if self.is_erased(&user).await? {
                    return Ok(());
                }
                let user = self.require(&user).await?;
                self.administer(id, by, Administration::Restrict { user, kind, until_ms }).await
            }
            Action::Block { user, active } => {
                let (by, user) = (self.require(by).await?, self.require(&user).await?);
                self.send(id, by, UserCommand::Block { user, active, since: None }).await
            }
            Action::RevokeInvite { key } => {
                self.administer(id, by, Administration::RevokeInvite(key)).await
            }
        }
    }

    /// Removes a text that its author has replaced, because it may have been a secret. The message
    /// is deleted if it is encrypted or can no longer be edited.
    async fn withdraw_text(
        &self,
        id: ConversationId,
        by: &Person,
        seq: u64,
        sent: StreamPosition,
    ) -> Result<(), Refusal> {
        let change = self.change_at(id, sent).await?;
        let Some(message) = change.as_ref().and_then(|it| it.event.message()) else {
            return Ok(());
        };
        let client_msg_id = request_id();
        let notice = Draft::text(client_msg_id.clone(), LOST_EDIT);
        if message.draft.body == notice.body {
            return Ok(());
        }
        let amendment = Amendment::Edit(notice.into());
        let command = UserCommand::Amend { client_msg_id, seq, amendment };
        match self.send(id, message.sender.clone(), command).await {
            Err(error) if is_final(&error) => self.delete(id, by, seq, sent).await,
            outcome => outcome,
        }
    }

    async fn delete(
        &self,
        id: ConversationId,
        by: &Person,
        seq: u64,
        sent: StreamPosition,
    ) -> Result<(), Refusal> {
        let change = self.change_at(id, sent).await?;
        let message = change.as_ref().and_then(|change| change.event.message());
        if message.is_none_or(|it| it.revision.as_ref().is_some_and(|it| it.deleted)) {
            return Ok(());
        }
        let by = if self.is_erased(by).await? { None } else { self.resolve(by).await? };
        let remove = |by| {
            let command = MeshCommand::Remove { client_msg_id: request_id(), seq };
            self.shared.context.command(id, self.actor(by), command)
        };
        match remove(by.unwrap_or_else(UserId::erased)).await {
            // A salvaged deletion can follow a freeze.
            Err(it) if it.code == ErrorCode::Forbidden => remove(UserId::erased()).await.map(drop),
            answer => answer.map(drop),
        }
    }

    async fn remove(
        &self,
        id: ConversationId,
        by: &Person,
        member: &Person,
    ) -> Result<(), Refusal> {
        let Some(user) = self.resolve(member).await? else { return Ok(()) };
        let change =
            Administration::ChangeMembers { add: vec![], remove: vec![user], roles: vec![] };
        self.administer(id, by, change).await
    }

    /// Repeats a change, whatever its author's rights are in the backup. It names the author only if
    /// they are a member, because their erasure would not find the group otherwise.
    pub(super) async fn administer(
        &self,
        id: ConversationId,
        by: &Person,
        change: Administration,
    ) -> Result<(), Refusal> {
        if let Some(by) = self.resolve(by).await?
            && (by.is_app() || self.is_member(id, by.clone()).await?)
        {
            return self.repeat_as(id, by, change).await;
        }
        self.repeat_as(id, stand_in(), change).await
    }

    pub(super) async fn repeat_as(
        &self,
        id: ConversationId,
        by: UserId,
        change: Administration,
    ) -> Result<(), Refusal> {
        let command =
            MeshCommand::Administer { authority: Authority::Restore, change, barred: Vec::new() };
        self.shared.context.command(id, self.actor(by), command).await.map(drop)
    }

    pub(super) async fn is_member(
        &self,
        id: ConversationId,
        user: UserId,
    ) -> Result<bool, Refusal> {
        match self.shared.context.query(id, Some(self.actor(user)), Query::Membership).await {
            Err(it) if [ErrorCode::NotAMember, ErrorCode::NotFound].contains(&it.code) => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    pub(super) async fn find_owner(
        &self,
        id: ConversationId,
        except: &[UserId],
    ) -> Result<Option<UserId>, Refusal> {
        let mut members_after = None;
        loop {
            let query = Query::Details { members_after };
            let answer = self.shared.context.query(id, Some(self.actor(stand_in())), query).await?;
            let Answer::View { view, .. } = answer else { return Err(incomplete()) };
            if let Some(owner) = view
                .members
                .iter()
                .find(|it| it.role == Role::Owner && !except.contains(&it.user_id))
            {
                return Ok(Some(owner.user_id.clone()));
            }
            members_after = view.members_next;
            if members_after.is_none() {
                return Ok(None);
            }
        }
    }

    pub(super) async fn send(
        &self,
        id: ConversationId,
        by: UserId,
        command: UserCommand,
    ) -> Result<(), Refusal> {
        self.shared.context.command(id, self.actor(by), command).await.map(drop)
    }

    async fn require(&self, person: &Person) -> Result<UserId, Refusal> {
        let unknown = || Refusal::new(ErrorCode::Conflict, "the backup does not have this user");
        self.resolve(person).await?.ok_or_else(unknown)
    }

    /// Returns the change at a position, if it is part of the restored history.
    async fn change_at(
        &self,
        id: ConversationId,
        position: StreamPosition,
    ) -> Result<Option<Change>, Refusal> {
        let query = Query::Changes { after_ver: position.ver.saturating_sub(1), limit: 1 };
        let Some(answer) = found(self.shared.context.query(id, None, query).await)? else {
            return Ok(None);
        };
        let Answer::Changes { changes, head_ver } = answer else { return Err(incomplete()) };
        if head_ver < position.ver {
            return Ok(None);
        }
        let change = changes.into_iter().next().ok_or_else(incomplete)?.change.into_change();
        Ok((change.epoch == position.epoch).then_some(change))
    }
}

/// Returns the change that a user's decision was derived from.
fn origin(entry: &Entry) -> Option<(ConversationId, StreamPosition)> {
    let (Decision::Conversation { id, .. }
    | Decision::DeviceDeletion { stream: id, .. }
    | Decision::IdentityReplacement { stream: id, .. }) = entry.decision
    else {
        return None;
    };
    Some((id, entry.position?))
}

pub(super) fn set_role(user: UserId, role: Role) -> Administration {
    let add = if role == Role::Owner { vec![user.clone()] } else { Vec::new() };
    Administration::ChangeMembers { add, remove: vec![], roles: vec![(user, role)] }
}

fn request_id() -> ClientMsgId {
    let id = format!("restore-{:016x}", rand::random::<u64>());
    ClientMsgId::new(id).expect("a short ASCII id is valid")
}

pub(super) fn incomplete() -> Refusal {
    Refusal::new(ErrorCode::HomeUnavailable, "the conversation cannot be read yet")
}
