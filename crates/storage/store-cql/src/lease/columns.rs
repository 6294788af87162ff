//! Converts between a [`Lease`] and the columns of its row. The `forks` blob is followed by the
//! epoch of the last fork, and by the voters of the last sealed term, if it has any.

use std::collections::BTreeMap;

use conversation::shard::{Acting, FenceMode, Lease, Nonce, Starts};
use scylla::DeserializeRow;
use scylla::value::CqlValue;
use store::contract::StoreError;
use uuid::Uuid;
use wire::{Epoch, RegionId, ShardId, Slot};

use crate::handle::Handle;

/// The selected columns of a shard lease row.
#[derive(DeserializeRow)]
pub(super) struct LeaseColumns {
    epoch: Option<i64>,
    owner: Option<String>,
    nonce: Option<Uuid>,
    sealed: Option<bool>,
    starts: Option<BTreeMap<i64, i64>>,
    fence_mode: Option<i8>,
    acting: Option<i32>,
    acting_mode: Option<i8>,
    released: Option<i64>,
    forks: Option<Vec<u8>>,
}

impl Handle {
    pub(super) fn starts_value(&self, starts: &Starts) -> Result<BTreeMap<i64, i64>, StoreError> {
        starts
            .iter()
            .map(|(epoch, slot)| Ok((self.signed(epoch.0)?, self.signed(slot.0)?)))
            .collect()
    }

    /// Returns the values of all columns, in the order of [`LeaseColumns`].
    pub(super) fn lease_values(&self, lease: &Lease) -> Result<[Option<CqlValue>; 10], StoreError> {
        use CqlValue::{BigInt, TinyInt};
        let starts = self.starts_value(&lease.starts)?.into_iter();

        Ok([
            Some(BigInt(self.signed(lease.epoch.0)?)),
            lease.owner.as_ref().map(|owner| CqlValue::Text(owner.to_string())),
            Some(CqlValue::Uuid(Uuid::from_u128(lease.nonce.0))),
            Some(CqlValue::Boolean(lease.sealed)),
            Some(CqlValue::Map(
                starts.map(|(epoch, slot)| (BigInt(epoch), BigInt(slot))).collect(),
            )),
            Some(TinyInt(fence_mode_code(lease.fence_mode))),
            lease.acting.map(|acting| CqlValue::Int(acting.region.0.into())),
            lease.acting.map(|acting| TinyInt(fence_mode_code(acting.fence_mode))),
            lease.released.map(|end| self.signed(end.0)).transpose()?.map(BigInt),
            Some(CqlValue::Blob(forks_value(lease))),
        ])
    }

    pub(super) fn decode_lease(
        &self,
        shard: ShardId,
        columns: LeaseColumns,
    ) -> Result<Lease, StoreError> {
        let corrupt = || self.corrupt(format!("the lease row of {shard} is malformed"));
        let number = |n: i64| u64::try_from(n).map_err(|_| corrupt());
        let starts = columns.starts.unwrap_or_default().into_iter();
        let starts = starts.map(|(epoch, slot)| Ok((Epoch(number(epoch)?), Slot(number(slot)?))));
        let ((forks, last_fork), voters) = match &columns.forks {
            Some(bytes) => postcard::take_from_bytes(bytes).map_err(|_| corrupt())?,
            None => ((Vec::new(), Epoch(0)), &[][..]),
        };
        let fence_mode = |code: Option<i8>| fence_mode(code, voters).ok_or_else(corrupt);
        let acting = columns.acting.map(|region| {
            let region = RegionId(u16::try_from(region).map_err(|_| corrupt())?);
            Ok::<_, StoreError>(Acting { region, fence_mode: fence_mode(columns.acting_mode)? })
        });
        Ok(Lease {
            epoch: Epoch(number(columns.epoch.ok_or_else(corrupt)?)?),
            owner: columns.owner.map(|owner| owner.parse().map_err(|_| corrupt())).transpose()?,
            nonce: Nonce(columns.nonce.ok_or_else(corrupt)?.as_u128()),
            sealed: columns.sealed.unwrap_or(false),
            starts: starts.collect::<Result<Starts, StoreError>>()?,
            fence_mode: fence_mode(columns.fence_mode)?,
            acting: acting.transpose()?,
            released: columns
                .released
                .map(|end| Ok::<_, StoreError>(Slot(number(end)?)))
                .transpose()?,
            forks,
            last_fork,
        })
    }
}

pub(super) fn forks_value(lease: &Lease) -> Vec<u8> {
    let forks = (&lease.forks, lease.last_fork);
    let encoded = match lease.voters() {
        Some(voters) => postcard::to_stdvec(&(forks, voters)),
        None => postcard::to_stdvec(&forks),
    };
    encoded.expect("plain data in memory always serializes")
}

/// Returns the stored code of a fence mode. The codes are persisted and must not change. A build
/// rejects a row with an unknown code, and so cannot take over a term that it could not stop.
pub(super) fn fence_mode_code(mode: FenceMode) -> i8 {
    match mode {
        FenceMode::Read => 0,
        FenceMode::Lease => 1,
        FenceMode::Votes(_) => 2,
    }
}

fn fence_mode(code: Option<i8>, voters: &[u8]) -> Option<FenceMode> {
    match code {
        None | Some(0) => Some(FenceMode::Read),
        Some(1) => Some(FenceMode::Lease),
        Some(2) => postcard::from_bytes(voters).ok().map(FenceMode::Votes),
        Some(_) => None,
    }
}
