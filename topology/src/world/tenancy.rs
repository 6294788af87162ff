//! The tenant settings that cores and edges act on, and reloading of tenants at runtime.
//!
//! Tenants are the only part of a world that can change while nodes run.

use std::sync::Arc;

use parking_lot::RwLock;
use wire::command::{Actor, Refusal};
use wire::users_may::{Ability, UsersMay};
use wire::{Durability, ErrorCode, RegionId, TenantId, ZoneId};

use super::{PublicClient, SendCheck, Tenant, Tenants, World};

/// A tenant's data placement, and the settings that its shard owners need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenancy {
    /// The zone that stores the tenant's data.
    pub zone: ZoneId,
    /// Default durability class of the tenant's new groups.
    pub durability: Durability,
    /// Home region of new conversations. If `None`, it is the region that is nearest to the creator.
    pub home: Option<RegionId>,
    /// See [`Tenant::follow_members`].
    pub follow_members: bool,
    /// See [`Tenant::known_members_only`].
    pub known_members_only: bool,
    /// Seconds during which an author can edit a message, or `None` for no limit.
    pub edit_window_s: Option<u32>,
    /// Whether users can search for each other by name.
    pub directory: bool,
    /// See [`Tenant::users_may`].
    pub users_may: UsersMay,
    /// See [`Tenant::accounts`].
    pub accounts: bool,
    /// See [`Tenant::notify`].
    pub notify: wire::person::Notify,
    /// See [`Tenant::self_erasure`].
    pub self_erasure: bool,
    /// See [`Tenant::e2ee`].
    pub e2ee: wire::client::mls::E2ee,
    /// See [`Tenant::retention_grace_s`].
    pub retention_grace_s: u32,
    /// See [`Tenant::erasure_grace_s`].
    pub erasure_grace_s: u32,
    /// See [`Tenant::sweep_s`].
    pub sweep_s: u32,
}

impl Tenancy {
    fn from_tenant(tenant: &Tenant) -> Self {
        Self {
            zone: tenant.zone,
            durability: tenant.durability,
            home: tenant.home,
            follow_members: tenant.follow_members,
            known_members_only: tenant.known_members_only,
            edit_window_s: tenant.edit_window_s,
            directory: tenant.directory,
            users_may: tenant.users_may,
            accounts: tenant.accounts,
            notify: tenant.notify,
            self_erasure: tenant.self_erasure,
            e2ee: tenant.e2ee,
            retention_grace_s: tenant.retention_grace_s,
            erasure_grace_s: tenant.erasure_grace_s,
            sweep_s: tenant.sweep_s,
        }
    }
}

/// The tenants from the latest reload of the world file, or `None` if it has not been reloaded.
#[derive(Debug, Default)]
pub(crate) struct ReloadedTenants(RwLock<Option<Tenants>>);

impl ReloadedTenants {
    fn current(&self) -> Option<Tenants> {
        self.0.read().clone()
    }
}

/// A clone is independent: later reloads of the original do not affect it.
impl Clone for ReloadedTenants {
    fn clone(&self) -> Self {
        Self(RwLock::new(self.current()))
    }
}

impl PartialEq for ReloadedTenants {
    fn eq(&self, other: &Self) -> bool {
        self.current() == other.current()
    }
}

impl World {
    /// Returns a tenant's current settings, or `None` if the tenant is unknown.
    #[must_use]
    pub fn tenancy(&self, tenant: &TenantId) -> Option<Tenancy> {
        self.with_tenants(|all| all.by_id(tenant).map(Tenancy::from_tenant))
    }

    fn with_tenants<T>(&self, read: impl FnOnce(&Tenants) -> T) -> T {
        read(self.reloaded.current().as_ref().unwrap_or(&self.tenants))
    }

    /// Returns the names of a zone's current tenants, in file order.
    #[must_use]
    pub fn tenants_in(&self, zone: ZoneId) -> Vec<TenantId> {
        let id = |tenant: &Tenant| (tenant.zone == zone).then(|| tenant.id.clone());
        self.with_tenants(|all| all.iter().filter_map(id).collect())
    }

    /// Returns a current tenant of the zone. Calls that concern a whole zone are routed by one.
    #[must_use]
    pub fn any_tenant_in(&self, zone: ZoneId) -> Option<TenantId> {
        self.with_tenants(|all| all.iter().find(|it| it.zone == zone).map(|it| it.id.clone()))
    }

    /// Returns whether the tenant exists and has its [directory](Tenancy::directory) on.
    #[must_use]
    pub fn has_directory(&self, tenant: &TenantId) -> bool {
        self.tenancy(tenant).is_some_and(|tenancy| tenancy.directory)
    }

    /// Returns the value of [`Tenant::users_may`] that applies to an actor.
    #[must_use]
    pub fn users_may(&self, actor: &Actor) -> UsersMay {
        let tenancy = self.tenancy(&actor.tenant).filter(|_| !actor.is_backend());
        tenancy.map_or(UsersMay::ALL, |tenancy| tenancy.users_may)
    }

    /// Returns whether the tenant has a directory, and this actor may use it.
    #[must_use]
    pub fn shows_directory(&self, actor: &Actor) -> bool {
        self.has_directory(&actor.tenant) && self.users_may(actor).contains(Ability::Lookup)
    }

    /// Returns whether the tenant exists and has built-in accounts.
    #[must_use]
    pub fn has_accounts(&self, tenant: &TenantId) -> bool {
        self.tenancy(tenant).is_some_and(|tenancy| tenancy.accounts)
    }

    /// Returns whether the tenant has built-in accounts and no identity provider.
    #[must_use]
    pub fn has_only_accounts(&self, tenant: &TenantId) -> bool {
        self.with_tenants(|all| {
            all.by_id(tenant).is_some_and(|it| it.accounts && it.providers.is_empty())
        })
    }

