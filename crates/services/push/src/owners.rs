//! Records which user of a tenant has last registered each push address.
//!
//! Registrations are stored per user, possibly in different regions, so no single write can move an
//! address. Instead, every attempt checks the owner. The record holds only hashes.

use std::collections::BTreeMap;
use std::time::Duration;

use data_encoding::HEXLOWER;
use futures_util::future::join_all;
use ring::digest::{SHA256, digest};
use service::Table;
use wire::command::Refusal;
use wire::{Subject, TenantId};

use crate::recipient::Recipient;
use crate::registration::{Address, Device, Devices};

/// Each tenant has its own records, so a new claim costs a query for every other tenant.
const OTHER_TENANTS_MAX: usize = 64;
const OTHER_TENANTS_TIMEOUT: Duration = Duration::from_secs(3);

/// The owners of the addresses whose hashes share a prefix. A key per address would let one user
/// fill the tables, because deleted keys occupy space too.
type Owners = BTreeMap<String, Subject>;

/// The place of an address: one of 4,096 keys in one of 256 tables.
struct Slot {
    table: Table,
    key: String,
    hash: String,
}

impl Slot {
    /// Removes the record. With `only`, another owner's record is kept.
    async fn remove(self, only: Option<Subject>) -> Result<(), Refusal> {
        let remove = |owners: Option<Owners>| {
            let mut owners = owners.unwrap_or_default();
            if only.is_none() || owners.get(&self.hash) == only.as_ref() {
                owners.remove(&self.hash);
            }
            Ok((!owners.is_empty()).then_some(owners))
        };
        self.table.update(&self.key, remove).await.map(drop)
    }
}

impl Recipient {
    /// Takes an address over from any other user.
    pub(crate) async fn claim(&self, address: &Address) -> Result<(), Refusal> {
        let Slot { table, key, hash } = self.slot(&self.actor.tenant, address);
        let mut is_new = false;
        let claim = |owners: Option<Owners>| {
            let mut owners = owners.unwrap_or_default();
            is_new |= owners.insert(hash.clone(), self.subject()) != Some(self.subject());
            Ok(Some(owners))
        };
        table.update(&key, claim).await?;
        if is_new {
            self.take_from_other_tenants(address).await;
        }
        Ok(())
    }

    /// Covers the zones that include this region. Their queries carry only a prefix of the hash.
    /// Failures are ignored, so that another tenant's outage cannot prevent a registration.
    async fn take_from_other_tenants(&self, address: &Address) {
        let (context, mut removals) = (&self.shared.context, Vec::new());
        for other in context.world.current_tenants() {
            let is_local =
                context.world.zones_of(context.node.region).any(|it| it.id == other.zone);
            if is_local && other.id != self.actor.tenant && removals.len() < OTHER_TENANTS_MAX {
                removals.push(self.slot(&other.id, address).remove(None));
            }
        }
        let _ = tokio::time::timeout(OTHER_TENANTS_TIMEOUT, join_all(removals)).await;
    }

    pub(crate) async fn owns(&self, device: &Device) -> Result<bool, Refusal> {
        let Slot { table, key, hash } = self.slot(&self.actor.tenant, &device.registration.address);
        let owners: Owners = table.get(&key).await?.unwrap_or_default();
        Ok(owners.get(&hash).is_some_and(|owner| *owner == self.subject()))
    }

    /// Gives an address up, unless another user has claimed it since.
    pub(crate) async fn release(&self, address: &Address) -> Result<(), Refusal> {
        self.slot(&self.actor.tenant, address).remove(Some(self.subject())).await
    }

    /// Changes the user's registrations, and releases the addresses that this removes.
    pub(crate) async fn update_devices(
        &self,
        change: impl Fn(&mut Devices),
    ) -> Result<(), Refusal> {
        let mut removed: Vec<Address> = Vec::new();
        let update = |devices: Option<Devices>| {
            let mut devices = devices.unwrap_or_default();
            removed = devices.0.values().map(|it| it.registration.address.clone()).collect();
            change(&mut devices);
            for kept in devices.0.values() {
                removed.retain(|it| it.identity() != kept.registration.address.identity());
            }
            Ok(devices.into_value())
        };
        self.table.update(Devices::KEY, update).await?;
        for address in &removed {
            self.release(address).await?;
        }
        Ok(())
    }

    fn subject(&self) -> Subject {
        Subject::of(&self.actor.tenant, &self.actor.user)
    }

    /// This function is part of the storage format and must never change.
    fn slot(&self, tenant: &TenantId, address: &Address) -> Slot {
        let hex = HEXLOWER.encode(digest(&SHA256, address.identity().as_bytes()).as_ref());
        let name = format!("push/owners/{}", &hex[..2]);
        let table = self.shared.context.table(tenant, &name);
        Slot { table, key: hex[2..5].to_owned(), hash: hex[5..37].to_owned() }
    }
}
