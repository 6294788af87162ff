//! Backs up and restores the data directory of a local mesh.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use auth::private::TEMP_PREFIX;
use backup::{Backup, CreateOptions, Location, Settings, Summary, ZoneAccess};
use control_api::discovery::{LocalMesh, URL_FILE};
use control_api::out;
use kms::Kms;
use store::embedded::Embedded;
use tokio_util::sync::CancellationToken;
use topology::world::Zone;
use topology::{Founding, World};

use super::backup_choice::{self, Choice, Offer, Reach};
use super::data::{Data, RESTORE_MARKER, create_private_dir};
use super::external_files::ExternalFiles;
use super::replica;
use super::resources::{Resources, store_options};
use super::{copies, witnesses};
use crate::backup_zone::{self, BackupRequest, Folders, Purpose};
use crate::founding;
use crate::founding::directory::LoadedWorld;
pub(crate) use crate::node_process::backups::WORLD;
use crate::services::Services;

const KMS: &str = "kms.toml";
pub(super) const DEV_KEY: &str = "keys/dev.pem";
pub(crate) const STREAM_KEY: &str = "keys/stream.pem";
/// The files with which a restored mesh keeps its addresses and backups, and accepts the same tokens.
const SETTINGS: &[&str] = &[
    WORLD,
    URL_FILE,
    "ports.json",
    backup_choice::FILE,
    KMS,
    DEV_KEY,
    STREAM_KEY,
    "keys/ca.pem",
    "keys/ca.key.pem",
    "keys/edge-ca.pem",
    "keys/edge-ca.key.pem",
];
/// Those of [`SETTINGS`] that every mesh has. A restored mesh would generate different ones.
const EXPECTED_KEYS: &[&str] = &[STREAM_KEY, "keys/ca.pem", "keys/ca.key.pem"];
/// Entries without user data that the target of a restore may have, besides `REGION/ledger`.
const ALLOWED_IN_TARGET: &[&str] = &["app", "hearth.lock", "keys", KMS, "lost+found"];

/// The open store and the files of a data directory.
pub(crate) struct LocalData {
    dir: PathBuf,
    world: Arc<World>,
    world_text: String,
    founding: Founding,
    store: Arc<Embedded>,
    services: Services,
    /// Takes the place of the directory's own `kms.toml`.
    kms: Option<Kms>,
    /// See [`witnesses::may_be_snapshot`].
    is_snapshot: bool,
    /// The lock of the directory, unless a mesh in this process holds it.
    lock: Option<Data>,
}

/// Runs a backup for the control API, on its own thread so that the admin listeners stay
/// responsive. Dropping the future cancels it.
pub(super) async fn serve(
    resources: &Resources,
    request: BackupRequest,
) -> anyhow::Result<Summary> {
    let data = LocalData::of_running(resources)?;
    let (runtime, cancel) = (tokio::runtime::Handle::current(), CancellationToken::new());
    let _guard = cancel.clone().drop_guard();
    let work =
        move || runtime.block_on(cancel.run_until_cancelled(Box::pin(data.back_up(request))));
    tokio::task::spawn_blocking(work).await?.context("the backup was cancelled")?
}

/// Refuses a destination that is inside the data directory, or whose folder for `zone` is.
pub(super) fn ensure_outside(
    to: &Location,
    zone: Option<&str>,
    data_dir: &Path,
) -> anyhow::Result<()> {
    let Some(root) = to.url.strip_prefix("file://") else { return Ok(()) };
    let mut existing = PathBuf::from(root);
    existing.extend(zone);
    while !existing.exists() {
        ensure!(!existing.ends_with(".."), "it has `..` after a folder that does not exist");
        ensure!(existing.pop(), "no part of it exists");
    }
    ensure!(
        !existing.canonicalize()?.starts_with(data_dir.canonicalize()?),
        "it is inside the data directory, and would be lost with it"
    );
    Ok(())
}

