//! Invitations. The setup code is an invitation without a grantor, which works while there is no
//! admin.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use boxed_async::boxed_async;
use serde::{Deserialize, Serialize};
use serde_json::json;
use service::erasure_grace::Targets;
use service::staff::Staff;
use service::{Call, Reply, audit, bad_request};
use tasks::clock::unix_ms;
use wire::client::accounts::{
    AccountCode, CreateInvitation, INVITATION_TTL_S_MAX, INVITATION_USES_MAX, InvitationEntry,
    InvitationResponse, InvitationsResponse,
};
use wire::command::Refusal;
use wire::timeline::{Now, Stretch};
use wire::{ErrorCode, Subject, UserId};

use crate::account::Grantor;
use crate::credentials::digest;
use crate::grantors::Admin;
use crate::tables::{Accounts, INVITATIONS, Page};

const TTL_S_DEFAULT: u32 = 7 * 86_400;

#[derive(Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub(crate) grantor: Option<Grantor>,
    pub(crate) max_uses: u32,
    pub(crate) uses: u32,
    /// The registrations that hold a use which `uses` does not count yet.
    pub(crate) reserved: BTreeSet<Subject>,
    created_ms: u64,
    expires_at_ms: u64,
    #[serde(default)]
    stretch: Stretch,
}

impl Invitation {
    fn new(grantor: Option<Grantor>, max_uses: u32, ttl_s: u32, now: &Now) -> Self {
        let (created_ms, stretch) = (now.ms, now.timeline.stretch());
        let (expires_at_ms, reserved) = (created_ms + u64::from(ttl_s) * 1_000, BTreeSet::new());
        Self { grantor, max_uses, uses: 0, reserved, created_ms, expires_at_ms, stretch }
    }

    fn period(&self, now: &Now) -> Range<u64> {
        now.timeline.grant(self.created_ms..self.expires_at_ms, self.stretch)
    }

    fn is_open(&self, now: &Now) -> bool {
        self.uses < self.max_uses && conversation::dates::is_running(&self.period(now), now.ms)
    }
}

impl Accounts<'_> {
    /// Changes an invitation atomically, if it exists.
    pub(crate) async fn update_invitation(
        &self,
        id: &str,
        mut change: impl FnMut(&mut Invitation),
    ) -> Result<Option<Invitation>, Refusal> {
        let Some(known) = self.read::<Invitation>(INVITATIONS, id).await? else { return Ok(None) };
        let apply = |mut stored: Option<Invitation>| {
            if let Some(invitation) = &mut stored {
                change(invitation);
            }
            Ok(stored)
        };
        self.table(INVITATIONS, id).expiring(Some(known.expires_at_ms)).update(id, apply).await
    }
}

