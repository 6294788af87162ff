//! The list of accounts, and their tenant roles. Edges learn of a change through their revocation
//! poll and apply it to existing tokens, so the user stays signed in.

use boxed_async::boxed_async;
use serde_json::json;
use service::staff::{self, Staff};
use service::{Call, Reply, audit, bad_request};
use tasks::clock::unix_ms;
use wire::client::accounts::{AccountEntry, AccountsResponse, PatchAccount};
use wire::command::Refusal;
use wire::service::{REVOCATION_HEADER, TENANT_ROLES};
use wire::{ErrorCode, UserId};

use crate::account::Account;
use crate::grantors::Admin;
use crate::tables::{Accounts, Page, USERS};

#[boxed_async]
impl Accounts<'_> {
    /// `GET /v1/accounts`
    pub(crate) async fn list(&self, call: Call) -> Result<Reply, Refusal> {
        Admin::of(&call)?;
        let query = call.parameters()?;
        self.try_to_complete_role_changes().await;
        let Page { entries, next } = self.page::<Account>(USERS, query).await?;
        let staff = Staff::load(self.context, self.tenant).await?;
        let active = entries.iter().filter(|(_, account)| !account.is_pending);
        let accounts = active.map(|(_, account)| entry(account, &staff)).collect();
        Ok(Reply::json(200, &AccountsResponse { accounts, next }))
    }

    /// `PATCH /v1/accounts/{user}`. After an error, a retry repeats every step.
    pub(crate) async fn set_roles(&self, mut call: Call) -> Result<Reply, Refusal> {
        let admin = Admin::of(&call)?;
        let PatchAccount { roles: requested } = call.json().await?;
        let mut roles = TENANT_ROLES.map(str::to_owned).to_vec();
        if !requested.iter().all(|role| roles.contains(role)) {
            return Err(bad_request(format!("roles: each must be one of {}", roles.join(", "))));
        }
        roles.retain(|role| requested.contains(role));
        let lacks_role = !staff::is_admin(&roles);
        let user = call.path(0)?.to_owned();
        let account = self.require(user).await?;
        let user = &account.user;
        let assign = |staff: &mut Staff, admins: &[UserId]| {
            if lacks_role {
                staff.require_other_admin(user, admins)?;
            }
            admin.confirm(staff)?;
            // The hooks service compares this time with the start of the user's logins.
            staff.assign(user, &roles, unix_ms().max(account.clock_ms + 1))
        };
        let update = Box::pin(Staff::update(self.context, self.tenant, assign));
        let detail = json!({"user_id": user, "roles": roles});
        let intent = self.begin_role_change(user).await?;
        let outcome =
            audit::perform(self.context, &admin.actor, "account.roles", detail, update).await;
        if outcome
            .as_ref()
            .is_err_and(|it| !it.code.is_retryable() && it.code != ErrorCode::Internal)
        {
            self.end_role_change(&intent).await;
        }
        let staff = outcome?;
        let revocation = self.publish_roles(user, &staff).await?;
        self.end_role_change(&intent).await;
        Ok(Reply::json(200, &entry(&account, &staff)).header(REVOCATION_HEADER, json!(revocation)))
    }
}

pub(crate) fn entry(account: &Account, staff: &Staff) -> AccountEntry {
    AccountEntry {
        user_id: account.user.to_string(),
        username: account.username.clone(),
        roles: staff.roles_of(&account.user),
    }
}