impl LocalData {
    pub(super) fn of_running(resources: &Resources) -> anyhow::Result<Self> {
        // A tenant may have been added or erased since the start.
        let LoadedWorld { world, text, founding } = resources.record.read()?;
        Ok(Self {
            dir: resources.data_dir.clone(),
            world,
            world_text: text,
            founding,
            store: resources.store.clone(),
            services: resources.services.clone().with_defaults(),
            kms: None,
            is_snapshot: false,
            lock: None,
        })
    }

    /// Opens a zone without its media files.
    pub(super) async fn ledgers(mut self, zone: &Zone) -> anyhow::Result<ZoneAccess> {
        self.services.media = None;
        Ok(self.zone(&zone.name, Purpose::Backup).await?.0)
    }

    /// Opens a data directory. Returns `None` if a mesh is running there.
    pub(crate) fn open_stopped(
        dir: &Path,
        services: Option<&Path>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(data) = Data::try_open(dir)? else { return Ok(None) };
        backup_zone::ensure_same_user(dir)?;
        let loaded = data.world(None)?;
        let services = match services {
            Some(file) => Services::read(Some(file))?,
            None => Services::read(ExternalFiles::load(dir)?.services.as_deref())
                .context("cannot use the services file of the last start: pass --services FILE")?,
        };
        Self::open(data, loaded, of_local_mesh(services)).map(Some)
    }

    pub(crate) fn zone_names(&self) -> Vec<String> {
        self.world.zones.iter().map(|zone| zone.name.clone()).collect()
    }

    fn open(data: Data, loaded: LoadedWorld, services: Services) -> anyhow::Result<Self> {
        let LoadedWorld { world, text: world_text, founding } = loaded;
        let is_snapshot = witnesses::may_be_snapshot(data.dir(), founding.mesh_id)?;
        let (store, report) =
            witnesses::open_offline(store_options(data.dir(), &world), founding.mesh_id)?;
        super::print_recovery_findings(&report);
        ensure!(
            report.unsettled.is_empty(),
            "the store has lost data: run `hearth up{}` first",
            control_api::discovery::data_argument(data.dir())
        );
        let dir = std::path::absolute(data.dir())?;
        founding::directory::save(&dir, &world, &founding)?;
        Ok(Self {
            dir,
            world,
            world_text,
            founding,
            store,
            services,
            kms: None,
            is_snapshot,
            lock: Some(data),
        })
    }

    async fn zone(
        &self,
        name: &str,
        purpose: Purpose,
    ) -> anyhow::Result<(ZoneAccess, Vec<String>)> {
        let Self { dir, world, store, services, .. } = self;
        let zone = zone_by_name(world, name)?;
        let region = zone.regions.iter().copied().find(|it| replica::is_open(store, *it));
        let region = region.context("no region of the zone is up")?;
        let (egress, generated_keys) = (services.egress_client(world)?, Some(LocalMesh::keys(dir)));
        let kms = match &self.kms {
            Some(kms) => Kms { generated_keys, ..kms.clone() },
            None => Kms { file: dir.join(KMS), generated_keys, egress },
        };
        let mut access = ZoneAccess {
            world: world.clone(),
            founding: self.founding.clone(),
            zone: zone.clone(),
            region,
            raw: store.store(region),
            bulk: store.bulk(region, zone.id),
            kms,
            places: Vec::new(),
            ledgers: Vec::new(),
        };
        let folders = |region| {
            let home = dir.join(world.region_name(region));
            // Without the replica's files, the region's disk is lost or not mounted.
            home.join("format").exists().then(|| folders_in(home))
        };
        let warnings =
            Box::pin(backup_zone::add_files(&mut access, services, purpose, folders)).await?;
        Ok((access, warnings))
    }

