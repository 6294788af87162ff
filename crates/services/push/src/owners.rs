//! Records which user of a tenant has last registered each push address.
//!
//! Registrations are stored per user, possibly in different regions, so no single write can move an
//! address. Instead, every attempt checks the owner. The record holds only hashes.

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use ring::hmac;
use serde::{Deserialize, Serialize};
use service::{ServiceContext, Table};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::revocation::Cutoffs;
use wire::{DeviceId, Subject, TenantId};

use crate::recipient::Recipient;
use crate::registration::{Address, Device, Devices};

/// The prefix of the names of the tables.
pub(crate) const TABLE: &str = "push/owners";

#[derive(Serialize, Deserialize)]
struct Owner {
    subject: Subject,
    claimed_ms: u64,
}

/// The registration of an address.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    hash: AddressHash,
    pub(crate) claimed_ms: u64,
}

type AddressHash = [u8; 32];

/// A claim in a form that may leave its zone. It names no tenant or user, and only a node that
/// already stores the address can recognise it.
#[derive(Serialize, Deserialize)]
pub(crate) struct BlindedClaim {
    /// The first 12 bits of the hash. They narrow the search, but are too few to identify a device.
    table: u8,
    key_prefix: u8,
    nonce: [u8; 16],
    /// The HMAC of the nonce, keyed with the stored part of the hash.
    tag: Vec<u8>,
    claimed_ms: u64,
}

impl BlindedClaim {
    pub(crate) fn new(Claim { hash, claimed_ms }: Claim) -> Self {
        let nonce: [u8; 16] = rand::random();
        let key = hmac::Key::new(hmac::HMAC_SHA256, stored_part(&hash).as_bytes());
        let tag = hmac::sign(&key, &nonce).as_ref().to_vec();
        Self { table: hash[0], key_prefix: hash[1] >> 4, nonce, tag, claimed_ms }
    }

    /// Takes the address from its owner in a tenant, if it has one.
    pub(crate) async fn apply(
        &self,
        context: &ServiceContext,
        tenant: &TenantId,
    ) -> Result<(), Refusal> {
        let table = owners_table(context, tenant, self.table);
        let prefix = format!("{:x}", self.key_prefix);
        for (key, _) in table.list::<Owner>(&prefix).await? {
            if !self.matches(&key) {
                continue;
            }
            // A late retry must not take the address from a user who has registered it since.
            let is_earlier = |owner: &Owner| owner.claimed_ms <= self.claimed_ms;
            Slot { table: table.clone(), key }.remove_if(is_earlier).await?;
        }
        Ok(())
    }

    fn matches(&self, stored: &str) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, stored.as_bytes());
        hmac::verify(&key, &self.nonce, &self.tag).is_ok()
    }
}

/// The place of an address: a key in one of 256 tables, which spread the reads over the shards.
struct Slot {
    table: Table,
    key: String,
}

impl Slot {
    /// This function and those that it calls are part of the storage format and must never change.
    fn new(context: &ServiceContext, tenant: &TenantId, hash: &AddressHash) -> Self {
        Self { table: owners_table(context, tenant, hash[0]), key: stored_part(hash) }
    }

    /// Removes the record if it matches.
    async fn remove_if(self, matches: impl Fn(&Owner) -> bool) -> Result<(), Refusal> {
        let remove = |owner: Option<Owner>| Ok(owner.filter(|owner| !matches(owner)));
        self.table.update(&self.key, remove).await.map(drop)
    }
}

impl Recipient {
    /// Takes an address over from any other user of the tenant.
    pub(crate) async fn claim(&self, address: &Address) -> Result<Claim, Refusal> {
        let Slot { table, key } = self.slot(address);
        let claimed_ms = unix_ms();
        let claim = |_| Ok(Some(Owner { subject: self.subject(), claimed_ms }));
        table.update(&key, claim).await?;
        Ok(Claim { hash: hash_of(address), claimed_ms })
    }

    /// Returns whether a registration is neither taken over nor revoked. A revoked one is deleted.
    pub(crate) async fn owns(&self, id: &DeviceId, device: &Device) -> Result<bool, Refusal> {
        let Slot { table, key } = self.slot(&device.registration.address);
        let (owner, cutoffs) = tokio::try_join!(table.get::<Owner>(&key), self.cutoffs())?;
        if let Some(cutoffs) = cutoffs.filter(|cutoffs| device.is_revoked(id, cutoffs)) {
            let remove = |all: &mut Devices| all.0.retain(|id, it| !it.is_revoked(id, &cutoffs));
            return Box::pin(self.update_devices(remove)).await.map(|()| false);
        }
        Ok(owner.is_some_and(|owner| owner.subject == self.subject()))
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

fn owners_table(context: &ServiceContext, tenant: &TenantId, number: u8) -> Table {
    context.table(tenant, &format!("{TABLE}/{number:02x}"))
}

fn stored_part(hash: &AddressHash) -> String {
    HEXLOWER.encode(hash)[2..37].to_owned()
}

fn hash_of(address: &Address) -> AddressHash {
    let hash = digest(&SHA256, address.identity().as_bytes());
    hash.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blinded_claim_matches_only_its_address_and_never_repeats_a_tag() {
        let claim = Claim { hash: [7; 32], claimed_ms: 1 };
        let mut neighbour = claim.hash;
        neighbour[9] = 8;
        let blinded = BlindedClaim::new(claim);
        assert!(blinded.matches(&stored_part(&claim.hash)));
        assert!(!blinded.matches(&stored_part(&neighbour)));
        assert_ne!(blinded.tag, BlindedClaim::new(claim).tag);
    }
}
