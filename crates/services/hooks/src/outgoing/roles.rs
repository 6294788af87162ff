//! Applies the roles that edges report from their users' tokens. The admin role renews its owner's
//! tenant-wide subscriptions.

use std::collections::BTreeMap;

use service::{Call, Reply};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{Subject, TenantId, UserId};

use super::Outgoing;
use super::subscriptions::{COPY_TTL, State, Subscription};
use crate::admins::{self, Presented};
use crate::takeovers;

impl Outgoing {
    /// Applies an edge's report. This operation has no public route.
    pub(crate) async fn note_roles(&self, mut call: Call) -> Result<Reply, Refusal> {
        let reported: BTreeMap<UserId, Presented> = call.json().await?;
        let (context, tenant) = (&self.context, &call.head.tenant);
        let active = self.subscriptions.active(tenant, unix_ms()).await?.unwrap_or_default();
        let known = admins::known(context, tenant).await?;
        for (user, token) in &reported {
            let copies: Vec<&Subscription> =
                active.tenant_wide_with_expired().filter(|it| it.owner == *user).collect();
            let was_admin =
                !copies.is_empty() || known.contains(Subject::of(tenant, user).as_str());
            if token.lacks_role && !was_admin {
                continue;
            }
            let newest = Box::pin(admins::present(context, tenant, user, *token)).await?;
            if !newest.lacks_role && !token.lacks_role && !copies.is_empty() {
                Box::pin(self.renew(tenant, user, newest.issued_ms, &copies)).await?;
            }
        }
        // A failure here must not delay a demotion, so it comes last.
        for (user, token) in &reported {
            if !token.lacks_role {
                Box::pin(takeovers::complete(context, tenant, user)).await?;
            }
        }
        Ok(Reply::empty())
    }

    /// Marks a subscription as demoted, unless its owner has presented the role in a newer token.
    pub(crate) async fn demote(
        &self,
        tenant: &TenantId,
        id: &str,
        issued_ms: u64,
    ) -> Result<(), Refusal> {
        let demote = |it: &mut Subscription| {
            if it.state == State::Active && it.role_ms <= issued_ms {
                (it.state, it.role_ms) = (State::Demoted, issued_ms);
            }
        };
        self.subscriptions.update_by_id(tenant, id, demote).await
    }

    async fn renew(
        &self,
        tenant: &TenantId,
        user: &UserId,
        issued_ms: u64,
        copies: &[&Subscription],
    ) -> Result<(), Refusal> {
        let now_ms = unix_ms();
        let renew = |all: &mut Vec<Subscription>| {
            all.iter_mut().for_each(|it| it.renew(issued_ms, now_ms, self.ttl_ms));
            Ok(())
        };
        // Other nodes need the change at once only if their copies would stop the deliveries.
        let soon_ms = now_ms + 2_000 * COPY_TTL.as_secs();
        if copies.iter().any(|it| it.state_at(soon_ms) != State::Active) {
            self.subscriptions.update(tenant, user.as_str(), renew).await
        } else {
            self.subscriptions.write(tenant, user.as_str(), renew).await
        }
    }
}