    pub(crate) async fn back_up(&self, mut request: BackupRequest) -> anyhow::Result<Summary> {
        let settings = settings(&self.dir, self.world_text.clone(), &request.zone)?;
        let BackupRequest { zone, to, options } = &mut request;
        let zone = Box::pin(self.prepare(to, zone, &settings, options)).await?;
        let warnings = std::mem::take(&mut request.options.warnings);
        request.execute(&zone, warnings, &settings).await
    }

    /// A copy never adopts a destination, because its original makes the later changes.
    pub(crate) fn offer(&self, offer: &Offer) -> anyhow::Result<Reach> {
        if self.is_snapshot && Choice::load(&self.dir)?.is_none() {
            return Ok(Reach::Never);
        }
        offer.apply(&self.dir, &self.world)
    }

    /// Opens a zone for a backup, and describes this directory in its options.
    pub(super) async fn prepare(
        &self,
        to: &Location,
        name: &str,
        settings: &Settings,
        options: &mut CreateOptions,
    ) -> anyhow::Result<ZoneAccess> {
        ensure_outside(to, Some(name), &self.dir).with_context(|| to.url.clone())?;
        let (zone, mut warnings) = self.zone(name, Purpose::Backup).await?;
        if !settings.contains_key(KMS) && self.dir.join(KMS).exists() {
            warnings.push(format!("{KMS} is not included: it is invalid"));
        }
        warnings.extend(ExternalFiles::load(&self.dir)?.warnings());
        for name in EXPECTED_KEYS.iter().filter(|name| !settings.contains_key(**name)) {
            warnings.push(format!("{name} is not included: it is missing from the data directory"));
        }
        if zone.zone.is_encrypted && settings.contains_key(KMS) {
            warnings.push(
                "the keys that kms.toml lists are not included, and a restore needs them".into(),
            );
        }
        if settings.contains_key(&generated_key(name)) {
            let warning = "the backup includes the generated KMS key, so anyone who can read it \
                           can decrypt it; rewrap with a key in kms.toml, and then move the \
                           generated one out of the data directory";
            warnings.push(warning.to_owned());
        }
        options.warnings = warnings;
        options.directory = witnesses::last_record(&self.dir);
        options.copy = copies::id(&self.dir);
        options.copies = witnesses::other_copies(&self.dir, self.founding.mesh_id);
        let running = options.copies.iter().filter(|(_, dir)| Data::is_locked(dir));
        options.running_copies = running.map(|(record, _)| record.clone()).collect();
        options.is_stopped = self.lock.is_some();
        options.is_snapshot = self.is_snapshot;
        Ok(zone)
    }
}

/// Reads the files that a zone's backup includes. `world` is the text in effect, because the file may
/// have an edit that was rejected, or has not been reloaded yet.
pub(super) fn settings(dir: &Path, world: String, zone: &str) -> anyhow::Result<Settings> {
    let mut settings = Settings::from([(WORLD.to_owned(), world.into())]);
    for name in setting_names(zone).into_iter().filter(|name| name != WORLD) {
        match fs::read(dir.join(&name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            content => _ = settings.insert(name.clone(), content.context(name)?.into()),
        }
    }
    // A restore prefers the newest version, which must not replace an encrypted zone's valid one.
    if settings.get(KMS).is_some_and(|content| !is_valid_kms_file(content)) {
        settings.remove(KMS);
    }
    // The rest of that file describes this machine.
    if let Some(Choice { destination, .. }) = Choice::load(dir).ok().flatten() {
        let choice = serde_json::to_vec(&Choice { destination, ..Choice::default() })?;
        settings.insert(backup_choice::FILE.to_owned(), choice.into());
    }
    Ok(settings)
}

fn zone_by_name<'a>(world: &'a World, name: &str) -> anyhow::Result<&'a Zone> {
    world.zone_by_name(name).with_context(|| format!("no zone {name:?}"))
}

fn is_valid_kms_file(content: &[u8]) -> bool {
    config::parse::<kms::Config>(&String::from_utf8_lossy(content), |root| root.read()).is_ok()
}