#[boxed_async]
impl Accounts<'_> {
    /// `POST /v1/invitations`
    pub(crate) async fn invite(&self, mut call: Call) -> Result<Reply, Refusal> {
        let admin = Admin::of(&call)?;
        let CreateInvitation { max_uses, ttl_s } = call.json().await?;
        let max_uses = bounded("max_uses", max_uses.unwrap_or(1), INVITATION_USES_MAX)?;
        let ttl_s = bounded("ttl_s", ttl_s.unwrap_or(TTL_S_DEFAULT), INVITATION_TTL_S_MAX)?;
        let invitation =
            Invitation::new(Some(self.grantor(&admin).await?), max_uses, ttl_s, &self.now());
        let creation = call.creation()?;
        let code = creation.secret_hex();
        let invitation_id = digest(&code);
        let earlier = self.read::<Invitation>(INVITATIONS, &invitation_id).await?;
        if earlier.is_none() {
            creation.check_new()?;
            let detail = json!({"invitation_id": invitation_id, "max_uses": max_uses});
            let store = self.store_invitation(&invitation_id, &invitation);
            audit::perform(self.context, &admin.actor, "invitation.create", detail, store).await?;
        }
        let expires_at_ms = earlier.unwrap_or(invitation).expires_at_ms;
        let AccountCode { code, url, expires_at_ms } =
            self.with_link(&call.head.public_url, "invitation", code, expires_at_ms);
        Ok(Reply::json(201, &InvitationResponse { invitation_id, code, url, expires_at_ms }))
    }

    /// `GET /v1/invitations`
    pub(crate) async fn list_invitations(&self, call: Call) -> Result<Reply, Refusal> {
        Admin::of(&call)?;
        let query = call.parameters()?;
        let Page { mut entries, next } = self.page::<Invitation>(INVITATIONS, query).await?;
        let now = self.now();
        entries.retain(|(_, it)| it.is_open(&now));
        let mut invitations = Vec::new();
        let mut checked = HashMap::new();
        for (invitation_id, invitation) in entries {
            let Range { start: created_ms, end: expires_at_ms } = invitation.period(&now);
            let Invitation { grantor, max_uses, uses, .. } = invitation;
            let Some(grantor) = grantor else { continue };
            let paused = match checked.get(&grantor) {
                Some(&paused) => paused,
                None => !self.may_grant(&grantor).await?,
            };
            checked.insert(grantor, paused);
            invitations.push(InvitationEntry {
                invitation_id,
                uses,
                max_uses,
                created_ms,
                expires_at_ms,
                paused,
            });
        }
        Ok(Reply::json(200, &InvitationsResponse { invitations, next }))
    }

    /// `POST /v1/invitations/{id}/resume`. The caller becomes its grantor.
    pub(crate) async fn resume_invitation(&self, call: Call) -> Result<Reply, Refusal> {
        let (admin, id) = (Admin::of(&call)?, call.path(0)?.to_owned());
        if self.read::<Invitation>(INVITATIONS, &id).await?.is_none_or(|it| it.grantor.is_none()) {
            return Err(Refusal::new(ErrorCode::NotFound, "no such invitation"));
        }
        let grantor = self.grantor(&admin).await?;
        let update = self.update_invitation(&id, |it| it.grantor = Some(grantor.clone()));
        let detail = json!({"invitation_id": id});
        audit::perform(self.context, &admin.actor, "invitation.resume", detail, update).await?;
        Ok(Reply::empty())
    }

    /// `DELETE /v1/invitations/{id}`
    pub(crate) async fn revoke_invitation(&self, call: Call) -> Result<Reply, Refusal> {
        let admin = Admin::of(&call)?;
        let id = call.path(0)?.to_owned();
        if self.read::<Invitation>(INVITATIONS, &id).await?.is_none() {
            return Err(Refusal::new(ErrorCode::NotFound, "no such invitation"));
        }
        let (detail, end) = (json!({"invitation_id": id}), self.end_invitation(&id));
        audit::perform(self.context, &admin.actor, "invitation.revoke", detail, end).await?;
        Ok(Reply::empty())
    }

    /// Replaces the setup code. Returns `None` if an admin exists.
    pub(crate) async fn issue_setup(
        &self,
        public_url: &str,
    ) -> Result<Option<AccountCode>, Refusal> {
        if Targets::load(self.context, self.tenant).await?.has_tenant {
            return Err(Refusal::new(ErrorCode::Erased, "this tenant awaits its erasure"));
        }
        let code = service::random_hex();
        let id = digest(&code);
        let mut replaced = None;
        let replace = |staff: &mut Staff, admins: &[UserId]| {
            if admins.is_empty() {
                replaced = staff.setup.replace(id.clone()).filter(|old| *old != id);
            }
            Ok(())
        };
        if Staff::update(self.context, self.tenant, replace).await?.setup.as_ref() != Some(&id) {
            return Ok(None);
        }
        if let Some(replaced) = replaced {
            self.end_invitation(&replaced).await?;
        }
        let invitation = Invitation::new(None, 1, TTL_S_DEFAULT, &self.now());
        self.audit(unix_ms(), None, "account.setup", json!({"invitation_id": id})).await?;
        self.store_invitation(&id, &invitation).await?;
        Ok(Some(self.with_link(public_url, "setup", code, invitation.expires_at_ms)))
    }

    /// Returns an invitation if it can be used now.
    pub(crate) async fn usable_invitation(&self, id: &str) -> Result<Option<Invitation>, Refusal> {
        let invitation = self.read::<Invitation>(INVITATIONS, id).await?;
        let Some(invitation) = invitation.filter(|it| it.is_open(&self.now())) else {
            return Ok(None);
        };
        let is_usable = if let Some(grantor) = &invitation.grantor {
            self.may_grant(grantor).await?
        } else {
            let staff = Staff::load(self.context, self.tenant).await?;
            staff.setup.as_deref() == Some(id)
                && staff.active_admins(self.context, self.tenant).await?.is_empty()
        };
        Ok(is_usable.then_some(invitation))
    }

    /// Turns the reservation of a completed registration into a use. Idempotent.
    pub(crate) async fn count_use(&self, id: &str, subject: &Subject) -> Result<(), Refusal> {
        let count = |it: &mut Invitation| it.uses += u32::from(it.reserved.remove(subject));
        let Some(invitation) = self.update_invitation(id, count).await? else { return Ok(()) };
        if invitation.uses >= invitation.max_uses {
            return self.end_invitation(id).await;
        }
        Ok(())
    }

    async fn store_invitation(&self, id: &str, invitation: &Invitation) -> Result<(), Refusal> {
        self.table(INVITATIONS, id)
            .expiring(Some(invitation.expires_at_ms))
            .put(id, invitation)
            .await
    }

    async fn end_invitation(&self, id: &str) -> Result<(), Refusal> {
        self.table(INVITATIONS, id).delete(id).await
    }
}

fn bounded(field: &str, value: u32, max: u32) -> Result<u32, Refusal> {
    if (1..=max).contains(&value) {
        return Ok(value);
    }
    Err(bad_request(format!("{field} must be between 1 and {max}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_is_open_until_it_is_used_up_or_expires() {
        let now = Now::at(unix_ms());
        let new = || Invitation::new(None, 2, 3_600, &now);
        assert_eq!(
            [1, 2, 3].map(|uses| Invitation { uses, ..new() }.is_open(&now)),
            [true, false, false]
        );
        assert!(!Invitation { expires_at_ms: now.ms - 1, ..new() }.is_open(&now));
        let created_ms = unix_ms() + 86_400_000;
        assert!(!Invitation { created_ms, expires_at_ms: created_ms + 1, ..new() }.is_open(&now));
        let invitation = new();
        assert_eq!(invitation.expires_at_ms - invitation.created_ms, 3_600_000);
    }
}
