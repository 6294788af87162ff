//! Carries the changes of an account to the edges and the audit log. Every step is
//! idempotent, and the account's next request repeats those that a failure has left unfinished.

use boxed_async::boxed_async;
use serde_json::json;
use service::staff::Staff;
use service::{Call, Reply, administration, revocations};
use tasks::clock::unix_ms;
use wire::change::Role;
use wire::command::{Administration, Refusal, UserCommand};
use wire::person::ProfileChange;
use wire::revocation::{AccountScope, TokenRevocation};
use wire::service::{ACCOUNTS, CallHead, Caller, REVOCATION_HEADER, TENANT_ROLES};
use wire::{DeviceId, ErrorCode, UserId};

use crate::account::{Account, FollowUp};
use crate::tables::{Accounts, no_account};

#[boxed_async]
impl Accounts<'_> {
    /// Completes an account's follow-ups. Returns an empty reply with the last revocation.
    pub(crate) async fn follow_up(&self, account: &Account) -> Result<Reply, Refusal> {
        let user = &account.user;
        let mut revocation = None;
        let steps = &account.follow_ups;
        for step in steps {
            match step {
                FollowUp::Registered { invitation, is_setup, display_name } => {
                    if *is_setup {
                        self.appoint_first_admin(user).await?;
                    }
                    let detail = json!({"user_id": user, "invitation_id": invitation});
                    let subject = self.subject(user);
                    tokio::try_join!(
                        self.audit(account.created_ms, Some(user), "account.create", detail),
                        self.count_use(invitation, &subject),
                        self.create_profile(account, display_name),
                    )?;
                    if *is_setup {
                        self.own_default_group(user).await?;
                    }
                }
                FollowUp::PasswordSet { ts_ms, version, is_reset } => {
                    let (version, logins) = (version.unwrap_or(*ts_ms), account.login_states());
                    let scope = AccountScope::Password { version, logins };
                    revocation = Some(self.revoke(user, scope, *ts_ms).await?);
                    let detail = json!({"user_id": user, "reset": is_reset});
                    self.audit(*ts_ms, Some(user), "account.password", detail).await?;
                }
                FollowUp::LoggedOut { ts_ms, device } => {
                    let scope = AccountScope::Logout(account.login_states());
                    revocation = Some(self.revoke(user, scope, *ts_ms).await?);
                    // An outage of the push service must not prevent logins. It also checks the
                    // revocation.
                    if !account.has_device(device, &self.now())
                        && let Err(error) = self.stop_push(user, device).await
                    {
                        tracing::warn!(tenant = %self.tenant, %error, "failed to delete a push registration");
                    }
                }
            }
        }
        if !steps.is_empty() {
            let remove = |account: &mut Account| {
                account.follow_ups.retain(|step| !steps.contains(step));
                Ok(())
            };
            self.update(user, remove).await?;
        }
        Ok(Reply::empty().header(REVOCATION_HEADER, json!(revocation)))
    }

    /// Stores a revocation for the edges.
    pub(crate) async fn revoke(
        &self,
        user: &UserId,
        scope: AccountScope,
        ts_ms: u64,
    ) -> Result<TokenRevocation, Refusal> {
        let revocation = TokenRevocation::for_account(self.subject(user), scope, ts_ms);
        revocations::add(self.context, self.tenant, &revocation).await.map(|()| revocation)
    }

    /// Calls another service, unless it is disabled.
    async fn notify(&self, head: CallHead, body: String) -> Result<(), Refusal> {
        let name = head.service.clone();
        match self.context.call(head, service::body(body)).await.map(drop) {
            Err(refusal) if refusal.code == ErrorCode::NotFound => {
                self.context.require_disabled(&name, self.tenant, None).await
            }
            outcome => outcome,
        }
    }

    pub(crate) async fn stop_push(&self, user: &UserId, device: &DeviceId) -> Result<(), Refusal> {
        let head = CallHead {
            caller: Some(Caller { actor: self.actor(user), roles: Vec::new() }),
            path: vec![device.to_string()],
            ..CallHead::new("push", "unregister", self.tenant.clone())
        };
        self.notify(head, String::new()).await
    }

    /// Only the profile stores the display name, so that a replaced one can be purged.
    async fn create_profile(&self, account: &Account, name: &str) -> Result<(), Refusal> {
        let user = &account.user;
        let stream = self.context.world.user_stream_id(self.tenant, user).ok_or_else(no_account)?;
        let change = ProfileChange {
            display_name: Some(name.into()),
            username: Some(account.username.as_str().into()),
            notify: self.context.world.tenancy(self.tenant).map(|tenancy| tenancy.notify),
            ..ProfileChange::default()
        };
        self.context
            .command(stream, self.actor(user), UserCommand::ChangeProfile(change))
            .await
            .map(drop)
    }

    /// Makes the first admin an owner of the default group, as if they had requested it.
    async fn own_default_group(&self, user: &UserId) -> Result<(), Refusal> {
        let Some(group) = self.context.world.default_group_id(self.tenant) else { return Ok(()) };
        let roles = Staff::load(self.context, self.tenant).await?.roles_of(user);
        let roles = roles.into_iter().map(Into::into).collect();
        let head = CallHead {
            caller: Some(Caller { actor: self.actor(user), roles }),
            path: vec![group.to_string()],
            ..CallHead::new(ACCOUNTS, "administer", self.tenant.clone())
        };
        let change = Administration::ChangeMembers {
            add: vec![user.clone()],
            remove: Vec::new(),
            roles: vec![(user.clone(), Role::Owner)],
        };
        let call = Call { head, body: service::body(json!(change).to_string()) };
        match administration::administer(self.context, call).await.map(drop) {
            // A group that is missing, full or being erased must not prevent logins.
            Err(refusal) if !refusal.code.is_retryable() => Ok(()),
            outcome => outcome,
        }
    }

    async fn appoint_first_admin(&self, user: &UserId) -> Result<(), Refusal> {
        let roles = TENANT_ROLES.map(str::to_owned);
        let appoint = |staff: &mut Staff, admins: &[UserId]| {
            if admins.is_empty() { staff.assign(user, &roles, unix_ms()) } else { Ok(()) }
        };
        Staff::update(self.context, self.tenant, appoint).await.map(drop)
    }
}
