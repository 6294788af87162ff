//! Password changes and reset codes. A reset code is the account's subject followed by a secret.

use std::time::Instant;

use boxed_async::boxed_async;
use serde::Deserialize;
use serde_json::json;
use service::decisions::{self, Decision};
use service::{Call, Reply, revocations};
use tasks::clock::unix_ms;
use wire::client::accounts::{AccountCode, ChangePassword, ResetPassword};
use wire::command::Refusal;
use wire::{ErrorCode, Subject, UserId};

use crate::account::{Account, FollowUp, ResetCode};
use crate::credentials::{check_password, digest, name_key};
use crate::grantors::Admin;
use crate::guessing::{Attempts, Guess, address_of};
use crate::hashing::Hasher;
use crate::tables::{Accounts, wrong_code};

const RESET_TTL_MS: u64 = 86_400_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoFields {}

#[boxed_async]
impl Accounts<'_> {
    /// `PUT /v1/accounts/me/password`
    pub(crate) async fn change_password(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        // With `unauthenticated`, clients would discard their token.
        let wrong = || Refusal::new(ErrorCode::Forbidden, "the current password is wrong");
        let (actor, address) = (call.actor()?, address_of(&call));
        let login_ms = call.issued()?.user_ms;
        let ChangePassword { current, password } = call.json().await?;
        let before = self.require(actor.user.to_string()).await?;
        self.follow_up(&before).await?;
        check_password(&password, &before.username)?;
        let guess = Guess {
            name_key: &name_key(self.tenant, &before.username),
            hash: before.password.as_deref(),
            address: &address,
            known_device: actor.device.as_ref(),
        };
        if !attempts.verify(self.tenant, guess, current).await? {
            return Err(wrong());
        }
        let hash = Hasher::acquire(self.tenant, &address).await?.hash(password).await?;
        let subject = self.subject(&actor.user);
        let cutoffs = revocations::find(self.context, self.tenant, &subject).await?;
        let change = |account: &mut Account| {
            if account.password == before.password {
                // Only devices that were already removed must delete their encryption keys.
                account.sign_out(|login| login.is_revoked(cutoffs.as_ref()));
                account.logins.retain(|login| login.started_ms == login_ms);
                replace_password(account, &hash, Some(login_ms));
            }
            if account.password.as_ref() == Some(&hash) { Ok(()) } else { Err(wrong()) }
        };
        let account = self.update(&actor.user, change).await?;
        self.follow_up(&account).await
    }

    /// `POST /v1/accounts/{user}/reset`
    pub(crate) async fn create_reset(&self, mut call: Call) -> Result<Reply, Refusal> {
        let admin = Admin::of(&call)?;
        let NoFields {} = call.json().await?;
        let user = call.path(0)?.to_owned();
        let account = self.require(user).await?;
        let code = self.issue_reset(&account.user, Some(admin), &call.head.public_url).await?;
        Ok(Reply::json(201, &code))
    }

    /// Replaces the account's reset code. The password keeps working until the code is used.
    pub(crate) async fn issue_reset(
        &self,
        user: &UserId,
        admin: Option<Admin>,
        public_url: &str,
    ) -> Result<AccountCode, Refusal> {
        let grantor = match &admin {
            Some(admin) => Some(self.grantor(admin).await?),
            None => None,
        };
        let by = admin.map(|admin| admin.actor.user);
        self.audit(unix_ms(), by.as_ref(), "account.reset", json!({"user_id": user})).await?;
        let subject = self.subject(user);
        let code = format!("{subject}-{}", service::random_hex());
        let store = |account: &mut Account| {
            let created_ms = account.tick(unix_ms());
            account.reset =
                Some(ResetCode { hash: digest(&code), created_ms, grantor: grantor.clone() });
            Ok(())
        };
        let created_ms = self.update(user, store).await?.clock_ms;
        decisions::record(self.context, self.tenant, created_ms, Decision::ResetCode { subject })
            .await?;
        Ok(self.with_link(public_url, "reset", code, created_ms + RESET_TTL_MS))
    }

    /// `POST /v1/password-resets`
    pub(crate) async fn reset(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        let address = address_of(&call);
        let ResetPassword { code, password, .. } = call.json().await?;
        let Some(account) = self.find_by_code(&code).await? else {
            attempts.record_wrong_secret(&address, Instant::now())?;
            return Err(wrong_code());
        };
        check_password(&password, &account.username)?;
        let hash = Hasher::acquire(self.tenant, &address).await?.hash(password).await?;
        let change = |account: &mut Account| {
            if matching(account, &code).is_some() {
                replace_password(account, &hash, None);
            }
            if account.password.as_ref() == Some(&hash) { Ok(()) } else { Err(wrong_code()) }
        };
        let account = self.update(&account.user, change).await?;
        attempts.record_success(&name_key(self.tenant, &account.username), &address);
        self.follow_up(&account).await
    }

    async fn find_by_code(&self, code: &str) -> Result<Option<Account>, Refusal> {
        let subject = code.split_once('-').and_then(|(subject, _)| Subject::new(subject).ok());
        let Some(subject) = subject else { return Ok(None) };
        let Some(account) = self.find(&subject).await? else { return Ok(None) };
        self.follow_up(&account).await?;
        let Some(reset) = matching(&account, code) else { return Ok(None) };
        if let Some(grantor) = &reset.grantor {
            // Reset codes are not listed, so the removal of a lost device must end those that a thief
            // may have issued. A device that removes itself is only logging out.
            let cutoffs = revocations::find(self.context, self.tenant, &grantor.subject).await?;
            let is_revoked =
                cutoffs.is_some_and(|it| it.has_remote_removal_since(reset.created_ms));
            if is_revoked || !self.may_grant(grantor).await? {
                return Ok(None);
            }
        }
        Ok(Some(account))
    }
}

fn matching<'a>(account: &'a Account, code: &str) -> Option<&'a ResetCode> {
    let reset = account.reset.as_ref()?;
    (reset.hash == digest(code) && unix_ms() < reset.created_ms + RESET_TTL_MS).then_some(reset)
}

fn replace_password(account: &mut Account, hash: &str, spared_ms: Option<u64>) {
    let ts_ms = account.tick(unix_ms());
    account.set_password(Some(hash.to_owned()), spared_ms, ts_ms);
    let encrypted_hash = account.ledger_key.encrypt(hash, ts_ms);
    account.follow_ups.push(FollowUp::PasswordSet { ts_ms, spared_ms, encrypted_hash });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_code_must_match_and_works_for_a_day() {
        let is_accepted = |(code, age_ms): (&str, u64)| {
            let mut account = Account::pending("ann".to_owned(), String::new(), 0);
            let created_ms = unix_ms() - age_ms;
            account.reset = Some(ResetCode { hash: digest("code"), created_ms, grantor: None });
            matching(&account, code).is_some()
        };
        let cases = [("code", RESET_TTL_MS / 2), ("other", 0), ("code", RESET_TTL_MS + 1)];
        assert_eq!(cases.map(is_accepted), [true, false, false]);
    }
}
