//! The running backup. Most tests call each round themselves.

use futures_util::future::LocalBoxFuture;
use serde_json::json;
use store::shipping;
use store::simulated::{FaultProfile, Simulated, SimulatedOptions};
use tasks::clock::unix_ms;
use wire::change::{Created, Joined, UserEvent};

use super::*;
use crate::later::Shipped;
use crate::log::{BLOCK, Stream};
use crate::shipper::session::Session;
use crate::shipper::upkeep::Job;

struct Fixed(ZoneAccess, Repository);

impl Fixed {
    fn of(zone: &ZoneAccess, repository: &Repository) -> Self {
        let place = |Place { name, storage, prefixes }: &Place| Place {
            name: name.clone(),
            storage: storage.clone(),
            prefixes: prefixes.clone(),
        };
        let zone = ZoneAccess {
            world: zone.world.clone(),
            founding: zone.founding.clone(),
            zone: zone.zone.clone(),
            region: zone.region,
            raw: zone.raw.clone(),
            bulk: zone.bulk.clone(),
            kms: zone.kms.clone(),
            places: zone.places.iter().map(place).collect(),
            ledgers: Vec::new(),
        };
        Self(zone, repository.clone())
    }

    fn opened(&self) -> Opened {
        let Self(zone, repository) = Self::of(&self.0, &self.1);
        Opened { zone, repository, options: CreateOptions::default() }
    }
}

impl Source for Fixed {
    fn settings(&self) -> anyhow::Result<Settings> {
        Ok(Settings::new())
    }

    fn open(&self) -> LocalBoxFuture<'_, anyhow::Result<Opened>> {
        Box::pin(async { Ok(self.opened()) })
    }
}

impl Site {
    fn source(&self) -> Fixed {
        Fixed::of(&self.zone, &self.repository)
    }

    /// Returns a session after its first shipment.
    async fn session(&self) -> Session {
        let opened = self.source().opened();
        let mut session = Box::pin(Session::open(opened, Settings::new(), 1, true)).await.unwrap();
        ship(&mut session).await;
        session
    }

    /// Runs the upkeep. Returns whether that has made a backup.
    async fn upkeep(&self, session: &Session) -> bool {
        Box::pin(Job::new(session, 0, true).run(&self.source())).await.unwrap().created.is_some()
    }

    /// Returns a used site with a running backup and its first full one.
    async fn shipping() -> (Self, Session) {
        let site = Self::used().await;
        let session = site.session().await;
        assert!(site.upkeep(&session).await);
        (site, session)
    }

    async fn acknowledge(&self, shard: ShardId, frame: LogFrame) {
        append(&self.zone.raw, shard, &frame).await;
        let end = Position { slot: frame.slot.next(), ..frame.at() };
        self.zone.raw.at(shard.home).write_mark(shard, &Mark::Committed, end).await.unwrap();
    }

    async fn send(&self, shard: ShardId, slot: u64) {
        self.acknowledge(shard, frame(shard, slot, unix_ms(), message)).await;
    }

    async fn until(&self, until_ms: u64) -> (Backup, Vec<String>) {
        Box::pin(Backup::newest_intact(&self.repository, until_ms)).await.unwrap()
    }

    /// Returns the ends of [`SHARD`] and [`REMOTE`] in a restore, and the number of its warnings.
    async fn ends_at(&self, until_ms: u64) -> ([u64; 2], usize) {
        let (backup, warnings) = self.until(until_ms).await;
        let ends = backup.ends().await.unwrap();
        ([SHARD, REMOTE].map(|shard| ends[&shard].slot.0), warnings.len())
    }

    async fn restored_whole(&self) -> Self {
        let backup = Box::pin(Backup::latest(&self.repository, Check::Checksums)).await.unwrap();
        let (site, result) = Box::pin(Self::empty().await.receive(&backup)).await;
        assert!(result.unwrap());
        site
    }

    async fn log_keys(&self) -> Vec<String> {
        let mut keys = self.repository.list("log").await.unwrap();
        keys.sort();
        keys
    }

    fn folder(&self) -> PathBuf {
        self.dir.path().join("repository/global")
    }