fn of_local_mesh(mut services: Services) -> Services {
    services.egress.is_local_mesh = true;
    services.with_defaults()
}

fn folders_in(region_dir: PathBuf) -> Folders {
    Folders { services: region_dir.join("services"), ledger_parent: region_dir, creates: true }
}

pub(crate) fn generated_key(zone: &str) -> String {
    format!("keys/zone-{zone}.key")
}

fn setting_names(zone: &str) -> Vec<String> {
    SETTINGS.iter().map(ToString::to_string).chain([generated_key(zone)]).collect()
}

/// The settings of a restore that do not come from the backup.
pub(crate) struct Setup {
    pub(crate) services: Services,
    /// For a drill, the KMS of the original mesh.
    pub(crate) kms: Option<Kms>,
}

/// Returns the KMS of a data directory, if it has a `kms.toml`.
pub(crate) fn kms_of(dir: &Path) -> anyhow::Result<Option<Kms>> {
    let file = dir.join(KMS);
    if !file.exists() {
        return Ok(None);
    }
    let services = of_local_mesh(Services::read(ExternalFiles::load(dir)?.services.as_deref())?);
    // A directory that is being prepared for a restore has only the keys.
    let text = config::text::read(dir.join(WORLD)).unwrap_or_default();
    let egress =
        services.egress_client(&World::parse(&text).unwrap_or_else(|_| World::default_world()))?;
    Ok(Some(Kms { file, generated_keys: None, egress }))
}

/// Restores verified backups into an empty data directory, or completes an interrupted restore.
/// A drill calls `inspect` for each zone, and leaves a directory that cannot be started.
pub(crate) async fn restore(
    dir: &Path,
    Setup { services, kms }: Setup,
    backups: &[Backup],
    options: &backup::RestoreOptions,
    mut inspect: impl AsyncFnMut(&ZoneAccess, &Backup) -> anyhow::Result<()>,
) -> anyhow::Result<backup::Repeated> {
    let mut backups: Vec<&Backup> = backups.iter().collect();
    backups.sort_by_key(|backup| backup.manifest().summary().created_ms);
    let settings = read_settings(&backups).await?;
    let line = |backup: &&Backup| format!("{} {}\n", backup.manifest().zone, backup.point());
    let marker: String = backups.iter().map(line).collect();
    let text = String::from_utf8_lossy(&settings[WORLD]).into_owned();
    let world = World::parse(&text);
    let world = Arc::new(world.map_err(|errors| anyhow::anyhow!("the backup's world: {errors}"))?);
    ensure!(
        world.retired.is_empty(),
        "the backup's world has a retired region, which only a deployment supports: use --config"
    );
    let founding = founding::of_backups(backups.iter().copied(), &world)?;
    for (name, content) in settings.iter().filter(|(name, _)| name.starts_with("keys/")) {
        let is_other = fs::read(dir.join(name)).is_ok_and(|found| found[..] != content[..]);
        ensure!(!is_other, "{} is not empty: its {name} differs from the backup's", dir.display());
    }
    // The first check leaves a rejected target untouched, and the second one holds the lock.
    check_empty(dir, &world, &marker)?;
    backup_zone::ensure_same_user(dir)?;
    if backup_zone::has_buckets(&services) {
        for original in witnesses::other_copies(dir, founding.mesh_id).values() {
            ensure!(
                !Data::is_locked(original),
                "the mesh in {} is still running, and may use these buckets. Stop it, or use \
                 `hearth backup drill`",
                original.display()
            );
        }
    }
    let services = of_local_mesh(services);
    for backup in &backups {
        let folders = |region| Some(folders_in(dir.join(world.region_name(region))));
        let zone = zone_by_name(&world, &backup.manifest().zone)?;
        Box::pin(backup_zone::check_target(&world, founding.mesh_id, zone, &services, folders))
            .await?;
    }
    let data = Data::open(dir)?;
    check_empty(dir, &world, &marker)?;
    let earlier_entries = entries(dir);
    auth::private::replace(&dir.join(RESTORE_MARKER), marker.as_bytes())?;
    create_private_dir(&LocalMesh::keys(dir))?;
    for (name, content) in &settings {
        auth::private::create(&dir.join(name), content).with_context(|| name.clone())?;
    }
    let mut target = LocalData::open(data, LoadedWorld { world, text, founding }, services)?;
    target.kms = kms;
    let mut zones = Vec::new();
    for backup in backups {
        zones.push((target.zone(&backup.manifest().zone, Purpose::Restore).await?.0, backup));
    }
    let repeated = Box::pin(backup::restore(&zones, options)).await;
    if repeated.is_err() && is_untouched(&zones).await {
        target.store.close();
        remove_added(dir, &earlier_entries);
    }
    let repeated = repeated?;
    if options.is_drill {
        for (zone, backup) in &zones {
            Box::pin(inspect(zone, backup)).await?;
        }
        target.store.close();
        return Ok(repeated);
    }
    target.store.close();
    continue_backups(dir, &zones)?;
    copies::assign_id(dir)?;
    witnesses::check_restored(&store_options(dir, &target.world))?;
    for zone in &target.world.zones {
        if zones.iter().all(|(restored, _)| restored.zone.id != zone.id) {
            out::note(format_args!(
                "warning: zone {} was not restored, and starts empty",
                zone.name
            ));
        }
    }
    if zones.iter().any(|(_, backup)| !backup.manifest().is_of_local_mesh()) {
        out::note(
            "hearth: start this directory with `hearth up --url URL`. Without --url it becomes a \
             demo, whose development key can sign in as anyone",
        );
    }
    if !dir.join(STREAM_KEY).exists() {
        out::note(format_args!(
            "warning: the backup has no token key. Copy the edges' stream.pem to {} before the \
             first start, or the tokens of all bots become invalid",
            dir.join(STREAM_KEY).display()
        ));
    }
    fs::remove_file(dir.join(RESTORE_MARKER))?;
    fs::File::open(dir)?.sync_all()?;
    Ok(repeated)
}

