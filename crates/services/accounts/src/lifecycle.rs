//! The calls of the compliance service: erasure, takeout, and the decisions that a restore repeats.

use boxed_async::boxed_async;
use service::decisions::{Decision, Entry};
use service::staff::{self, Staff};
use service::{Call, Reply, bad_request, revocations};
use wire::command::Refusal;
use wire::revocation::{AccountScope, Cause};
use wire::{Subject, UserId};

use crate::account::Account;
use crate::invitations::Invitation;
use crate::tables::{Accounts, GRANTORS, USERS};

#[boxed_async]
impl Accounts<'_> {
    /// Deletes a user's account, and ends the codes that they have issued. Idempotent.
    pub(crate) async fn forget(&self, user: &UserId) -> Result<(), Refusal> {
        let key = self.subject(user).to_string();
        self.table(GRANTORS, &key).update::<UserId>(&key, |_| Ok(None)).await?;
        staff::forget(self.context, self.tenant, user).await?;
        let Some(account) = self.read::<Account>(USERS, &key).await? else { return Ok(()) };
        self.release_name(&account).await?;
        self.table(USERS, &key).delete(&key).await
    }

    /// Returns an account for a takeout, or null. Its logins are among the takeout's devices.
    pub(crate) async fn export(&self, call: Call) -> Result<Reply, Refusal> {
        let user = UserId::new(call.path(0)?).map_err(bad_request)?;
        let Some(account) = self.find(&self.subject(&user)).await? else {
            return Ok(Reply::json(200, &()));
        };
        let staff = Staff::load(self.context, self.tenant).await?;
        Ok(Reply::json(200, &self.entry(&account, &staff).await?))
    }

    /// Repeats a decision, unless the store has it or a later one.
    pub(crate) async fn repeat(&self, mut call: Call) -> Result<Reply, Refusal> {
        let Entry { ts_ms, decision, .. } = call.json().await?;
        if let Decision::Account { subject, scope, encrypted_hash } = decision {
            self.repeat_change(&subject, scope, encrypted_hash, ts_ms).await?;
        } else if let Decision::ResetCode { subject } = decision {
            let expire = |account: &mut Account| {
                account.reset.take_if(|code| code.created_ms < ts_ms);
                Ok(())
            };
            if let Some(account) = self.find(&subject).await? {
                self.update(&account.user, expire).await?;
            }
        } else if let Decision::Invitation { id, uses } = decision {
            let raise = |it: &mut Invitation| it.uses = it.uses.max(uses.unwrap_or(it.max_uses));
            self.update_invitation(&id, raise).await?;
        } else {
            return Err(call.unsupported());
        }
        Ok(Reply::empty())
    }

    async fn repeat_change(
        &self,
        subject: &Subject,
        scope: AccountScope,
        encrypted_hash: Option<String>,
        ts_ms: u64,
    ) -> Result<(), Refusal> {
        let Some(Account { user, roles_ms, ledger_key, .. }) = self.find(subject).await? else {
            return Ok(());
        };
        let cutoffs = revocations::find(self.context, self.tenant, subject).await?;
        let set_password = |account: &mut Account, version| {
            if account.password_version < version {
                // If the entry was tampered with, the old password must still stop working.
                let encrypted = ledger_key.as_ref().zip(encrypted_hash.as_ref());
                let hash = encrypted.and_then(|(key, text)| key.decrypt(text, version));
                account.set_password(hash, version);
            }
            Ok(())
        };
        match scope {
            // The restore has repeated their revocations, which end the logins.
            AccountScope::Logout(_) | AccountScope::Login(_) | AccountScope::Deactivation => Ok(()),
            AccountScope::Password { version, .. } => {
                self.update(&user, |account| set_password(account, version)).await.map(drop)
            }
            AccountScope::AllExcept(_) => {
                // Its cutoff looks like that of a sign-out, which would wipe the other devices.
                let replace = |account: &mut Account| {
                    if account.password_version < ts_ms {
                        account
                            .logins
                            .retain(|it| it.end(cutoffs.as_ref()) != Some(Cause::SignedOut));
                    }
                    set_password(account, ts_ms)
                };
                self.update(&user, replace).await.map(drop)
            }
            AccountScope::Roles(_) if roles_ms >= ts_ms => Ok(()),
            AccountScope::Roles(roles) => {
                let assign = |staff: &mut Staff, _: &[UserId]| staff.assign(&user, &roles, ts_ms);
                Staff::update(self.context, self.tenant, assign).await?;
                self.mark_published(&user, ts_ms).await
            }
        }
    }
}
