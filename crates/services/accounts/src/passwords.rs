//! Password changes and reset codes. A reset code is the account's subject followed by a secret.

use std::time::Instant;

use boxed_async::boxed_async;
use conversation::dates;
use serde::Deserialize;
use serde_json::json;
use service::{Call, Reply, revocations};
use tasks::clock::unix_ms;
use wire::client::accounts::{AccountCode, ChangePassword, CheckInvitation, ResetPassword};
use wire::command::Refusal;
use wire::timeline::Now;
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
        let own_login = call.issued()?.login;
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
        let change = |account: &mut Account| {
            if account.password == before.password {
                replace_password(account, &hash, own_login);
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
        let now = self.now();
        let (created_ms, stretch) = (now.ms, now.timeline.stretch());
        let store = |account: &mut Account| {
            account.reset = Some(ResetCode {
                hash: digest(&code),
                created_ms,
                stretch,
                grantor: grantor.clone(),
            });
            Ok(())
        };
        self.update(user, store).await?;
        Ok(self.with_link(public_url, "reset", code, created_ms + RESET_TTL_MS))
    }

    /// `POST /v1/accounts/{user}/reset/resume`. The caller becomes the code's grantor.
    pub(crate) async fn resume_reset(&self, call: Call) -> Result<Reply, Refusal> {
        let admin = Admin::of(&call)?;
        let Account { user, reset, .. } = self.require(call.path(0)?.to_owned()).await?;
        let ResetCode { hash, .. } = reset
            .filter(|it| is_current(it, &self.now()))
            .ok_or_else(|| Refusal::new(ErrorCode::NotFound, "the account has no reset link"))?;
        let grantor = self.grantor(&admin).await?;
        let detail = json!({"user_id": user, "resumed": true});
        self.audit(unix_ms(), Some(&admin.actor.user), "account.reset", detail).await?;
        let resume = |account: &mut Account| {
            if let Some(reset) = account.reset.as_mut().filter(|it| it.hash == hash) {
                reset.grantor = Some(grantor.clone());
            }
            Ok(())
        };
        self.update(&user, resume).await?;
        Ok(Reply::empty())
    }

    /// `POST /v1/password-resets`
    pub(crate) async fn reset(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        let address = address_of(&call);
        let ResetPassword { code, password, .. } = call.json().await?;
        let account = self.require_code(attempts, &address, &code).await?;
        check_password(&password, &account.username)?;
        let hash = Hasher::acquire(self.tenant, &address).await?.hash(password).await?;
        let change = |account: &mut Account| {
            if matching(account, &code, &self.now()).is_some() {
                replace_password(account, &hash, None);
            }
            if account.password.as_ref() == Some(&hash) { Ok(()) } else { Err(wrong_code()) }
        };
        let account = self.update(&account.user, change).await?;
        attempts.record_success(&name_key(self.tenant, &account.username), &address);
        self.follow_up(&account).await
    }

    /// `POST /v1/password-resets/check`
    pub(crate) async fn check_reset(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        let CheckInvitation { code, .. } = call.json().await?;
        self.require_code(attempts, &address_of(&call), &code).await?;
        Ok(Reply::empty())
    }

    async fn require_code(
        &self,
        attempts: &Attempts,
        address: &str,
        code: &str,
    ) -> Result<Account, Refusal> {
        let Some(account) = self.find_by_code(code).await? else {
            attempts.record_wrong_secret(address, Instant::now())?;
            return Err(wrong_code());
        };
        Ok(account)
    }

    async fn find_by_code(&self, code: &str) -> Result<Option<Account>, Refusal> {
        let subject = code.split_once('-').and_then(|(subject, _)| Subject::new(subject).ok());
        let Some(subject) = subject else { return Ok(None) };
        let Some(account) = self.find(&subject).await? else { return Ok(None) };
        self.follow_up(&account).await?;
        let is_usable = matching(&account, code, &self.now()).is_some()
            && !self.is_reset_paused(&account).await?;
        Ok(is_usable.then_some(account))
    }

    /// Returns whether the account has a reset code that is rejected because of its grantor.
    pub(crate) async fn is_reset_paused(&self, account: &Account) -> Result<bool, Refusal> {
        let reset = account.reset.as_ref().filter(|it| is_current(it, &self.now()));
        let Some(ResetCode { created_ms, grantor: Some(grantor), .. }) = reset else {
            return Ok(false);
        };
        // A thief may have used any of the grantor's devices. One that removes itself is only
        // logging out.
        let cutoffs = revocations::find(self.context, self.tenant, &grantor.subject).await?;
        let is_revoked = cutoffs
            .is_some_and(|it| it.has_remote_removal_since(*created_ms, grantor.grant.generation));
        Ok(is_revoked || !self.may_grant(grantor).await?)
    }
}

fn is_current(reset: &ResetCode, now: &Now) -> bool {
    let period = reset.created_ms..reset.created_ms + RESET_TTL_MS;
    dates::is_running(&now.timeline.grant(period, reset.stretch), now.ms)
}

fn matching<'a>(account: &'a Account, code: &str, now: &Now) -> Option<&'a ResetCode> {
    account.reset.as_ref().filter(|reset| reset.hash == digest(code) && is_current(reset, now))
}

/// Ends all logins but the caller's own. A reset has none.
fn replace_password(account: &mut Account, hash: &str, own_login: Option<u64>) {
    let ts_ms = unix_ms();
    let version = account.take_number(ts_ms);
    account.set_password(Some(hash.to_owned()), version);
    account.end_logins(|number| Some(number) != own_login);
    account.follow_ups.push(FollowUp::PasswordSet {
        ts_ms,
        version: Some(version),
        is_reset: own_login.is_none(),
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_code_must_match_and_works_for_a_day() {
        let is_accepted = |(code, age_ms): (&str, u64)| {
            let mut account = Account::pending("ann".to_owned(), String::new(), 0);
            let now = Now::at(unix_ms());
            let (created_ms, stretch) = (now.ms - age_ms, now.timeline.stretch());
            account.reset =
                Some(ResetCode { hash: digest("code"), created_ms, stretch, grantor: None });
            matching(&account, code, &now).is_some()
        };
        let cases = [("code", RESET_TTL_MS / 2), ("other", 0), ("code", RESET_TTL_MS + 1)];
        assert_eq!(cases.map(is_accepted), [true, false, false]);
    }
}