    /// Returns the tenants that have built-in accounts, sorted by name.
    #[must_use]
    pub fn tenants_with_accounts(&self) -> Vec<TenantId> {
        let id = |tenant: &Tenant| tenant.accounts.then(|| tenant.id.clone());
        let mut ids: Vec<_> = self.with_tenants(|all| all.iter().filter_map(id).collect());
        ids.sort();
        ids
    }

    /// Returns the display name of the only tenant that has accounts.
    #[must_use]
    pub fn team_name(&self) -> Option<String> {
        let id = self.accounts_tenant(None).ok()?;
        self.with_tenants(|all| all.iter().find(|it| it.id == id)?.display_name.clone())
    }

    /// Returns the named tenant, or else the only one that has accounts.
    ///
    /// # Errors
    /// `not_found` if it has no accounts, and `bad_request` if a name is needed.
    pub fn accounts_tenant(&self, name: Option<&str>) -> Result<TenantId, Refusal> {
        let mut tenants = match name {
            Some(name) => {
                TenantId::new(name).into_iter().filter(|it| self.has_accounts(it)).collect()
            }
            None => self.tenants_with_accounts(),
        };
        if tenants.len() > 1 {
            let message = "tenant is required, because several tenants have accounts";
            return Err(Refusal::new(ErrorCode::BadRequest, message));
        }
        tenants
            .pop()
            .ok_or_else(|| Refusal::new(ErrorCode::NotFound, "no such tenant has accounts"))
    }

    /// Returns a tenant's current [`Tenant::custom_reactions`], or `None` if the tenant is unknown.
    #[must_use]
    pub fn custom_reactions(&self, tenant: &TenantId) -> Option<Arc<[String]>> {
        self.with_tenants(|all| all.by_id(tenant).map(|it| it.custom_reactions.clone()))
    }

    /// Returns a tenant's current send check.
    #[must_use]
    pub fn send_check(&self, tenant: &TenantId) -> Option<Arc<SendCheck>> {
        self.with_tenants(|all| all.by_id(tenant)?.check.clone())
    }

    /// Returns a copy of the tenants from the latest load of the world file.
    #[must_use]
    pub fn current_tenants(&self) -> Vec<Tenant> {
        self.with_tenants(|all| all.to_vec())
    }

    /// Returns the issuers that web pages can sign in with, each with its client, sorted by the
    /// client's name.
    #[must_use]
    pub fn sign_ins(&self) -> Vec<(String, PublicClient)> {
        let tenants = self.with_tenants(Tenants::clone);
        let providers = tenants.iter().flat_map(|tenant| &tenant.providers);
        let mut sign_ins: Vec<_> =
            providers.filter_map(|it| Some((it.issuer.clone(), it.client.clone()?))).collect();
        sign_ins.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        sign_ins
    }

    /// Discards reloaded tenants and reverts to those that were first loaded.
    pub fn reset_tenants(&mut self) {
        self.reloaded = ReloadedTenants::default();
    }

    /// Replaces the tenants with those of the reloaded world `updated`, for everything that shares
    /// this world. The caller must have [checked](crate::Founding::check) it.
    pub fn reload_tenants(&self, updated: &Self) {
        *self.reloaded.0.write() = Some(updated.tenants.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issuer_is_advertised_only_if_it_has_a_client() {
        let with = |fields: &str| {
            let tenant = format!("[[tenant]]\n{fields}\n");
            World::parse(&include_str!("../../worlds/three-regions.toml").replacen(
                "[[tenant]]\n",
                &tenant,
                1,
            ))
        };
        let issuer = "issuer = 'https://id.example'\njwks_file = 'keys.json'";
        let world = with(issuer).unwrap();
        assert!(world.sign_ins().is_empty());
        world.reload_tenants(&with(&format!("{issuer}\nclient_id = 'web'")).unwrap());
        let client = PublicClient {
            name: "demo".into(),
            client_id: "web".into(),
            scopes: vec!["openid".into(), "profile".into()],
            resource: None,
            signup_url: None,
        };
        assert_eq!(world.sign_ins(), [("https://id.example".to_owned(), client)]);
        assert!(
            with("client_id = 'web'").is_err() && with(&format!("{issuer}\nscopes = 'a'")).is_err()
        );
    }

    #[test]
    fn a_reload_replaces_the_tenants() {
        let world = World::default_world();
        let [demo, new] = ["demo", "new"].map(|name| TenantId::new(name).unwrap());
        assert_eq!(world.tenancy(&demo).unwrap().zone, ZoneId(1));
        let mut updated = world.clone();
        updated.tenants.push(Tenant { id: new.clone(), ..world.tenants[1].clone() });
        updated.tenants[0].home = Some(RegionId(2));
        updated.tenants[0].known_members_only = true;
        updated.tenants[0].edit_window_s = Some(60);
        world.reload_tenants(&updated);
        assert_eq!(world.tenancy(&demo).unwrap().edit_window_s, Some(60));
        assert_eq!(world.tenancy(&new).unwrap().zone, world.tenants[1].zone);
        assert_eq!(world.default_home(&demo, RegionId(1)), Some(RegionId(2)));
        assert!(world.tenancy(&demo).unwrap().known_members_only);
        assert_eq!(world.zone_of(&new).unwrap().id, world.tenants[1].zone);
        updated.tenants.remove(0);
        world.reload_tenants(&updated);
        assert_eq!(world.tenancy(&demo), None);
        assert_eq!(
            world.direct_id(
                &demo,
                &wire::UserId::new("a").unwrap(),
                &wire::UserId::new("b").unwrap()
            ),
            None
        );
    }
}