/// Makes a restored server back up to where it was restored from, unless it had chosen to have no
/// backups. The original's destination may be another, which a test of a copy must not take over.
fn continue_backups(dir: &Path, zones: &[(ZoneAccess, &Backup)]) -> anyhow::Result<()> {
    let had_backups = match Choice::load(dir) {
        Ok(Some(choice)) => !choice.destination.is_empty(),
        Ok(None) | Err(_) => dir.join(URL_FILE).exists(),
    };
    let Some((_, newest)) = zones.last().filter(|_| had_backups) else { return Ok(()) };
    if zones.iter().any(|(_, backup)| backup.url() != newest.url()) {
        // One zone's place may be forbidden to another, so the operator must choose.
        let removed = fs::remove_file(dir.join(backup_choice::FILE));
        return match removed {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.context(backup_choice::FILE),
        };
    }
    Choice { destination: newest.url().to_owned(), ..Choice::default() }.save(dir)?;
    out::note(format_args!(
        "hearth: start the server as before. It then backs up to {}, and takes that destination \
         over, unless you pass another --backup-to. To rehearse a restore, use `hearth backup drill`",
        newest.url()
    ));
    Ok(())
}

/// Returns whether `hearth up` would back a data directory up.
pub(crate) fn has_destination(dir: &Path) -> bool {
    Choice::load(dir).ok().flatten().is_some_and(|it| !it.destination.is_empty())
}

async fn is_untouched(zones: &[(ZoneAccess, &Backup)]) -> bool {
    for (zone, _) in zones {
        if backup::status::has_restore_begun(zone).await.unwrap_or(true) {
            return false;
        }
    }
    true
}

