//! A code works only while the admin who issued it could issue it again. A suspension pauses their
//! codes, and a demotion, erasure or sign-out ends them.

use boxed_async::boxed_async;
use conversation::rights::{self, Action};
use service::staff::{self, Staff};
use service::{Call, revocations};
use wire::UserId;
use wire::command::{Actor, Refusal};
use wire::revocation::Issued;

use crate::account::Grantor;
use crate::tables::{Accounts, GRANTORS};

/// A caller whose token has the role `tenant_admin`.
pub(crate) struct Admin {
    pub(crate) actor: Actor,
    issued_ms: u64,
}

impl Admin {
    pub(crate) fn of(call: &Call) -> Result<Self, Refusal> {
        call.require(Action::AdministerAccounts)?;
        Ok(Self { actor: call.actor()?, issued_ms: call.issued()?.user_ms })
    }

    /// Returns `forbidden` after a demotion that the edge does not know yet. The caller could
    /// otherwise use those seconds to regain the role.
    pub(crate) fn confirm(&self, staff: &Staff) -> Result<(), Refusal> {
        if !self.actor.user.is_account() {
            return Ok(());
        }
        rights::check_tenant(&staff.roles_of(&self.actor.user), Action::AdministerAccounts)
    }
}

#[boxed_async]
impl Accounts<'_> {
    pub(crate) async fn grantor(&self, admin: &Admin) -> Result<Grantor, Refusal> {
        let staff = Staff::load(self.context, self.tenant).await?;
        admin.confirm(&staff)?;
        let user = &admin.actor.user;
        let subject = self.subject(user);
        let key = subject.as_str();
        self.table(GRANTORS, key).update::<UserId>(key, |_| Ok(Some(user.clone()))).await?;
        Ok(Grantor {
            subject,
            admin_since_ms: staff.admin_since_ms(user),
            issued_ms: admin.issued_ms,
        })
    }

    /// Returns the grantor's id, unless they have been demoted, erased or signed out. A device
    /// removal does not count, because it is part of the web client's ordinary logout.
    pub(crate) async fn remaining_admin(
        &self,
        grantor: &Grantor,
        staff: &Staff,
    ) -> Result<Option<UserId>, Refusal> {
        let cutoffs = revocations::find(self.context, self.tenant, &grantor.subject).await?;
        let issued = Issued { user_ms: grantor.issued_ms, device_ms: grantor.issued_ms };
        if cutoffs.is_some_and(|it| it.cause(None, issued).is_some()) {
            return Ok(None);
        }
        let user = self.read::<UserId>(GRANTORS, grantor.subject.as_str()).await?;
        Ok(user.filter(|user| staff.admin_since_ms(user) == grantor.admin_since_ms))
    }

    pub(crate) async fn may_grant(&self, grantor: &Grantor) -> Result<bool, Refusal> {
        let staff = Staff::load(self.context, self.tenant).await?;
        let Some(user) = self.remaining_admin(grantor, &staff).await? else { return Ok(false) };
        Ok(staff::bar_of(self.context, self.tenant, &user).await?.is_none())
    }
}
