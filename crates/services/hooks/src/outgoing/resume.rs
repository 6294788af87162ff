//! Resumes a paused subscription. If it cannot run for its creator, the caller takes it over.

use boxed_async::boxed_async;
use conversation::rights::Action;
use serde_json::json;
use service::{Call, Reply, audit};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{ErrorCode, TenantId};

use super::Outgoing;
use super::api::add_to;
use super::subscriptions::{State, Subscription};
use crate::accounts::Creator;

#[boxed_async]
impl Outgoing {
    /// `POST /v1/subscriptions/{id}/resume`
    pub(crate) async fn resume(&self, call: Call) -> Result<Reply, Refusal> {
        let (actor, presented) = (call.actor()?, call.grant()?);
        let as_admin = call.require(Action::ManageSubscriptions);
        let (tenant, mut subscription) = self.lookup(call).await?;
        let is_tenant_wide = subscription.conversation.is_none();
        if is_tenant_wide {
            as_admin.clone()?;
        }
        let renewed = self.accounts.renew(&actor, &presented, subscription.creator()).await?;
        let is_expired = subscription.state_at(unix_ms()) == State::Expired;
        if subscription.has_ended() || (is_expired && renewed.is_some()) {
            return Err(Refusal::new(ErrorCode::Conflict, "the subscription has ended or expired"));
        }
        let creator = if let Some(grant) = renewed {
            Creator { grant, ..subscription.creator() }
        } else {
            self.check_scope(&actor, subscription.conversation, as_admin).await?;
            self.accounts.successor(&actor, presented, is_tenant_wide).await?
        };
        let detail = json!({"subscription_id": subscription.id});
        let resume = async {
            if creator.user == subscription.owner {
                let renew = |it: &mut Subscription| {
                    it.grant = creator.grant.clone();
                    if it.state == State::Demoted && it.owner != actor.user {
                        it.state = State::Active;
                    }
                };
                self.subscriptions.update_by_id(&tenant, &subscription.id, renew).await?;
            } else {
                subscription.assign(creator, unix_ms(), self.ttl_ms);
                // The revision changes only below, so that nodes do not load both copies.
                let add = |list: &mut Vec<Subscription>| add_to(list, &subscription);
                self.subscriptions.write(&tenant, &subscription.list(), add).await?;
            }
            self.remove_other_copies(&tenant, &subscription).await
        };
        audit::perform(&self.context, &actor, "subscription.resume", detail, Box::pin(resume))
            .await?;
        Ok(Reply::empty())
    }

    /// Completes a takeover, which may be an earlier one that was interrupted.
    async fn remove_other_copies(
        &self,
        tenant: &TenantId,
        kept: &Subscription,
    ) -> Result<(), Refusal> {
        for copy in self.subscriptions.all(tenant).await? {
            if copy.id == kept.id && copy.owner != kept.owner {
                let remove = |list: &mut Vec<Subscription>| {
                    list.retain(|it| it.id != kept.id);
                    Ok(())
                };
                self.subscriptions.update(tenant, &copy.list(), remove).await?;
            }
        }
        Ok(())
    }
}