/// Lists two levels of a directory, which include everything that [`check_empty`] allows.
fn entries(dir: &Path) -> BTreeSet<PathBuf> {
    let top = witnesses::children(dir);
    top.iter().flat_map(witnesses::children).chain(top.iter().cloned()).collect()
}

/// Undoes a refused restore. The marker goes last, so that nothing can start on the remains.
fn remove_added(dir: &Path, earlier_entries: &BTreeSet<PathBuf>) {
    let mut added: Vec<_> = entries(dir).difference(earlier_entries).cloned().collect();
    added.sort_by_key(|path| path.ends_with(RESTORE_MARKER));
    _ = added.iter().filter(|path| path.exists()).try_for_each(|path| {
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
    });
}

/// Deletes the record that a drill has made outside its directory.
pub(crate) fn forget_drill(dir: &Path) {
    witnesses::remove_record(dir);
}

/// Returns the configuration files of backups, which always include [`WORLD`]. The newest version
/// of each file wins.
pub(crate) async fn read_settings(backups: &[&Backup]) -> anyhow::Result<Settings> {
    let mut backups = backups.to_vec();
    backups.sort_by_key(|backup| backup.manifest().summary().created_ms);
    let mut settings = Settings::new();
    for backup in &backups {
        let mut files = backup.settings().await?;
        // A backup must not be able to write to arbitrary paths.
        files.retain(|name, _| setting_names(&backup.manifest().zone).contains(name));
        settings.append(&mut files);
    }
    let world = settings.get(WORLD).context("the backup has no world file")?;
    let text = with_removed_tenants(String::from_utf8_lossy(world).into_owned(), &backups);
    settings.insert(WORLD.to_owned(), text.into_bytes().into());
    Ok(settings)
}

/// Adds the tenants that the newest backup's world lacks, but whose data is in an older backup of
/// another zone. An erasure can be repeated only for a tenant of the world.
fn with_removed_tenants(text: String, backups: &[&Backup]) -> String {
    let Ok(world) = World::parse(&text) else { return text };
    let mut sections = vec![text];
    for manifest in backups.iter().map(|backup| backup.manifest()) {
        let zone = &manifest.zone;
        for name in manifest.founding.unerased_tenants(zone) {
            if world.tenants.iter().all(|tenant| tenant.id.as_str() != name) {
                sections.push(format!(
                    "\n[[tenant]]\nname = {name:?}\nzone = {zone:?}\ndurability = \"region\"\n\
                     erasure_grace_s = 0\n"
                ));
            }
        }
    }
    sections.concat()
}

fn check_empty(dir: &Path, world: &World, marker: &str) -> anyhow::Result<()> {
    if let Ok(found) = fs::read_to_string(dir.join(RESTORE_MARKER)) {
        let dir = dir.display();
        ensure!(found == marker, "{dir} is not empty: it has a partial restore of another backup");
        return Ok(());
    }
    let names = |dir: &Path| -> std::io::Result<Vec<String>> {
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        fs::read_dir(dir)?.map(|entry| entry.map(name)).collect()
    };
    let entries = match names(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(|| dir.display().to_string())?,
    };
    for name in entries {
        // A restore that was killed while it wrote its marker leaves a temporary file.
        if ALLOWED_IN_TARGET.contains(&name.as_str()) || name.starts_with(TEMP_PREFIX) {
            continue;
        }
        // The ledger of a misspelled region would be ignored, and its erasures undone.
        let is_region = world.core_regions().any(|region| region.name == name);
        let is_allowed = |entry: &str| entry == "lost+found" || (is_region && entry == "ledger");
        let found = match names(&dir.join(&name)) {
            Ok(inner) => inner.iter().find(|it| !is_allowed(it)).map(|it| format!("{name}/{it}")),
            Err(_) => Some(name),
        };
        if let Some(found) = found {
            bail!(
                "{} is not empty: it contains {found}. A restore never overwrites data, and reads \
                 only the directory `ledger` of a region in the backup's world",
                dir.display()
            );
        }
    }
    Ok(())
}
