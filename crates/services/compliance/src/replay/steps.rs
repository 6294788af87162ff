//! Repeats one decision. It may already be in the backup, and so may a later one that replaces it.

use boxed_async::boxed_async;
use service::decisions::{Decision, Entry, Person, REPEAT_OPERATION, Revocation};
use service::suspensions::{Suspension, Suspensions};
use wire::UserId;
use wire::command::{Actor, Refusal};
use wire::revocation::TokenRevocation;
use wire::service::{ACCOUNTS, CallHead, Caller};

use super::Replay;
use crate::archive::found;
use crate::erasure::{self, Grace};
use crate::erasure_queue::{ErasureId, Request};
use crate::{holds, retention};

#[boxed_async]
impl Replay<'_> {
    pub(super) async fn apply(&self, entry: &Entry) -> Result<(), Refusal> {
        let (&Self { shared, tenant }, ts_ms) = (self, entry.ts_ms);
        if self.is_in_history(entry).await? {
            return Ok(());
        }
        self.track_owner(entry).await?;
        if self.defer(entry).await? {
            return Ok(());
        }
        match entry.decision.clone() {
            Decision::Erasure { erasure_id, target, delay_ms } => {
                let erasure_id = erasure_id.parse()?;
                let request = Request { erasure_id, target, requested_ms: ts_ms, delay_ms };
                Grace::new(shared, tenant).repeat_request(request).await
            }
            Decision::Cancellation { erasure_id } => {
                Grace::new(shared, tenant).repeat_cancellation(&erasure_id.parse()?, ts_ms).await
            }
            Decision::Hold { id, name, is_confidential, scope } => {
                let placement = holds::Placement { id, name, is_confidential, scope };
                Box::pin(holds::repeat_placement(shared, tenant, placement, ts_ms)).await
            }
            Decision::Coverage { hold, conversations } => {
                for id in conversations {
                    Box::pin(holds::repeat_coverage(shared, tenant, &hold, id)).await?;
                }
                Ok(())
            }
            Decision::Release { id } => Box::pin(holds::repeat_release(shared, tenant, &id)).await,
            Decision::Retention { policy } => {
                Box::pin(retention::repeat(shared, tenant, policy, ts_ms)).await
            }
            Decision::Expiry { id, first_seq } => {
                let epoch = entry.position.unwrap_or_default().epoch;
                let expiry = retention::Expiry { first_seq, epoch, ts_ms };
                let repeated = Box::pin(retention::repeat_expiry(shared, tenant, id, expiry)).await;
                repeated.inspect_err(|error| {
                    tracing::warn!(%tenant, %error, "a restored tenant waits for an expiry; check that all regions run");
                })
            }
            Decision::Suspension { user, .. }
            | Decision::Reinstatement { user, .. }
            | Decision::Deactivation { user }
            | Decision::Reactivation { user } => self.change_bars(&user, entry).await,
            Decision::Revocation(Revocation::BotTakeover { admin, .. }) => {
                let admin = self.resolve(&admin).await?.map(|user| self.actor(user));
                self.delegate("hooks", admin, entry).await
            }
            Decision::Revocation(_) => self.delegate("hooks", None, entry).await,
            Decision::TokenRevocation(revocation) => self.revoke_tokens(revocation).await,
            Decision::Account { subject, scope, .. } => {
                self.revoke_tokens(TokenRevocation::for_account(subject, scope, ts_ms)).await?;
                self.delegate(ACCOUNTS, None, entry).await
            }
            Decision::ResetCode { .. } | Decision::Invitation { .. } => {
                self.delegate(ACCOUNTS, None, entry).await
            }
            Decision::DeviceRemoval { user, .. } => match self.resolve(&user).await? {
                Some(user) => self.delegate("push", Some(self.actor(user)), entry).await,
                None => Ok(()),
            },
            Decision::DeviceDeletion { stream, device } => {
                self.delete_device(stream, &device).await
            }
            Decision::IdentityReplacement { stream, key, replacements } => {
                self.replace_identity(stream, key, replacements).await
            }
            // A conversation, message or invite that the backup lacks needs no change.
            Decision::Conversation { id, by, action } => {
                found(self.act(id, &by, action).await).map(drop)
            }
        }
    }

    /// Returns a person's id, unless the backup has no trace of them.
    pub(super) async fn resolve(&self, person: &Person) -> Result<Option<UserId>, Refusal> {
        erasure::user_of(self.shared, self.tenant, person.stream).await
    }

    pub(super) async fn is_erased(&self, person: &Person) -> Result<bool, Refusal> {
        let id = ErasureId::User(person.subject.clone());
        Grace::new(self.shared, self.tenant).has_started(&id).await
    }

    pub(super) fn actor(&self, user: UserId) -> Actor {
        Actor { tenant: self.tenant.clone(), user, device: None }
    }

    async fn revoke_tokens(&self, revocation: TokenRevocation) -> Result<(), Refusal> {
        let erasure = ErasureId::User(revocation.subject.clone());
        if Grace::new(self.shared, self.tenant).has_started(&erasure).await? {
            return Ok(());
        }
        service::revocations::add(&self.shared.context, self.tenant, &revocation).await
    }

    async fn change_bars(&self, user: &Person, entry: &Entry) -> Result<(), Refusal> {
        let suspensions = Suspensions::new(&self.shared.context, self.tenant);
        let mut listed = suspensions.list().await?.into_iter().map(|bars| bars.user_id);
        let known = listed.find(|it| Suspension::subject_of(self.tenant, it) == user.subject);
        let user_id = match known {
            Some(known) => Some(known),
            None if self.is_erased(user).await? => return Ok(()),
            None => self.resolve(user).await?,
        };
        let user_id = user_id.unwrap_or_else(|| Suspension::placeholder(&user.subject));
        suspensions.change(&user_id, |bars| bars.repeat(&entry.decision, entry.ts_ms)).await
    }

    /// Passes an entry to the service that recorded it. Returns `not_found` if that is disabled.
    async fn delegate(
        &self,
        name: &str,
        actor: Option<Actor>,
        entry: &Entry,
    ) -> Result<(), Refusal> {
        let caller = actor.map(|actor| Caller { actor, roles: Vec::new() });
        let head =
            CallHead { caller, ..CallHead::new(name, REPEAT_OPERATION, self.tenant.clone()) };
        let body = serde_json::to_vec(entry).expect("plain data in memory always serializes");
        let outcome = self.shared.context.call(head, service::body(body)).await.map(drop);
        if found(outcome.clone())?.is_none() {
            self.shared.context.require_disabled(name, self.tenant, None).await?;
        }
        outcome
    }
}
