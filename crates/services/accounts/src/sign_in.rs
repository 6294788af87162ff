//! The routes that start, refresh, list and end logins.

use std::cmp::Reverse;
use std::time::Instant;

use boxed_async::boxed_async;
use conversation::rights::{self, Action};
use serde_json::json;
use service::erasure_grace::Targets;
use service::staff::{self, Bar, Staff};
use service::{Call, Reply, profiles, revocations};
use tasks::clock::unix_ms;
use wire::ErrorCode;
use wire::client::accounts::{LoginRequest, RefreshRequest};
use wire::client::http::DeviceView;
use wire::command::Refusal;
use wire::revocation::{Cutoffs, FIRST_GENERATION, Issued};
use wire::service::LoginGrant;

use crate::account::Account;
use crate::credentials::{digest, name_key};
use crate::guessing::{Attempts, Guess, address_of, count_failure};
use crate::login::{Login, RefreshToken};
use crate::tables::Accounts;

/// The state of a user outside their account. It is read before a refresh token is replaced, because
/// a failure after that would leave the client with the old one.
struct Standing {
    name: String,
    staff: Staff,
    cutoffs: Option<Cutoffs>,
}

#[boxed_async]
impl Accounts<'_> {
    /// `POST /v1/login`
    pub(crate) async fn log_in(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        let wrong = || Refusal::new(ErrorCode::Unauthenticated, "wrong username or password");
        let address = address_of(&call);
        let LoginRequest { username, password, device_id, .. } = call.json().await?;
        let device = wire::command::client_device(&device_id)?;
        let account = self.find_by_name(&username).await?;
        let hash = account.as_ref().and_then(|account| account.password.clone());
        let guess = Guess {
            name_key: &name_key(self.tenant, &username),
            hash: hash.as_deref(),
            address: &address,
            known_device: account
                .as_ref()
                .is_some_and(|it| it.knows_device(&device))
                .then_some(&device),
        };
        let is_correct = attempts.verify(self.tenant, guess, password).await?;
        let account = account.filter(|_| is_correct).ok_or_else(wrong)?;
        self.follow_up(&account).await?;
        let standing = self.standing(&account).await?;
        let cutoffs = standing.cutoffs.as_ref();
        let generation = Some(cutoffs.map_or(FIRST_GENERATION, Cutoffs::generation));
        let secret = service::random_hex();
        let add = |account: &mut Account| {
            if account.password != hash {
                return Err(wrong());
            }
            if account.login(&digest(&secret)).is_none() {
                account.apply(cutoffs);
                let (now, region) = (self.now(), self.context.node.region);
                let login = Some(account.take_number(now.ms));
                let issued = Issued { generation, login, ..Issued::at(now.ms) };
                let stretch = now.timeline.stretch();
                account
                    .add_login(Login::new(&secret, device.clone(), region, issued, stretch), &now);
            }
            Ok(())
        };
        let account = self.update(&account.user, add).await?;
        self.follow_up(&account).await?;
        self.grant(&account, &secret, standing)
    }

    /// `POST /v1/login/refresh`
    pub(crate) async fn refresh(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        let address = address_of(&call);
        let RefreshRequest { refresh_token, .. } = call.json().await?;
        let Some((account, token)) = self.authenticate(attempts, &address, &refresh_token).await?
        else {
            return self.unless_signed_out(&refresh_token, ended()).await;
        };
        let id = digest(&token.secret);
        attempts.admit_refresh(&id, Instant::now())?;
        let standing = match self.standing(&account).await {
            Ok(standing) => standing,
            Err(refusal) if refusal.code == ErrorCode::Forbidden => {
                return self.unless_signed_out(&refresh_token, refusal).await;
            }
            Err(refusal) => return Err(refusal),
        };
        if account.login(&id).is_some_and(|login| login.end(standing.cutoffs.as_ref()).is_some()) {
            return self.unless_signed_out(&refresh_token, ended()).await;
        }
        let now = self.now();
        if let Some(login) = account.login(&id)
            && login.has_expired(&now)
        {
            if !account.has_device(&login.device, &now) {
                _ = self.stop_push(&account.user, &login.device).await;
            }
            return Err(ended());
        }
        let mut is_reused = false;
        let rotate = |account: &mut Account| {
            let Some(login) = account.logins.iter_mut().find(|it| it.id == id && !it.has_ended)
            else {
                return Ok(());
            };
            is_reused = !login.rotate(&token, &now);
            if is_reused {
                account.end_login(&id, now.ms);
            }
            Ok(())
        };
        let account = self.update(&account.user, rotate).await?;
        if account.login(&id).is_some_and(|login| !login.has_ended) {
            attempts.record_success(&name_key(self.tenant, &account.username), &address);
            return self.grant(&account, &token.secret, standing);
        }
        self.follow_up(&account).await?;
        if is_reused {
            count_failure("reuse");
            self.audit(unix_ms(), None, "account.token_reuse", json!({"user_id": account.user}))
                .await?;
        }
        Err(ended())
    }

    /// `POST /v1/logout`. As in RFC 7009, an invalid token is not an error.
    pub(crate) async fn log_out(
        &self,
        attempts: &Attempts,
        mut call: Call,
    ) -> Result<Reply, Refusal> {
        let address = address_of(&call);
        let RefreshRequest { refresh_token, .. } = call.json().await?;
        let Some((account, token)) = self.authenticate(attempts, &address, &refresh_token).await?
        else {
            return Ok(Reply::empty());
        };
        let end = |account: &mut Account| {
            account.remove_login(&digest(&token.secret), unix_ms());
            Ok(())
        };
        let account = self.update(&account.user, end).await?;
        self.follow_up(&account).await
    }

    /// Lists the caller's logins for the edge's `GET /v1/devices`. A device whose login has ended
    /// still has its data, so it stays listed.
    pub(crate) async fn devices(&self, call: Call) -> Result<Reply, Refusal> {
        let subject = self.subject(&call.actor()?.user);
        let (account, cutoffs) = tokio::try_join!(
            self.find(&subject),
            revocations::find(self.context, self.tenant, &subject)
        )?;
        let mut logins = account.map(|account| account.logins).unwrap_or_default();
        let now = self.now();
        logins.retain(|login| !login.has_expired(&now) && !login.is_signed_out(cutoffs.as_ref()));
        logins.sort_by_key(|login| Reverse(login.used_ms(&now)));
        let view = |login: Login| DeviceView {
            device_id: login.device.to_string(),
            last_seen_ms: login.used_ms(&now),
            region: self.context.world.region_name(login.region),
        };
        Ok(Reply::json(200, &logins.into_iter().map(view).collect::<Vec<_>>()))
    }

    /// Returns a refresh token with its account, if one of that account's logins issued it.
    async fn authenticate(
        &self,
        attempts: &Attempts,
        address: &str,
        refresh_token: &str,
    ) -> Result<Option<(Account, RefreshToken)>, Refusal> {
        if let Some(token) = RefreshToken::parse(refresh_token)
            && let Some(account) = self.find(&token.subject).await?
        {
            // The retry of an interrupted logout finds no login, but must still revoke its tokens.
            self.follow_up(&account).await?;
            if account.logins.iter().any(|login| login.has_issued(&token)) {
                return Ok(Some((account, token)));
            }
        }
        attempts.record_wrong_secret(address, Instant::now())?;
        Ok(None)
    }

    /// Returns `refusal`, unless the token's login has ended or its account was erased.
    async fn unless_signed_out(
        &self,
        refresh_token: &str,
        refusal: Refusal,
    ) -> Result<Reply, Refusal> {
        let Some(token) = RefreshToken::parse(refresh_token) else { return Err(refusal) };
        let is_signed_out = if let Some(mut account) = self.find(&token.subject).await? {
            let cutoffs = revocations::find(self.context, self.tenant, &token.subject).await?;
            account.apply(cutoffs.as_ref());
            let id = digest(&token.secret);
            if account.login(&id).is_some_and(|login| login.has_ended) {
                return Err(ended());
            }
            account.signed_out.contains(&id)
        } else {
            // A server that was started on an empty directory by mistake has erased nobody.
            Staff::load(self.context, self.tenant).await?.changed_ms > 0
        };
        if is_signed_out { Ok(signed_out()) } else { Err(refusal) }
    }

    /// Fails if the user is suspended or erased, with the error that their token would get.
    async fn standing(&self, account: &Account) -> Result<Standing, Refusal> {
        let (&Self { context, tenant }, user) = (self, &account.user);
        let (subject, actor) = (self.subject(user), self.actor(user));
        let (bar, erasing, staff, cutoffs, profile, ()) = tokio::join!(
            staff::bar_of(context, tenant, user),
            Targets::load(context, tenant),
            Staff::load(context, tenant),
            revocations::find(context, tenant, &subject),
            profiles::read(context, &actor, &[], user),
            self.try_to_complete_role_changes(),
        );
        match bar? {
            Some(Bar::Suspended { reason, until_ms }) => {
                return Err(Refusal::suspended(&reason, until_ms, unix_ms()));
            }
            Some(Bar::Deactivated) => {
                return Err(Refusal::new(ErrorCode::Forbidden, "this account is deactivated"));
            }
            Some(Bar::Erased) => {
                return Err(Refusal::new(ErrorCode::Erased, "this user has been erased"));
            }
            None => {}
        }
        let staff = staff?;
        if erasing?.has_tenant
            && rights::check_tenant(&staff.roles_of(user), Action::ViewErasures).is_err()
        {
            return Err(Refusal::new(ErrorCode::Erased, "this tenant awaits its erasure"));
        }
        let name = profile?.display_name;
        let name = if name.is_empty() { account.username.clone() } else { name.to_string() };
        Ok(Standing { name, staff, cutoffs: cutoffs? })
    }

    fn grant(&self, account: &Account, secret: &str, standing: Standing) -> Result<Reply, Refusal> {
        let login = account.login(&digest(secret)).ok_or_else(ended)?;
        let grant = LoginGrant {
            user: account.user.clone(),
            device: login.device.clone(),
            name: standing.name,
            roles: standing.staff.roles_of(&account.user),
            roles_ms: standing.staff.changed_ms,
            issued: login.issued(),
            refresh_token: login.token(&self.subject(&account.user), secret),
        };
        Ok(Reply::json(200, &grant))
    }
}

/// The edge turns a reply without a grant into the error that tells a device to delete its data.
fn signed_out() -> Reply {
    Reply::json(200, &None::<LoginGrant>)
}

fn ended() -> Refusal {
    Refusal::new(ErrorCode::Unauthenticated, "this login has ended; sign in again")
}
