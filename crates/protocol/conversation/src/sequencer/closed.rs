//! Closed conversations, and the ids that cannot be members.

use wire::change::{Closed, Event};
use wire::command::{Actor, Command, MeshCommand, Refusal};
use wire::{ConversationKind, ErrorCode, UserId};

use super::{Conversation, Decision, Outcome, not_found};
use crate::moving::DecisionContext;
use crate::people::Person;
use crate::rights::check_not_app;

impl Conversation {
    /// Returns whether this conversation was erased, by itself or with its user or tenant.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn close(&mut self) {
        (self.is_closed, self.person) = (true, Person::default());
    }

    pub(super) fn check_open(&self) -> Result<(), Refusal> {
        if self.is_closed { Err(self.closed_error()) } else { Ok(()) }
    }

    fn closed_error(&self) -> Refusal {
        if self.id.kind == ConversationKind::User {
            Refusal::new(ErrorCode::Erased, "this user has been erased")
        } else {
            not_found()
        }
    }

    /// Checks that the conversation does not belong to another tenant, even if it is closed.
    pub(super) fn check_tenant(&self, actor: &Actor) -> Result<(), Refusal> {
        let is_foreign = self.facts.as_ref().is_some_and(|facts| facts.tenant != actor.tenant);
        if is_foreign { Err(not_found()) } else { Ok(()) }
    }

    pub(super) fn decide_close(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
    ) -> Result<Decision, Refusal> {
        self.check_tenant(actor)?;
        if self.is_closed {
            return Ok(Decision::AlreadyApplied(Outcome::Noted));
        }
        // The other kinds have derived ids, and can hold data without having been created.
        if self.id.kind.has_roles() && self.facts.is_none() {
            return Err(not_found());
        }
        Ok(self.commit(context, Event::Closed(Closed { tenant: actor.tenant.clone() })))
    }

    /// Returns the decision of a closed conversation, or `None` if the usual rules apply.
    pub(super) fn decide_if_closed(&self, command: &Command) -> Option<Decision> {
        if !self.is_closed {
            return None;
        }
        let rejected = Some(Decision::Reject(self.closed_error()));
        let ignored = Some(Decision::AlreadyApplied(Outcome::Noted));
        let Command::Mesh(command) = command else { return rejected };
        match command {
            MeshCommand::Close | MeshCommand::Scrub { .. } | MeshCommand::AcceptTransfer { .. } => {
                None
            }
            // An error would stall a log consumer, which also serves the other tenants.
            MeshCommand::Write(_) if self.id.kind == ConversationKind::Registry => ignored,
            // Services delete the user's entries after the stream is closed.
            MeshCommand::Write(write) if write.value.is_none() => {
                ignored.filter(|_| self.entry_since(&write.key).is_none())
            }
            MeshCommand::NoteLeft { .. }
            | MeshCommand::NoteActive { .. }
            | MeshCommand::NoteConsented { .. }
            | MeshCommand::NoteMessage(_)
            | MeshCommand::NoteBlocked { .. }
            | MeshCommand::NoteGroup { .. }
            | MeshCommand::CreateDefaultGroup(_)
            | MeshCommand::NoteListed { .. } => ignored,
            // The sender of a rejected `NoteJoined` has the user removed from that conversation.
            MeshCommand::NoteJoined { .. }
            | MeshCommand::Write(_)
            | MeshCommand::Post(_)
            | MeshCommand::PostParts(_)
            | MeshCommand::Remove { .. }
            | MeshCommand::Administer { .. }
            | MeshCommand::AppointSuccessor { .. }
            | MeshCommand::ResetText { .. }
            | MeshCommand::Expire { .. }
            | MeshCommand::ExpectTransfer(_)
            | MeshCommand::Move { .. }
            | MeshCommand::UnpinHome => rejected,
        }
    }

    /// Returns whether a stranded event is dropped because the conversation is closed. The erasure
    /// of a user still needs to know where they were a member.
    pub(super) fn is_closed_to(&self, stranded: &Event) -> bool {
        self.is_closed && !matches!(stranded, Event::Created(_) | Event::Scrubbed(_))
    }
}

/// Checks that no reserved id is among the users whom a request makes members.
pub(super) fn check_not_reserved(users: &[UserId]) -> Result<(), Refusal> {
    if let Some(user) = users.iter().find(|user| user.is_erased() || user.is_everyone()) {
        return Err(Refusal::new(
            ErrorCode::BadRequest,
            format!("the user id \"{user}\" is reserved"),
        ));
    }
    users.iter().try_for_each(check_not_app)
}
