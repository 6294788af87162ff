//! Records which user of a tenant has last registered each push address.
//!
//! Registrations are stored per user, possibly in different regions, so no single write can move an
//! address. Instead, every attempt checks the owner. The record holds only hashes.

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use service::{ServiceContext, Table};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::revocation::Cutoffs;
use wire::{DeviceId, Subject, TenantId};

use crate::recipient::Recipient;
use crate::registration::{Address, Device, Devices};

/// The owners of the addresses whose hashes share a prefix. A key per address would let one user
/// fill the tables, because deleted keys occupy space too.
type Owners = BTreeMap<String, Owner>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Owner {
    subject: Subject,
    pub(crate) claimed_ms: u64,
}

/// The registration of an address.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) hash: AddressHash,
    pub(crate) claimed_ms: u64,
}

type AddressHash = [u8; 32];

/// The place of an address: one of 4,096 keys in one of 256 tables.
pub(crate) struct Slot {
    table: Table,
    key: String,
    hash: String,
}

impl Slot {
    /// This function is part of the storage format and must never change.
    pub(crate) fn new(context: &ServiceContext, tenant: &TenantId, hash: &AddressHash) -> Self {
        let hex = HEXLOWER.encode(hash);
        let table = context.table(tenant, &format!("push/owners/{}", &hex[..2]));
        Self { table, key: hex[2..5].to_owned(), hash: hex[5..37].to_owned() }
    }

    /// Removes the record if it matches.
    pub(crate) async fn remove_if(self, matches: impl Fn(&Owner) -> bool) -> Result<(), Refusal> {
        let remove = |owners: Option<Owners>| {
            let mut owners = owners.unwrap_or_default();
            owners.retain(|hash, owner| *hash != self.hash || !matches(owner));
            Ok((!owners.is_empty()).then_some(owners))
        };
        self.table.update(&self.key, remove).await.map(drop)
    }
}

impl Recipient {
    /// Takes an address over from any other user of the tenant.
    pub(crate) async fn claim(&self, address: &Address) -> Result<Claim, Refusal> {
        let Slot { table, key, hash } = self.slot(address);
        let claimed_ms = unix_ms();
        let claim = |owners: Option<Owners>| {
            let mut owners = owners.unwrap_or_default();
            owners.insert(hash.clone(), Owner { subject: self.subject(), claimed_ms });
            Ok(Some(owners))
        };
        table.update(&key, claim).await?;
        Ok(Claim { hash: hash_of(address), claimed_ms })
    }

    /// Returns whether a registration is neither taken over nor revoked. A revoked one is deleted.
    pub(crate) async fn owns(&self, id: &DeviceId, device: &Device) -> Result<bool, Refusal> {
        let Slot { table, key, hash } = self.slot(&device.registration.address);
        let (owners, cutoffs) = tokio::try_join!(table.get::<Owners>(&key), self.cutoffs())?;
        if let Some(cutoffs) = cutoffs.filter(|cutoffs| device.is_revoked(id, cutoffs)) {
            let remove = |all: &mut Devices| all.0.retain(|id, it| !it.is_revoked(id, &cutoffs));
            return Box::pin(self.update_devices(remove)).await.map(|()| false);
        }
        let owners = owners.unwrap_or_default();
        Ok(owners.get(&hash).is_some_and(|owner| owner.subject == self.subject()))
    }

    pub(crate) async fn cutoffs(&self) -> Result<Option<Cutoffs>, Refusal> {
        let subject = self.subject();
        service::revocations::find(&self.shared.context, &self.actor.tenant, &subject).await
    }

    /// Gives an address up, unless another user has claimed it since.
    pub(crate) async fn release(&self, address: &Address) -> Result<(), Refusal> {
        self.slot(address).remove_if(|owner: &Owner| owner.subject == self.subject()).await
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

    fn slot(&self, address: &Address) -> Slot {
        Slot::new(&self.shared.context, &self.actor.tenant, &hash_of(address))
    }
}

fn hash_of(address: &Address) -> AddressHash {
    let hash = digest(&SHA256, address.identity().as_bytes());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}
