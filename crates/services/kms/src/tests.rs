use conversation::shard::{FenceMode, Nonce};
use service::Egress;
use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
use wire::{Durability, Epoch, Position, ShardId, Slot};

use super::*;

/// The default world with its first zone encrypted.
struct Fixture {
    world: World,
    stores: Simulated,
    kms: Kms,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let (mut world, dir) = (World::default_world(), tempfile::tempdir().unwrap());
        world.zones[0].is_encrypted = true;
        let stores = Simulated::new(SimulatedOptions {
            seed: 1,
            regions: world.regions.iter().map(|region| region.id).collect(),
            zones: world.zones.iter().map(|zone| (zone.id, zone.regions.clone())).collect(),
            fault_profile: FaultProfile::calm(),
            sync_all: false,
        });
        let egress = Egress::new(Default::default(), dir.path(), &world, Arc::new(net::OsNet));
        let file = dir.path().join("kms.toml");
        let kms = Kms { file, generated_keys: None, egress: egress.unwrap() };
        let fixture = Self { world, stores, kms, dir };
        fixture.configure(&["a"]);
        fixture
    }

    /// Lists one key file for each hexadecimal digit.
    fn configure(&self, digits: &[&str]) {
        let entry = |digit: &&str| {
            auth::private::create(&self.dir.path().join(digit), digit.repeat(64).as_bytes())
                .unwrap();
            format!("[[key]]\nzone = 'global'\nkms = {{ kind = 'file', path = '{digit}' }}\n")
        };
        std::fs::write(&self.kms.file, digits.iter().map(entry).collect::<String>()).unwrap();
    }

    fn raw(&self) -> Arc<dyn Store> {
        self.stores.store(RegionId(1))
    }

    async fn node(&self, region: u16) -> Result<Arc<dyn Store>, KeyError> {
        unlock(self.stores.store(RegionId(region)), &self.world, RegionId(region), &self.kms).await
    }

    async fn start_error(&self) -> String {
        self.node(1).await.map(drop).unwrap_err().to_string()
    }

    fn keys(&self) -> KeyStore {
        KeyStore::new(self.raw(), &self.world.zones[0], &self.kms).unwrap()
    }
}

const SHARD: ShardId =
    ShardId { zone: ZoneId(1), home: RegionId(1), durability: Durability::MultiRegion, n: 0 };

async fn append(store: &dyn Store, slot: u64) {
    let at = Position { epoch: Epoch(1), slot: Slot(slot) };
    store.append(SHARD, at, "frame".into()).await.unwrap();
}

async fn frames(store: &dyn Store) -> Option<usize> {
    let rows = store.read_log(SHARD, Slot(0), 9).await.ok()?;
    Some(rows.iter().filter(|row| row.frame == "frame").count())
}

#[tokio::test(start_paused = true)]
async fn concurrent_first_starts_and_rotations_agree_on_the_keys() {
    let fixture = Fixture::new();
    let (one, two) = tokio::try_join!(fixture.node(1), fixture.node(2)).unwrap();
    append(&*one, 0).await;
    assert_eq!((frames(&*two).await, frames(&*fixture.raw()).await), (Some(1), Some(0)));

    let keys = fixture.keys();
    let (first, second) = tokio::join!(keys.rotate(), keys.rotate());
    let applied: Vec<_> = first.into_iter().chain(second).collect();
    assert_eq!(applied, [keys.status().await.unwrap()]);

    // One node learns of the rotation by polling, and the other from the data.
    let following = follow_rotations(SHARD.zone, one.zone_keys(SHARD.zone).unwrap());
    tokio::time::timeout(REFRESH_INTERVAL * 2, following).await.unwrap_err();
    let versions = || [&one, &two].map(|node| node.zone_keys(SHARD.zone).unwrap().version());
    assert_eq!(versions(), [2, 1]);
    append(&*one, 1).await;
    assert_eq!((frames(&*two).await, versions()), (Some(2), [2, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_new_kms_key_takes_effect_only_when_the_keys_are_rewrapped() {
    let fixture = Fixture::new();
    append(&*fixture.node(1).await.unwrap(), 0).await;
    fixture.configure(&["b"]);
    assert!(fixture.start_error().await.contains("wrong key"));
    assert!(fixture.keys().rotate().await.is_err() && fixture.keys().rewrap().await.is_err());

    fixture.configure(&["b", "a"]);
    let count = |record: KeyRecord, path| {
        record.keys.iter().filter(|key| key.wrapped_by.ends_with(path)).count()
    };
    assert_eq!(count(fixture.keys().rotate().await.unwrap(), "/a"), 2);
    assert_eq!(count(fixture.keys().rewrap().await.unwrap(), "/b"), 2);
    fixture.configure(&["a"]);
    assert!(fixture.start_error().await.contains("wrong key"));
    fixture.configure(&[]);
    assert!(fixture.start_error().await.contains("has no [[key]]"));
    fixture.configure(&["b"]);
    assert_eq!(frames(&*fixture.node(2).await.unwrap()).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn encryption_cannot_be_switched_on_for_a_zone_with_data() {
    let used = Fixture::new();
    let owner = "r1/core/1".parse().unwrap();
    used.raw().claim(SHARD, Epoch(0), &owner, Nonce(1), FenceMode::Read).await.unwrap();
    assert!(used.start_error().await.contains("Only a new zone"));
}

#[tokio::test(start_paused = true)]
async fn an_import_restores_the_versions_that_a_backup_lacks() {
    let (fixture, other) = (Fixture::new(), Fixture::new());
    let (raw, keys) = (fixture.raw(), fixture.keys());
    let node = fixture.node(1).await.unwrap();
    let backup = raw.key_record(SHARD.zone).await.unwrap().unwrap();
    let saved = keys.rotate().await.unwrap();
    append(&*fixture.node(2).await.unwrap(), 0).await;
    let current = raw.key_record(SHARD.zone).await.unwrap();
    raw.swap_key_record(SHARD.zone, current, backup).await.unwrap();
    assert_eq!(frames(&*node).await, None);

    other.node(1).await.unwrap();
    assert!(keys.import(other.keys().rotate().await.unwrap()).await.is_err());
    for _ in 0..2 {
        assert_eq!(keys.import(saved.clone()).await.unwrap(), saved);
    }
    assert_eq!(frames(&*node).await, Some(1));
}
