//! Built-in accounts: invitations, passwords, logins and tenant roles. See
//! `docs/guides/accounts.md`.
//!
//! | module | purpose |
//! |---|---|
//! | `credentials` | the rules for usernames and passwords, and the formats of secrets |
//! | `hashing` | Argon2id on a few low-priority threads |
//! | `ledger_key` | decrypts the passwords in the ledgers of releases 0.2.0 and 0.3.0 |
//! | `guessing` | limits failed attempts by account and by address |
//! | `account`, `login` | an account's record, and the rotation of refresh tokens, without I/O |
//! | `tables` | reads and writes the records |
//! | `grantors` | ties a code to the admin who issued it |
//! | `invitations`, `registration`, `sign_in`, `passwords`, `roles` | the routes |
//! | `follow_up` | the writes to other tables that follow a change of an account |
//! | `role_changes` | the same for a change of roles |
//! | `lifecycle` | erasure, takeout and restore |
//!
//! Edges sign and verify the tokens. The service stores only hashes of secrets, and never logs one.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod account;
mod credentials;
mod follow_up;
mod grantors;
mod guessing;
mod hashing;
mod invitations;
mod ledger_key;
mod lifecycle;
mod login;
mod passwords;
mod registration;
mod role_changes;
mod roles;
mod sign_in;
mod tables;

use std::sync::Arc;

use boxed_async::boxed_async;
use service::decisions::REPEAT_OPERATION;
use service::{Call, Forget, Forgotten, Handler, Reply, ServiceContext, Target};
use wire::client::accounts::AccountCode;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId, ZoneId};

use crate::guessing::Attempts;
use crate::tables::Accounts;

/// Returns the handler of [`wire::service::ACCOUNTS`].
#[must_use]
pub fn handler(context: ServiceContext) -> Arc<dyn Handler> {
    context.tasks.spawn_until_stop("role changes", role_changes::recover(context.clone()));
    Arc::new(Api { context, attempts: Attempts::new() })
}

/// Issues a setup code that replaces any earlier one. Returns `None` if an admin exists, or if the
/// tenant is being erased.
///
/// # Errors
/// Fails if the tenant's tables are unavailable.
#[boxed_async]
pub async fn setup_code(
    context: &ServiceContext,
    tenant: &TenantId,
) -> Result<Option<String>, Refusal> {
    match (Accounts { context, tenant }).issue_setup("").await {
        Err(Refusal { code: ErrorCode::Erased | ErrorCode::NotFound, .. }) => Ok(None),
        issued => Ok(issued?.map(|issued| issued.code)),
    }
}

/// Issues a reset code for an account or, without a username, a setup code.
///
/// # Errors
/// `not_found` for an unknown username, and `conflict` if a setup code is no longer needed.
#[boxed_async]
pub async fn operator_code(
    context: &ServiceContext,
    tenant: &TenantId,
    username: Option<&str>,
    public_url: &str,
) -> Result<AccountCode, Refusal> {
    let accounts = Accounts { context, tenant };
    let Some(username) = username else {
        let message = "the tenant already has an admin; use `hearth admin account reset USERNAME`";
        let issued = accounts.issue_setup(public_url).await?;
        return issued.ok_or_else(|| Refusal::new(ErrorCode::Conflict, message));
    };
    let account = accounts.find_by_name(username).await?.ok_or_else(tables::no_account)?;
    accounts.issue_reset(&account.user, None, public_url).await
}

struct Api {
    context: ServiceContext,
    attempts: Attempts,
}

#[boxed_async]
impl Handler for Api {
    async fn call(&self, call: Call) -> Result<Reply, Refusal> {
        let tenant = call.head.tenant.clone();
        let accounts = Accounts { context: &self.context, tenant: &tenant };
        let attempts = &self.attempts;
        match call.operation() {
            // A tenant that has turned its accounts off still stores them.
            REPEAT_OPERATION => accounts.repeat(call).await,
            "export.admin" => accounts.export(call).await,
            _ if !self.context.world.has_accounts(&tenant) => {
                Err(Refusal::new(ErrorCode::NotFound, "this tenant has no accounts"))
            }
            "check_invitation" => accounts.check_invitation(attempts, call).await,
            "register" => accounts.register(attempts, call).await,
            "login" => accounts.log_in(attempts, call).await,
            "refresh" => accounts.refresh(attempts, call).await,
            "logout" => accounts.log_out(attempts, call).await,
            "devices" => accounts.devices(call).await,
            "change_password" => accounts.change_password(attempts, call).await,
            "create_reset" => accounts.create_reset(call).await,
            "resume_reset" => accounts.resume_reset(call).await,
            "check_reset" => accounts.check_reset(attempts, call).await,
            "reset" => accounts.reset(attempts, call).await,
            "invite" => accounts.invite(call).await,
            "invitations" => accounts.list_invitations(call).await,
            "resume_invitation" => accounts.resume_invitation(call).await,
            "revoke_invitation" => accounts.revoke_invitation(call).await,
            "accounts" => accounts.list(call).await,
            "account" => accounts.show(call).await,
            "set_roles" => accounts.change(call).await,
            _ => Err(call.unsupported()),
        }
    }

    async fn forget(&self, request: &Forget) -> Result<Forgotten, Refusal> {
        if let Target::User(user) = &request.target {
            Accounts { context: &self.context, tenant: &request.tenant }.forget(user).await?;
        }
        Ok(Forgotten::default())
    }

    async fn purge(&self, _: ZoneId) -> Result<(), Refusal> {
        Ok(())
    }

    fn channels_max(&self) -> usize {
        24
    }
}
