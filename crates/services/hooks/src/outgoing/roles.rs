//! Pauses or renews tenant-wide subscriptions when edges report the roles in their owners' tokens.

use std::collections::BTreeMap;

use service::decisions::Revocation;
use service::{Call, Reply};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::{TenantId, UserId};

use super::Outgoing;
use super::subscriptions::{COPY_TTL, Presented, State, Subscription};
use crate::{record, takeovers};

impl Outgoing {
    /// Applies an edge's report. This operation has no public route.
    pub(crate) async fn note_roles(&self, mut call: Call) -> Result<Reply, Refusal> {
        let reported: BTreeMap<UserId, Presented> = call.json().await?;
        let tenant = &call.head.tenant;
        let active = self.subscriptions.active(tenant, unix_ms()).await?.unwrap_or_default();
        for (user, token) in &reported {
            let copies: Vec<&Subscription> =
                active.tenant_wide_with_expired().filter(|it| it.owner == *user).collect();
            if !copies.is_empty() {
                Box::pin(self.note_role(tenant, user, *token, &copies)).await?;
            }
        }
        // A failure here must not delay a demotion, so it comes last.
        for (user, token) in &reported {
            if !token.lacks_role {
                Box::pin(takeovers::complete(&self.context, tenant, user)).await?;
            }
        }
        Ok(Reply::empty())
    }

    /// Pauses a subscription again after a restore, unless the backup has a newer token.
    pub(crate) async fn repeat_demotion(
        &self,
        tenant: &TenantId,
        id: &str,
        issued_ms: u64,
    ) -> Result<(), Refusal> {
        let token = Presented { issued_ms, lacks_role: true, seen_ms: None };
        self.subscriptions
            .update_by_id(tenant, id, |it| it.present(token, unix_ms(), self.ttl_ms))
            .await
    }

    async fn note_role(
        &self,
        tenant: &TenantId,
        user: &UserId,
        token: Presented,
        copies: &[&Subscription],
    ) -> Result<(), Refusal> {
        let now_ms = unix_ms();
        let soon_ms = now_ms + 2_000 * COPY_TTL.as_secs();
        let mut affects_copies = false;
        for mut stored in self.subscriptions.for_user(tenant, user).await? {
            let before = stored.state;
            stored.present(token, now_ms, self.ttl_ms);
            if stored.state == State::Demoted && before != State::Demoted {
                let demotion =
                    Revocation::Demotion { id: stored.id.clone(), issued_ms: token.issued_ms };
                record(&self.context, tenant, demotion).await?;
            }
            affects_copies |= stored.state != before
                || copies.iter().any(|it| {
                    it.id == stored.id && it.state_at(soon_ms) != stored.state_at(now_ms)
                });
        }
        let apply = |all: &mut Vec<Subscription>| {
            all.iter_mut().for_each(|it| it.present(token, now_ms, self.ttl_ms));
            Ok(())
        };
        if affects_copies {
            self.subscriptions.update(tenant, user.as_str(), apply).await
        } else {
            self.subscriptions.write(tenant, user.as_str(), apply).await
        }
    }
}