    /// Runs `work` while every request to the destination fails.
    async fn unmounted<T>(&self, work: impl Future<Output = T>) -> T {
        let aside = self.dir.path().join("aside");
        fs::rename(self.folder(), &aside).unwrap();
        fs::write(self.folder(), "").unwrap();
        let output = Box::pin(work).await;
        fs::remove_file(self.folder()).unwrap();
        fs::rename(aside, self.folder()).unwrap();
        output
    }

    /// Returns the slots of the frames after a backup, and the number of gaps.
    async fn later(&self, backup: &Backup) -> (Vec<u64>, usize) {
        let mut log = Box::pin(backup.later_log(&self.zone, &self.repository)).await.unwrap();
        let (mut slots, mut gaps) = (Vec::new(), 0);
        while let Some(shipped) = log.next().await.unwrap() {
            match shipped {
                Shipped::Frames(frames) => slots.extend(frames.iter().map(|it| it.slot.0)),
                Shipped::Gap(_) => gaps += 1,
            }
        }
        (slots, gaps)
    }
}

/// Returns whether a backlog remains.
async fn ship(session: &mut Session) -> bool {
    Box::pin(session.ship(false)).await.unwrap().has_more
}

/// Returns a frame of [`SHARD`] with one change, which follows those of [`Site::used`].
fn single(slot: u64, ts_ms: u64, event: impl Fn(u64) -> Event) -> LogFrame {
    let (conversation, epoch, ver) = (group(SHARD), Epoch(1), 3 * PER_FRAME + slot - 2);
    let changes = vec![Change { conversation, ver, epoch, ts_ms, event: event(ver) }.into()];
    LogFrame { epoch, slot: Slot(slot), ts_ms, changes, receipts: Vec::new() }
}

fn entry(table: &str, key: &str, value: Option<Vec<u8>>) -> Event {
    Event::Table(TableEvent::Stored(Stored {
        tenant: "demo".parse().unwrap(),
        table: table.into(),
        key: key.into(),
        value: value.map(Into::into),
        etag: 1,
        since: StreamPosition { epoch: Epoch(1), ver: 1 },
        lineage: Default::default(),
        expires_ms: None,
    }))
}

