//! Tests of the encryption layer, over the simulated store.

use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::dedupe::DedupeEntry;
use conversation::projection::{
    DedupeRow, DeliveredRow, ReadReceiptRow, ReceiptVisibility, StampedRow, stamp_of_receipt,
};
use conversation::scrub::RowQuery;
use encryption::ZoneKeys;
use hearth_store::conformance::{self, REGIONS, Subject};
use hearth_store::simulated::{FaultProfile, Simulated, SimulatedOptions};
use hearth_store::{Purge, Store, StoreError, encrypted};
use wire::{
    ClientMsgId, ConversationId, ConversationKind, Durability, Epoch, Position, RegionId, ShardId,
    Slot, UserId, ZoneId,
};

const HOME: RegionId = RegionId(1);
const SHARD: ShardId =
    ShardId { zone: ZoneId(1), home: HOME, durability: Durability::MultiRegion, n: 1 };
const GROUP: ConversationId =
    ConversationId { kind: ConversationKind::Group, shard: SHARD, unique: [1; 16] };

/// Zone 1 is encrypted. Zone 2, in which the conformance suite searches for plaintext, is not.
struct Encrypted(Simulated);

impl Encrypted {
    fn new() -> Self {
        Self(Simulated::new(SimulatedOptions {
            seed: 1,
            regions: REGIONS.to_vec(),
            zones: conformance::zones(),
            fault_profile: FaultProfile::calm(),
            sync_all: false,
        }))
    }
}

#[boxed_async]
impl Subject for Encrypted {
    fn store(&self, region: RegionId) -> Arc<dyn Store> {
        encrypted(self.0.store(region), [(SHARD.zone, Arc::new(ZoneKeys::fixed([1; 32])))].into())
    }

    async fn contains_bytes(&self, region: RegionId, needle: &[u8]) -> bool {
        self.0.contains_bytes(region, needle)
    }
}

fn at(slot: u64) -> Position {
    Position { epoch: Epoch(1), slot: Slot(slot) }
}

#[tokio::test(start_paused = true)]
async fn an_encrypted_store_passes_the_conformance_suite() {
    conformance::suite(&Encrypted::new()).await;
}

#[tokio::test(start_paused = true)]
async fn a_frame_can_be_appended_again_but_not_moved() {
    let world = Encrypted::new();
    let (store, raw) = (world.store(HOME), world.0.store(HOME));
    for view in [store.clone(), store.local(), store.at(HOME)] {
        view.append(SHARD, at(0), "a secret".into()).await.unwrap();
        assert_eq!(view.read_log(SHARD, Slot(0), 9).await.unwrap()[0].frame, "a secret");
    }
    let stored = raw.read_log(SHARD, Slot(0), 9).await.unwrap().remove(0).frame;
    assert!(world.0.contains_bytes(HOME, &stored) && !world.0.contains_bytes(HOME, b"a secret"));
    raw.append(SHARD, at(1), stored).await.unwrap();
    assert!(matches!(store.read_log(SHARD, Slot(1), 9).await, Err(StoreError::Corrupt { .. })));
}

#[tokio::test(start_paused = true)]
async fn receipts_with_equal_stamps_merge_as_without_encryption() {
    use ReceiptVisibility::{Private, Shared};
    let world = Encrypted::new();
    let store = world.store(HOME);
    // With a random winner, each round would fail half of the time.
    for seq in 1..=20 {
        let (conversation, stamp) = (GROUP, stamp_of_receipt(seq));
        let read = |user, visibility, epoch| {
            let (user, epoch) = (UserId::new(user).unwrap(), Epoch(epoch));
            StampedRow::new(&ReadReceiptRow { conversation, user, seq, visibility, epoch }, stamp)
        };
        let delivered = |is_attended| {
            let (user, epoch) = (UserId::new("ann").unwrap(), Epoch(1));
            StampedRow::new(
                &DeliveredRow { conversation, user, device: None, seq, epoch, is_attended },
                stamp,
            )
        };
        for mut rows in
            [[read("ann", Private, 2), read("ann", Shared, 1)], [delivered(false), delivered(true)]]
        {
            let winner = rows.iter().max_by_key(|row| &row.value).unwrap().clone();
            rows.rotate_left(seq as usize % 2);
            for row in rows {
                store.project(SHARD, vec![row]).await.unwrap();
            }
            let stored = store.raw_rows(&RowQuery::One(winner.id)).await.unwrap();
            assert_eq!(stored[0].value, winner.value);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_purge_recognizes_expired_dedupe_rows() {
    let world = Encrypted::new();
    let store = world.store(HOME);
    let (sender, client_msg_id) = (UserId::new("ann").unwrap(), ClientMsgId::new("m").unwrap());
    let entry =
        DedupeEntry { seq: 1, epoch: Epoch(1), ts_ms: 1, fingerprint: 1, at: at(0), ver: 1 };
    let row = DedupeRow { conversation: GROUP, sender, client_msg_id, entry };
    store.project(SHARD, vec![StampedRow::new(&row, at(0))]).await.unwrap();
    for (now_ms, is_kept) in [(2, true), (40 * 86_400_000, false)] {
        store.purge(&Purge::new(SHARD.zone, Vec::new(), true, now_ms)).await.unwrap();
        let found = store.dedupe(GROUP, &row.sender, &row.client_msg_id).await.unwrap();
        assert_eq!(found.is_some(), is_kept);
    }
}
