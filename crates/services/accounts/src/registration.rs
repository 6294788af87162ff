//! `POST /v1/accounts`. Tables have no transactions, so this commits like Percolator (Peng and
//! Dabek, 2010), with the account as the primary record:
//!
//! 1. The account is written as pending.
//! 2. It claims the username, and then a use of the code.
//! 3. One write makes it active.
//!
//! A claim counts only while its account exists. A rival waits for a pending account, and deletes
//! one that takes too long. A failure or crash therefore uses up neither the name nor the code.

use std::time::{Duration, Instant};

use boxed_async::boxed_async;
use conversation::sequencer::check_profile;
use service::{Call, Reply};
use tasks::clock::unix_ms;
use wire::client::accounts::{AccountCreated, CheckInvitation, CreateAccount};
use wire::command::Refusal;
use wire::person::ProfileChange;
use wire::{ErrorCode, Subject};

use crate::account::{Account, FollowUp};
use crate::credentials::{check_password, check_username, digest, imitated_name, name_key};
use crate::guessing::{Attempts, address_of};
use crate::hashing::Hasher;
use crate::invitations::Invitation;
use crate::tables::{Accounts, NAMES, USERS, wrong_code};

/// After this time, a rival may abort a registration.
const PENDING_MS: u64 = 10_000;
/// After this time, its table deletes an abandoned registration.
const ABANDONED_MS: u64 = 600_000;
const RIVAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[boxed_async]
impl Accounts<'_> {
    pub(crate) async fn register(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        let address = address_of(&call);
        let CreateAccount { code, username, password, display_name, .. } = call.json().await?;
        check_username(&username)?;
        check_password(&password, &username)?;
        let display_name =
            display_name.filter(|name| !name.is_empty()).unwrap_or_else(|| username.clone());
        check_profile(&ProfileChange {
            display_name: Some(display_name.as_str().into()),
            username: Some(username.as_str().into()),
            ..ProfileChange::default()
        })?;
        // Only the holder of a code can cause a hash, or learn that a name is taken.
        let id = digest(&code);
        let invitation = self.require_invitation(attempts, &address, &id).await?;
        if self.find_by_name(&username).await?.is_some() {
            return Err(name_taken());
        }
        if let Some(name) = imitated_name(&username)
            && self.find_by_name(&name).await?.is_some()
        {
            return Err(Refusal::new(ErrorCode::Conflict, "this username looks like another one"));
        }
        let hash = Hasher::acquire(self.tenant, &address).await?.hash(password).await?;
        let mut account = Account::pending(username, hash, unix_ms());
        let is_setup = invitation.grantor.is_none();
        account.follow_ups.push(FollowUp::Registered {
            invitation: id.clone(),
            is_setup,
            display_name,
        });
        if let Err(refusal) = self.commit(&account, &id).await {
            // If this fails, the next rival does it.
            _ = self.abort(&account).await;
            return Err(refusal);
        }
        attempts.record_success(&name_key(self.tenant, &account.username), &address);
        // The account exists, and a retry would be refused. Its first login completes the rest.
        if let Err(error) = self.follow_up(&account).await {
            tracing::warn!(tenant = %self.tenant, %error, "a registration will be completed at its first login");
        }
        Ok(Reply::json(201, &AccountCreated { user_id: account.user.to_string() }))
    }

    /// `POST /v1/invitations/check`
    pub(crate) async fn check_invitation(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        let CheckInvitation { code, .. } = call.json().await?;
        self.require_invitation(attempts, &address_of(&call), &digest(&code)).await?;
        Ok(Reply::empty())
    }

    async fn require_invitation(
        &self,
        attempts: &Attempts,
        address: &str,
        id: &str,
    ) -> Result<Invitation, Refusal> {
        let Some(invitation) = self.usable_invitation(id).await? else {
            attempts.record_wrong_secret(address, Instant::now())?;
            return Err(wrong_code());
        };
        Ok(invitation)
    }

    /// Frees a username, unless another account has claimed it.
    pub(crate) async fn release_name(&self, account: &Account) -> Result<(), Refusal> {
        let key = name_key(self.tenant, &account.username);
        let subject = self.subject(&account.user);
        let release = |holder: Option<Subject>| Ok(holder.filter(|holder| *holder != subject));
        self.table(NAMES, &key).update(&key, release).await.map(drop)
    }

    async fn commit(&self, account: &Account, invitation: &str) -> Result<(), Refusal> {
        let subject = self.subject(&account.user);
        let key = subject.as_str();
        let table = self.table(USERS, key);
        table.expiring(Some(account.created_ms + ABANDONED_MS)).put(key, account).await?;
        self.claim_name(&name_key(self.tenant, &account.username), &subject).await?;
        self.claim_use(invitation, &subject).await?;
        let activate = |stored: Option<Account>| match stored {
            Some(account) => Ok(Some(Account { is_pending: false, ..account })),
            None => Err(Refusal::new(
                ErrorCode::Overloaded,
                "the registration took too long; try again",
            )),
        };
        table.update(key, activate).await.map(drop)
    }

    async fn abort(&self, account: &Account) -> Result<(), Refusal> {
        let key = self.subject(&account.user).to_string();
        let delete = |stored: Option<Account>| Ok(stored.filter(|it| !it.is_pending));
        if self.table(USERS, &key).update(&key, delete).await?.is_none() {
            self.release_name(account).await?;
        }
        Ok(())
    }

    async fn claim_name(&self, key: &str, subject: &Subject) -> Result<(), Refusal> {
        let mut aborted: Option<Subject> = None;
        loop {
            let claim = |holder: Option<Subject>| {
                Ok(if holder.is_none() || holder == aborted {
                    Some(subject.clone())
                } else {
                    holder
                })
            };
            let holder = self.table(NAMES, key).update(key, claim).await?;
            let Some(rival) = holder.filter(|holder| holder != subject) else { return Ok(()) };
            if self.has_committed(&rival).await? {
                return Err(name_taken());
            }
            aborted = Some(rival);
        }
    }

    async fn claim_use(&self, id: &str, subject: &Subject) -> Result<(), Refusal> {
        let mut aborted: Option<Subject> = None;
        loop {
            let claim = |it: &mut Invitation| {
                it.reserved.retain(|holder| Some(holder) != aborted.as_ref());
                if it.reserved.len() < it.max_uses.saturating_sub(it.uses) as usize {
                    it.reserved.insert(subject.clone());
                }
            };
            let mut invitation = self.update_invitation(id, claim).await?.ok_or_else(wrong_code)?;
            if invitation.reserved.contains(subject) {
                return Ok(());
            }
            let rival = invitation.reserved.pop_first().ok_or_else(wrong_code)?;
            if self.has_committed(&rival).await? {
                self.count_use(id, &rival).await?;
            } else {
                aborted = Some(rival);
            }
        }
    }

    /// Waits for the outcome of another registration.
    async fn has_committed(&self, rival: &Subject) -> Result<bool, Refusal> {
        while let Some(account) = self.read::<Account>(USERS, rival.as_str()).await? {
            if !account.is_pending {
                return Ok(true);
            }
            if unix_ms().abs_diff(account.created_ms) > PENDING_MS {
                self.abort(&account).await?;
            } else {
                tokio::time::sleep(RIVAL_POLL_INTERVAL).await;
            }
        }
        Ok(false)
    }
}

fn name_taken() -> Refusal {
    Refusal::new(ErrorCode::Conflict, "this username is taken")
}
