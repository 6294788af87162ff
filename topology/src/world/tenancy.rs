//! What of a tenant homes and edges decide by, and tenants that come while a node runs.
//!
//! Tenants are the one part of a world that may change under running nodes. Where a known tenant's
//! data lives may not: ids that are derived from users' names depend on it.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use wire::{Durability, RegionId, TenantId, ZoneId};

use super::{PublicClient, Tenant, World};

/// Where a tenant's data lives, and what its home must know of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenancy {
    /// Where it may rest.
    pub zone: ZoneId,
    /// The durability of its conversations unless one asks for another.
    pub durability: Durability,
    /// Where its groups are born; none: in the region of their creator.
    pub home: Option<RegionId>,
    /// See [`Tenant::known_members_only`].
    pub known_members_only: bool,
    /// How long authors may edit a message, seconds; none: for ever.
    pub edit_window_s: Option<u32>,
    /// Whether its users may look for each other by name.
    pub directory: bool,
}

impl Tenancy {
    fn of(tenant: &Tenant) -> Self {
        let Tenant { zone, durability, home, known_members_only, directory, edit_window_s, .. } =
            *tenant;
        Self { zone, durability, home, known_members_only, directory, edit_window_s }
    }
}

/// A change of tenants that running nodes cannot take. Nothing has changed then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the zone and the durability of the tenant {0} hold for ever: its users' conversations are found by them; write them as they were"
)]
pub struct TenantMoved(pub TenantId);

/// The tenants of a later reading of the world file; none: those that the world began with.
#[derive(Debug, Default)]
pub(crate) struct ReloadedTenants(RwLock<Option<Arc<HashMap<TenantId, Tenant>>>>);

impl ReloadedTenants {
    fn now(&self) -> Option<Arc<HashMap<TenantId, Tenant>>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// A copy has a life of its own.
impl Clone for ReloadedTenants {
    fn clone(&self) -> Self {
        Self(RwLock::new(self.now()))
    }
}

impl PartialEq for ReloadedTenants {
    fn eq(&self, other: &Self) -> bool {
        self.now() == other.now()
    }
}

impl World {
    /// Where the data of a tenant lives; none: the world does not know it.
    #[must_use]
    pub fn tenancy(&self, tenant: &TenantId) -> Option<Tenancy> {
        match self.reloaded.now() {
            Some(reread) => reread.get(tenant).map(Tenancy::of),
            None => self.tenant(tenant).map(Tenancy::of),
        }
    }

    /// The tenants of the last reading of the world file, in no order.
    #[must_use]
    pub fn current_tenants(&self) -> Vec<Tenant> {
        let reread = self.reloaded.now();
        reread.map_or_else(|| self.tenants.clone(), |reread| reread.values().cloned().collect())
    }

    /// The issuers at which pages sign users in, sorted by name.
    #[must_use]
    pub fn sign_ins(&self) -> Vec<(String, PublicClient)> {
        let tenants = self.current_tenants();
        let providers = tenants.iter().flat_map(|tenant| &tenant.providers);
        let mut sign_ins: Vec<_> =
            providers.filter_map(|it| Some((it.issuer.clone(), it.client.clone()?))).collect();
        sign_ins.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        sign_ins
    }

    /// Makes it as it was when it was read first.
    pub fn forget_tenants(&mut self) {
        self.reloaded = ReloadedTenants::default();
    }

    /// Takes the tenants of a later reading of the world file, for all who share this world.
    /// Whoever asks for a tenant that is gone hears that there is none.
    ///
    /// # Errors
    /// When a known tenant would live elsewhere.
    pub fn take_tenants(&self, later: &Self) -> Result<(), TenantMoved> {
        let moved = later.tenants.iter().find(|tenant| {
            self.tenancy(&tenant.id).is_some_and(|known| {
                (known.zone, known.durability) != (tenant.zone, tenant.durability)
            })
        });
        if let Some(moved) = moved {
            return Err(TenantMoved(moved.id.clone()));
        }
        let tenants = later.tenants.iter();
        let reread = tenants.map(|tenant| (tenant.id.clone(), tenant.clone())).collect();
        *self.reloaded.0.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(reread));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_told_of_an_issuer_once_it_has_a_client() {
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
        world.take_tenants(&with(&format!("{issuer}\nclient_id = 'web'")).unwrap()).unwrap();
        let client = PublicClient {
            name: "demo".into(),
            client_id: "web".into(),
            scopes: vec!["openid".into()],
            resource: None,
        };
        assert_eq!(world.sign_ins(), [("https://id.example".to_owned(), client)]);
        assert!(
            with("client_id = 'web'").is_err() && with(&format!("{issuer}\nscopes = 'a'")).is_err()
        );
    }

    #[test]
    fn tenants_come_and_go_while_a_world_is_in_use_but_do_not_move() {
        let world = World::default_world();
        let [demo, new] = ["demo", "new"].map(|name| TenantId::new(name).unwrap());
        assert_eq!(world.tenancy(&demo).unwrap().zone, ZoneId(1));
        let mut later = world.clone();
        later.tenants.push(Tenant { id: new.clone(), ..world.tenants[1].clone() });
        later.tenants[0].home = Some(RegionId(2));
        later.tenants[0].known_members_only = true;
        later.tenants[0].edit_window_s = Some(60);
        world.take_tenants(&later).unwrap();
        assert_eq!(world.tenancy(&demo).unwrap().edit_window_s, Some(60));
        assert_eq!(world.tenancy(&new).unwrap().zone, world.tenants[1].zone);
        assert_eq!(world.birth_home(&demo, RegionId(1)), Some(RegionId(2)));
        assert!(world.tenancy(&demo).unwrap().known_members_only);
        assert_eq!(world.zone_of(&new).unwrap().id, world.tenants[1].zone);
        let mut moved = later.clone();
        moved.tenants[0].zone = ZoneId(2);
        assert_eq!(world.take_tenants(&moved), Err(TenantMoved(demo.clone())));
        later.tenants.remove(0);
        world.take_tenants(&later).unwrap();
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
