//! A code works only while the admin who issued it could issue it again. A suspension, a demotion
//! or a sign-out pauses their codes, and an erasure ends them.

use boxed_async::boxed_async;
use conversation::rights::{self, Action};
use service::staff::{self, Staff};
use service::{Call, revocations};
use wire::UserId;
use wire::command::{Actor, Refusal};
use wire::revocation::Grant;

use crate::account::Grantor;
use crate::tables::{Accounts, GRANTORS};

/// A caller whose token has the role `tenant_admin`.
pub(crate) struct Admin {
    pub(crate) actor: Actor,
    grant: Grant,
}

impl Admin {
    pub(crate) fn of(call: &Call) -> Result<Self, Refusal> {
        call.require(Action::AdministerAccounts)?;
        Ok(Self { actor: call.actor()?, grant: call.grant()? })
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
            grant: admin.grant.clone(),
        })
    }

    pub(crate) async fn may_grant(&self, grantor: &Grantor) -> Result<bool, Refusal> {
        let Grantor { subject, admin_since_ms, grant } = grantor;
        let cutoffs = revocations::find(self.context, self.tenant, subject).await?;
        if cutoffs.is_some_and(|it| it.revokes(grant) || it.demotes(grant)) {
            return Ok(false);
        }
        let Some(user) = self.read::<UserId>(GRANTORS, subject.as_str()).await? else {
            return Ok(false);
        };
        let staff = Staff::load(self.context, self.tenant).await?;
        Ok(staff.admin_since_ms(&user) == *admin_since_ms
            && staff::bar_of(self.context, self.tenant, &user).await?.is_none())
    }
}