async fn wait_until(ms: u64) {
    while unix_ms() <= ms {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_round_writes_one_object_for_all_shards_and_an_idle_one_makes_no_request() {
    let (site, mut session) = Site::shipping().await;
    let before = site.repository.list("").await.unwrap().len();
    for slots in [3..5, 5..6, 6..9] {
        for slot in slots {
            site.send(SHARD, slot).await;
            site.send(REMOTE, slot).await;
        }
        ship(&mut session).await;
        site.unmounted(ship(&mut session)).await;
    }
    assert_eq!(site.repository.list("").await.unwrap().len(), before + 3);
    let cursor = site.zone.raw.mark(SHARD, &Mark::Consumer(shipping::CURSOR.into())).await;
    assert_eq!(cursor.unwrap().unwrap().slot, Slot(9));
    assert!(!site.upkeep(&session).await);

    let restored = site.restored_whole().await;
    restored.assert_frames(SHARD, 9).await;
    restored.assert_frames(REMOTE, 9).await;
    assert_eq!(restored.zone.raw.cursors(SHARD).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_restore_to_any_time_has_the_causes_of_its_changes_whatever_the_clocks_show() {
    let placed = ConversationId { kind: ConversationKind::Direct, ..group(REMOTE) };
    let since = StreamPosition { epoch: Epoch(1), ver: 3 * PER_FRAME + 1 };
    let joined =
        Joined { conversation: group(SHARD), name: None, joined_seq: 0, at_ver: since.ver, since };
    let created = Created {
        tenant: "demo".parse().unwrap(),
        name: None,
        by: UserId::new("ann").unwrap(),
        members: Vec::new(),
        follows_members: false,
    };
    let record = entry("", "conversation", Some(placed.to_bytes().to_vec()));
    for (kind, cause, effect) in [
        (ConversationKind::Group, message(since.ver), Event::User(UserEvent::Joined(joined))),
        (ConversationKind::Direct, record, Event::Created(created)),
    ] {
        let (site, mut session) = Site::shipping().await;
        let ts_ms = unix_ms() + 2;
        for (shard, ts_ms, event) in [(SHARD, u64::MAX, cause), (REMOTE, ts_ms, effect)] {
            let conversation = ConversationId { kind, ..group(shard) };
            let change = Change { conversation, ver: since.ver, epoch: Epoch(1), ts_ms, event };
            let frame = LogFrame { changes: vec![change.into()], ..single(3, ts_ms, message) };
            site.acknowledge(shard, frame).await;
        }
        site.acknowledge(SHARD, single(4, u64::MAX, message)).await;
        wait_until(ts_ms).await;
        ship(&mut session).await;
        assert_eq!(site.ends_at(ts_ms - 1).await, ([3, 3], 0));
        assert_eq!(site.ends_at(ts_ms).await, ([4, 4], 0));
        assert_eq!(site.ends_at(u64::MAX).await, ([5, 4], 0));
        assert_eq!(site.later(&site.until(ts_ms).await.0).await, (vec![4], 0));
    }
}

#[tokio::test]
async fn a_backlog_is_shipped_in_parts_once_the_destination_returns() {
    let (site, mut session) = Site::shipping().await;
    let long = |seq| {
        let Event::Message(mut long) = message(seq) else { panic!("not a message") };
        let id = ClientMsgId::new(format!("m-{seq}")).unwrap();
        long.draft = Draft::text(id, "x".repeat(3_000).as_str());
        Event::Message(long)
    };
    for slot in 3..140 {
        site.acknowledge(SHARD, single(slot, unix_ms(), long)).await;
    }
    assert!(site.unmounted(session.ship(false)).await.is_err());
    let mut session = site.session().await;
    assert_eq!(site.ends_at(u64::MAX).await, ([131, 3], 0));
    assert!(!ship(&mut session).await);
    assert!(!site.upkeep(&session).await);
    let restored = site.restored_whole().await;
    assert_eq!(restored.zone.raw.messages(group(SHARD), 1, 999).await.unwrap().len(), 437);
}

#[tokio::test]
async fn a_purge_is_followed_by_a_full_backup_and_leaves_a_gap_only_if_it_did_not_wait() {
    for has_waited in [true, false] {
        let (site, mut session) = Site::shipping().await;
        let first = site.newest().await.unwrap();
        commit(&site.zone.raw, SHARD, 3).await;
        if has_waited {
            session = site.session().await;
        }
        trim(&site.zone.raw, 4).await;
        site.send(SHARD, 4).await;
        ship(&mut session).await;
        let expected = if has_waited { ([5, 3], 0) } else { ([3, 3], 1) };
        assert_eq!(site.ends_at(u64::MAX).await, expected);
        assert!(site.upkeep(&session).await);
        site.send(SHARD, 5).await;
        ship(&mut session).await;
        assert!(!site.upkeep(&session).await);
        site.restored_whole().await.assert_frames(SHARD, 6).await;
        let expected = if has_waited { (vec![3, 4, 5], 0) } else { (vec![4, 5], 1) };
        assert_eq!(site.later(&first).await, expected);
    }
}

#[tokio::test]
async fn full_backups_without_a_running_one_leave_no_gap() {
    let site = Site::used().await;
    site.back_up().await;
    let first = site.newest().await.unwrap();
    commit(&site.zone.raw, SHARD, 3).await;
    let options = CreateOptions { id: new_id(), ..CreateOptions::default() };
    Box::pin(create(&site.zone, &site.repository, &options, &Settings::new())).await.unwrap();
    assert_eq!(site.later(&first).await, (vec![3], 0));
}

#[tokio::test]
async fn the_frames_that_a_takeover_has_made_void_are_replaced() {
    let (site, mut session) = Site::shipping().await;
    for slot in 3..6 {
        append(&site.zone.raw, SHARD, &frame(SHARD, slot, 1, message)).await;
    }
    site.send(REMOTE, 3).await;
    ship(&mut session).await;
    assert_eq!(site.ends_at(u64::MAX).await, ([6, 4], 0));
    let (store, node) = (&site.zone.raw, "r1/core/2".parse().unwrap());
    store.claim(SHARD, Epoch(1), &node, Nonce(2), FenceMode::Read).await.unwrap();
    store.seal(SHARD, Epoch(2), Nonce(2), Slot(4)).await.unwrap();
    site.acknowledge(SHARD, LogFrame { epoch: Epoch(2), ..frame(SHARD, 4, 2, message) }).await;
    ship(&mut session).await;
    let restored = site.restored_whole().await;
    restored.assert_frames(SHARD, 5).await;
    let rows = restored.zone.raw.read_log(SHARD, Slot(3), 9).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.at.epoch.0)), [1, 2]);
}

#[tokio::test]
async fn a_lost_region_does_not_stop_the_shards_of_the_others() {
    let (site, mut session) = Site::shipping().await;
    site.send(REMOTE, 3).await;
    site.stores.kill(REMOTE.home);
    site.send(SHARD, 3).await;
    ship(&mut session).await;
    assert_eq!(site.ends_at(u64::MAX).await, ([4, 3], 0));
    assert!(site.until(u64::MAX).await.0.manifest().warnings[0].contains("us-east"));
}

#[tokio::test]
async fn small_objects_are_merged_and_none_outlives_the_backups_before_it() {
    let (site, mut session) = Site::shipping().await;
    for slot in 3..BLOCK + 3 {
        site.acknowledge(SHARD, single(slot, 1, message)).await;
        ship(&mut session).await;
        if slot == 100 {
            site.repository.delete("latest").await.unwrap();
            site.back_up().await;
        }
    }
    assert_eq!(site.log_keys().await.len() as u64, BLOCK + 1);
    assert!(!site.upkeep(&session).await);
    let stream = Stream::all(&site.repository).await.unwrap()[0];
    let keys = |first| [(first, 255), (256, 256), (257, 257)].map(|it| stream.key(it.0, it.1));
    assert_eq!(site.log_keys().await, keys(2));
    let later = at(tasks::clock::unix_time() + 2 * DAY);
    assert_eq!(prune(&site.repository, DAY, &later).await.unwrap().deleted.len(), 1);
    assert_eq!(site.log_keys().await, keys(100));
    assert_eq!(site.ends_at(u64::MAX).await, ([BLOCK + 3, 3], 0));
}

#[tokio::test]
async fn a_damaged_or_missing_shipment_is_named_and_followed_by_a_full_backup() {
    let (site, mut session) = Site::shipping().await;
    for slot in 3..6 {
        site.send(SHARD, slot).await;
        ship(&mut session).await;
    }
    let key = site.log_keys().await.swap_remove(2);
    let path = site.folder().join(&key);
    let intact = fs::read(&path).unwrap();
    for content in [Some(&intact[..intact.len() - 1]), Some(&intact[..0]), None] {
        content.map_or_else(|| fs::remove_file(&path), |it| fs::write(&path, it)).unwrap();
        let verified = Box::pin(Backup::latest(&site.repository, Check::Sizes)).await;
        assert!(verified.err().unwrap().to_string().contains(&key));
        assert!(site.until(u64::MAX).await.1[0].contains(&key));
        assert_eq!(site.ends_at(u64::MAX).await, ([4, 3], 2));
    }
    assert!(site.upkeep(&session).await);
    site.restored_whole().await.assert_frames(SHARD, 6).await;
}

#[tokio::test]
async fn a_file_is_shipped_once_and_is_not_restored_after_its_deletion() {
    const KEY: &str = "legal-holds/demo/h/files/f";
    let with_holds = |mut site: Site| {
        site.zone.places[0].name = "compliance".into();
        site.zone.places[0].prefixes = vec!["legal-holds".into()];
        site
    };
    let site = with_holds(Site::used().await);
    let mut session = site.session().await;
    site.upkeep(&session).await;
    let hold = json!({
        "id": "h", "name": "", "is_confidential": false, "placed_ms": 1, "phase": "active",
        "unaudited": [], "is_whole_tenant": false,
    });
    let object = json!({"key": "files/f", "checksums": objects::Checksums::of(b"f")});
    site.put_file(KEY, b"f".to_vec()).await;
    let steps = [
        ("legal-holds", "hold/h", Some(&hold), false),
        ("legal-holds/h/objects/0", "0", Some(&object), true),
        ("legal-holds/h/objects/0", "0", Some(&object), true),
        ("legal-holds", "hold/h", None, false),
    ];
    for (slot, (table, key, value, is_restored)) in (3..).zip(steps) {
        if value.is_none() {
            // The deletion must also remove the copy in a backup.
            site.back_up().await;
        }
        let event = entry(table, key, value.map(|it| it.to_string().into_bytes()));
        site.acknowledge(SHARD, single(slot, 1, |_| event.clone())).await;
        ship(&mut session).await;
        let (target, backup) = (with_holds(Site::empty().await), site.until(u64::MAX).await.0);
        let (restored, result) = Box::pin(target.receive(&backup)).await;
        result.unwrap();
        assert_eq!(restored.file(KEY).await.is_some(), is_restored, "{slot}");
    }
    assert_eq!(site.log_keys().await.iter().filter(|key| key.contains('.')).count(), 1);
}

#[tokio::test]
async fn a_file_that_was_not_found_makes_the_log_incomplete_until_a_backup_has_it() {
    let mut site = Site::used().await;
    site.zone.places[0].prefixes = vec!["legal-holds".into()];
    let mut session = site.session().await;
    site.upkeep(&session).await;
    let object = json!({"key": "files/f", "checksums": objects::Checksums::of(b"f")});
    let event = entry("legal-holds/h/objects/0", "0", Some(object.to_string().into_bytes()));
    site.acknowledge(SHARD, single(3, 1, |_| event.clone())).await;
    ship(&mut session).await;
    assert!(site.until(u64::MAX).await.0.ensure_complete().await.is_err());
    site.put_file("legal-holds/demo/h/files/f", b"f".to_vec()).await;
    assert!(site.upkeep(&site.session().await).await);
    site.until(u64::MAX).await.0.ensure_complete().await.unwrap();
}

#[tokio::test]
async fn a_copy_takes_the_destination_over_unless_it_is_older_or_its_original_runs() {
    let (site, copy) = (Site::used().await, Site::used().await);
    let mut options = CreateOptions { id: new_id(), ..CreateOptions::default() };
    options.directory = Some("old".into());
    Box::pin(create(&site.zone, &site.repository, &options, &Settings::new())).await.unwrap();
    site.send(SHARD, 3).await;
    site.session().await;
    let identity = site.newest().await.unwrap().manifest().writer;
    identity.record(&*copy.zone.raw, &copy.zone.zone).await.unwrap();
    options.directory = Some("new".into());
    options.copies.insert("old".into(), "/old".into());
    let take = async |zone: &ZoneAccess, options: &CreateOptions| {
        let taken = crate::create::take_destination(zone, &site.repository, options);
        Box::pin(taken).await.map_err(|error| format!("{error:#}"))
    };
    assert!(take(&copy.zone, &options).await.unwrap_err().contains("older copy"));
    copy.send(SHARD, 3).await;
    let running = CreateOptions { running_copies: ["old".into()].into(), ..options.clone() };
    assert!(take(&copy.zone, &running).await.unwrap_err().contains("which is running"));
    assert!(take(&copy.zone, &options).await.unwrap().era > identity.era);
    assert!(take(&site.zone, &CreateOptions::default()).await.unwrap_err().contains("superseded"));
}

#[tokio::test]
async fn a_restored_copy_does_not_take_over_by_itself_if_the_original_went_on() {
    let (site, mut session) = Site::shipping().await;
    let early = site.restored_whole().await;
    site.send(SHARD, 3).await;
    ship(&mut session).await;
    let late = site.restored_whole().await;
    Box::pin(session.ship(true)).await.unwrap();
    let open = async |copy: &Site| {
        let opened = Fixed::of(&copy.zone, &site.repository).opened();
        let session = Box::pin(Session::open(opened, Settings::new(), 2, true)).await;
        session.err().map(|error| error.to_string())
    };
    assert!(open(&early).await.unwrap().contains("went on"));
    assert_eq!(open(&late).await, None);
}

#[test]
fn a_mistyped_destination_is_not_taken_for_a_folder() {
    for text in ["s3:/bucket", "s3:bucket", "file:/backups", "~/backups"] {
        assert!(text.parse::<Location>().is_err(), "{text}");
    }
    let url = "/a%20b".parse::<Location>().unwrap().url;
    assert_eq!(Location::of_url(&url).unwrap().url, "file:///a%20b");
}

#[tokio::test]
async fn a_stop_returns_only_when_everything_can_be_restored() {
    let site = Site::used().await;
    let start = || Shipper::start("global", Arc::new(site.source()), None);
    start().stop().await.unwrap();
    site.restored_whole().await.assert_frames(SHARD, 3).await;

    let shipper = start();
    shipper.status().wait_for(|status| status.complete_ms.is_some()).await.unwrap();
    // No mark shows this frame yet.
    append(&site.zone.raw, REMOTE, &frame(REMOTE, 3, 1, message)).await;
    shipper.stop().await.unwrap();
    assert_eq!(site.ends_at(u64::MAX).await, ([3, 4], 0));
    assert!(site.until(u64::MAX).await.0.manifest().was_stopped);
    assert_eq!(site.repository.ids().await.unwrap().len(), 1);
    assert!(shipping::held_from(&*site.zone.raw, SHARD, unix_ms()).await.unwrap().is_some());
    status::release_logs(&*site.zone.raw, &site.zone.zone).await.unwrap();
    assert_eq!(shipping::held_from(&*site.zone.raw, SHARD, unix_ms()).await, Ok(None));

    assert!(site.unmounted(async { start().stop().await }).await.is_err());
}

#[tokio::test]
async fn a_restore_that_cannot_record_its_era_chooses_one() {
    let (site, _) = Site::shipping().await;
    fs::write(site.folder().join("eras"), "").unwrap();
    assert!(site.restored_whole().await.zone.era().await.unwrap().0 > 0);
}

#[tokio::test]
async fn a_backup_of_a_database_snapshot_is_restored_once_its_rows_are_loaded() {
    let site = Site::used().await;
    site.back_up().await;
    let whole = site.newest().await.unwrap();
    let snapshot = json!({"samples": [[group(SHARD), 3 * PER_FRAME]], "places": []});
    let database_snapshot = Some(serde_json::from_value(snapshot).unwrap());
    let manifest = Manifest { database_snapshot, rows: Vec::new(), ..whole.manifest().clone() };
    manifest.write(&site.repository).await.unwrap();
    let backup = site.newest().await.unwrap();
    let (target, result) = Box::pin(Site::empty().await.receive(&backup)).await;
    assert!(format!("{:#}", result.unwrap_err()).contains("load the database snapshot"));
    crate::rows::import(&target.zone, &whole).await.unwrap();
    let (target, result) = Box::pin(target.receive(&backup)).await;
    assert!(result.unwrap());
    target.assert_frames(SHARD, 3).await;
}

#[tokio::test(start_paused = true)]
async fn one_node_leads_until_it_falls_silent_or_resigns() {
    let (regions, zones) = (store::conformance::REGIONS.to_vec(), store::conformance::zones());
    let fault_profile = FaultProfile::calm();
    let stores = Simulated::new(SimulatedOptions {
        seed: 1,
        regions,
        zones,
        fault_profile,
        sync_all: false,
    });
    let world = Arc::new(World::default_world());
    let [first, second] =
        [1, 2].map(|n| Election::new(stores.store(RegionId(n)), world.clone(), &world.zones[0]));
    let term = first.win().await;
    tokio::select! {
        () = first.until_replaced(term) => panic!("the leader was replaced"),
        _ = second.win() => panic!("two nodes lead"),
        () = tokio::time::sleep(Duration::from_secs(60)) => {}
    }
    let next = second.win().await;
    first.until_replaced(term).await;
    second.resign(next).await;
    let won = tokio::time::timeout(Duration::from_secs(2), first.win()).await;
    assert_eq!(won.unwrap().epoch, Epoch(3));
}
