//! A frozen group rejects every change except those of the tenant's application.

use wire::change::Authority;
use wire::command::Refusal;

use super::{Action, Policy, Standing, forbidden};

impl Standing {
    /// Returns the standing for a read, or for a change that was accepted before the freeze.
    pub(crate) fn ignoring_freeze(self) -> Self {
        Self { policy: Policy { is_frozen: false, ..self.policy }, ..self }
    }

    pub(crate) fn check_unfrozen(&self) -> Result<(), Refusal> {
        if self.policy.is_frozen && !self.is_app && self.authority != Authority::Restore {
            return Err(forbidden("this conversation is frozen"));
        }
        Ok(())
    }
}

impl Action {
    /// Returns whether the action remains possible in a frozen group. A new action does not.
    pub(super) fn survives_freeze(self) -> bool {
        matches!(
            self,
            Self::ViewDetails
                | Self::Read
                | Self::ListReactors
                | Self::ManageKeys
                | Self::Subscribe
                // For an existing group this is a retry.
                | Self::CreateGroup
                // The freeze is checked after the link, so that an invalid one reveals nothing.
                | Self::UseInvite
        )
    }
}
