//! The identity of a mesh, and the claims that name the owner of a backup destination.
//!
//! The object `ZONE/owners/N` with the highest number names the owner.

use bytes::Bytes;
use conversation::shard::{FenceMode, Nonce};
use data_encoding::HEXLOWER;
use objects::{Path, Storage};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use store::{Store, StoreError};
use topology::world::Zone;
use wire::command::Refusal;
use wire::{Durability, Epoch, Era, ErrorCode, NodeId, ShardId};

use crate::archive::collect;

pub const OWNERS: &str = "owners";

/// Distinguishes the store of a zone from that of other meshes, and from its restored copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Chosen at random by the first backup. Restored copies inherit it.
    pub lineage: u64,
    /// Chosen at random by the first backup, and again by each restore.
    pub incarnation: u64,
    /// Orders the incarnations of a lineage.
    pub era: Era,
}

/// The newest claim of a destination.
pub struct Claim {
    pub number: u64,
    pub owner: Identity,
}

/// Returns a shard that does not exist. Its lease row and progress marks hold facts about the whole
/// zone, which no backup includes.
#[must_use]
pub fn status_shard(zone: &Zone) -> ShardId {
    let (home, durability) = (zone.founding_regions[0], Durability::MultiRegion);
    ShardId { zone: zone.id, home, durability, n: u16::MAX }
}

impl Identity {
    /// Returns the identity of a zone, or `None` if it was never backed up or restored.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn read(store: &dyn Store, zone: &Zone) -> Result<Option<Self>, StoreError> {
        let lease = store.lease(status_shard(zone)).await?;
        let identity = Self {
            lineage: (lease.nonce.0 >> 64) as u64,
            incarnation: lease.nonce.0 as u64,
            era: Era::of(lease.epoch),
        };
        Ok((lease.epoch > Epoch(0)).then_some(identity))
    }

    /// Gives a zone this identity, unless it has one of the same era or a later one.
    ///
    /// # Errors
    /// Fails if the store is unavailable. The call can be repeated.
    pub async fn record(self, store: &dyn Store, zone: &Zone) -> Result<(), StoreError> {
        let node: NodeId = "r1/core/1".parse().expect("the text is a node id");
        let nonce = Nonce((u128::from(self.lineage) << 64) | u128::from(self.incarnation));
        let shard = status_shard(zone);
        store.claim(shard, self.era.floor(), &node, nonce, FenceMode::Read).await.map(drop)
    }

    /// Returns the content of a claim: a line of JSON, and its checksum.
    #[must_use]
    pub fn encode(self) -> Bytes {
        let json = serde_json::to_string(&self).expect("plain data in memory always serializes");
        format!("{json}\n{}\n", HEXLOWER.encode(&Sha256::digest(&json))).into()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let json = bytes.split(|byte| *byte == b'\n').next()?;
        serde_json::from_slice::<Self>(json).ok().filter(|identity| identity.encode() == bytes)
    }
}

impl Claim {
    /// Reads the newest claim under `root`, the directory of a zone's backups.
    ///
    /// # Errors
    /// Fails if it is unreadable or damaged.
    pub async fn read(storage: &Storage, root: &Path) -> Result<Option<Self>, Refusal> {
        let dir = root.clone().join(OWNERS);
        let objects = storage.list(&dir).await?;
        let numbers = objects.iter().filter_map(|it| it.location.filename()?.parse::<u64>().ok());
        let Some(number) = numbers.max() else { return Ok(None) };
        let content = storage.read(vec![dir.join(number.to_string())]);
        let bytes = collect(content).await?;
        let owner = Identity::decode(&bytes).ok_or_else(|| {
            let message =
                format!("{OWNERS}/{number} is damaged: delete it, and the next backup replaces it");
            Refusal::new(ErrorCode::Internal, message)
        })?;
        Ok(Some(Self { number, owner }))
    }
}
