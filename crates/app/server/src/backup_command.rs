//! `hearth backup`. It connects to the store of a deployment, and opens that of a stopped local
//! mesh. A running local mesh makes the backup itself, on a request to its control API.

mod deployment;
mod drill;
mod settings;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use backup::{
    Backup, Check, CreateOptions, Later, Location, Repository, RestoreOptions, Skip, Summary,
};
use clap::{Args, Subcommand};
use compliance::decisions::Counts;
use control_api::client::Control;
use control_api::discovery::{DataDir, LocalMesh, URL_FILE};
use control_api::out;
use serde_json::json;
use topology::World;
use wire::TenantId;

use self::deployment::Deployment;
use crate::backup_zone::{self, BackupRequest, concise};
use crate::local_mesh::backups::{self, LocalData};
use crate::services::Services;

const GUIDE: &str = "docs/guides/backup.md#incomplete-backups";
/// The number of a zone's backups that are listed one by one. Older ones get a line for each day.
const LISTED_MAX: usize = 20;

/// Back up and restore messages, service state and files
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  hearth backup create --to file:///var/backups/hearth")]
pub enum Command {
    /// Back up while the mesh is running, incrementally if possible, and delete the backups that
    /// are older than the zone's backup_days
    #[command(after_help = "Examples:\n  hearth backup create --to file:///var/backups/hearth\n  \
        hearth backup create --config core.toml --zone eu --to s3://eu-backups/hearth")]
    Create(Create),
    /// List the backups, and verify the newest of each zone
    #[command(after_help = "Example:\n  hearth backup list --from file:///var/backups/hearth")]
    List(Inspect),
    /// Check that the newest backup of each zone is complete and that all its checksums match
    #[command(after_help = "Example:\n  hearth backup verify --from s3://eu-backups/hearth")]
    Verify(Inspect),
    /// Verify a backup of either store and restore it into an empty data directory or empty keyspaces
    #[command(after_help = "Example:\n  hearth backup restore --from file:///var/backups/hearth \
        --data /var/lib/hearth")]
    Restore(Restore),
    /// Restore the newest backup into a temporary folder, read all its messages, and delete it. This
    /// changes neither the backups nor a running server
    #[command(after_help = "Example:\n  hearth backup drill --from file:///var/backups/hearth")]
    Drill(Inspect),
    /// Write the world file and the keys of a backup to a directory, for a new deployment
    #[command(after_help = "Example:\n  hearth backup settings --from file:///var/backups/hearth \
        --out config")]
    Settings(Extract),
    /// Delete old backups. The newest one, and those that it extends, are always kept
    #[command(after_help = "Example:\n  hearth backup prune --from s3://eu-backups --keep-days 7")]
    Prune(Prune),
}

#[derive(Args, Debug)]
pub struct Create {
    /// Destination: file:///DIRECTORY, or s3://, gs:// or az:// followed by BUCKET/PREFIX
    #[arg(long, value_name = "URL")]
    to: Location,
    /// Back up only this zone [default: all zones, or with --config those of the node's region]
    #[arg(long)]
    zone: Option<String>,
    /// Make a full backup even if an incremental one is possible
    #[arg(long)]
    full: bool,
    /// Check only the sizes of the backups that this one extends, instead of reading them
    #[arg(long)]
    quick: bool,
    /// Take the destination over from a copy of this mesh whose newest backup has this ID, such as a
    /// drill. The changes of that copy are abandoned
    #[arg(long, value_name = "ID")]
    supersede: Option<String>,
    /// For a zone that is too large to copy, run this shell command to take a snapshot of the
    /// database that is named $HEARTH_BACKUP_ID. The backup then has neither rows nor files
    #[arg(long, value_name = "COMMAND", requires_all = ["config", "zone"])]
    snapshot_command: Option<String>,
    #[command(flatten)]
    mesh: Mesh,
    /// Print one JSON object per zone
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub struct Inspect {
    #[command(flatten)]
    selection: Selection,
    /// Check only the sizes of the backup's files, instead of reading them
    #[arg(long)]
    quick: bool,
    /// Ignored, so that scripts can pass it to all subcommands
    #[arg(long = "data", alias = "config", hide = true)]
    _mesh: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct Restore {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    mesh: Mesh,
    /// Use at least this era of epochs. Needed only for read-only backups, or if another copy of them
    /// was restored before
    #[arg(long, value_name = "N")]
    era: Option<u8>,
    /// Restore a backup even though it is known to lack data
    #[arg(long)]
    allow_incomplete: bool,
    /// Do not repeat the decisions since this time, except legal holds, for example after the theft
    /// of a token: an RFC 3339 time, a Unix time or an age such as 2h
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    skip_decisions_since: Option<u64>,
    /// Skip only the decisions of this tenant
    #[arg(long, value_name = "NAME", requires = "skip_decisions_since")]
    tenant: Option<String>,
}

#[derive(Args, Debug)]
pub struct Extract {
    #[command(flatten)]
    selection: Selection,
    /// Directory for the files. No existing file is overwritten
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

#[derive(Args, Debug)]
pub struct Prune {
    #[command(flatten)]
    source: Source,
    /// Delete full backups that are older than this, together with their incremental ones
    #[arg(long, value_name = "DAYS")]
    keep_days: u16,
}

#[derive(Args, Debug)]
struct Mesh {
    /// Act on a deployment instead of the local mesh, using the configuration file of a core or
    /// worker that runs the media and compliance services
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    data: DataDir,
    /// The services file of a local mesh that is not running, if it defines buckets or egress rules
    /// [default for create: that of its last start]
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    services: Option<PathBuf>,
}

#[derive(Args, Debug)]
struct Source {
    /// Location of the backups. Repeat it if zones were backed up to different locations
    #[arg(long, value_name = "URL", required = true)]
    from: Vec<Location>,
    /// Use only this zone. Can be repeated
    #[arg(long)]
    zone: Vec<String>,
    /// Print one JSON object per backup
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
struct Selection {
    #[command(flatten)]
    source: Source,
    /// Use this backup instead of the newest. Repeat it if zones were backed up separately
    #[arg(long, value_name = "ID")]
    backup: Vec<String>,
    /// Use the newest intact backup that is not later than this: an RFC 3339 time, a Unix time or an
    /// age such as 2h
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "backup")]
    at: Option<u64>,
}

/// Runs the subcommand.
///
/// # Errors
/// Fails if it does not succeed for every zone.
pub fn run(command: Command) -> anyhow::Result<()> {
    use control_api::runtime::block_on;
    let outcome = match command {
        Command::Create(options) => block_on(create(options)),
        Command::List(options) => block_on(list(options)),
        Command::Verify(options) => block_on(verify(options)),
        Command::Restore(options) => block_on(restore(options)),
        Command::Drill(options) => block_on(drill(options)),
        Command::Settings(options) => block_on(extract(options)),
        Command::Prune(options) => block_on(prune(options)),
    };
    outcome.map_err(concise)
}

async fn create(options: Create) -> anyhow::Result<()> {
    if let Some(file) = &options.mesh.config {
        let deployment = Box::pin(Deployment::connect(file)).await?;
        let back_up = |request| Box::pin(deployment.back_up(request));
        return options.for_each_zone(deployment.zones(), back_up).await;
    }
    let dir = &options.mesh.data.path()?;
    ::store::embedded::check_format(dir)?;
    let has_world = dir.join(backups::WORLD).try_exists();
    let has_world = has_world.with_context(|| format!("cannot read {}", dir.display()))?;
    ensure!(has_world || LocalMesh::find(dir).is_ok(), "{} holds no mesh", dir.display());
    if let Some(data) = LocalData::open_stopped(dir, options.mesh.services.as_deref())? {
        let zones = data.zone_names();
        return options.for_each_zone(zones, |request| Box::pin(data.back_up(request))).await;
    }
    // The world file of a running mesh may have been edited since it was loaded.
    let mut zones = Vec::new();
    for zone in LocalMesh::find(dir)?.regions.into_iter().flat_map(|region| region.zones) {
        if !zones.contains(&zone) {
            zones.push(zone);
        }
    }
    let post = |request: BackupRequest| async move {
        Box::pin(Control::open(dir)?.post::<Summary>("/backup", &request)).await
    };
    options.for_each_zone(zones, post).await
}

impl Create {
    /// Backs up the selected zones. The failure of one does not keep the others from their backup.
    async fn for_each_zone<F: Future<Output = anyhow::Result<Summary>>>(
        &self,
        mut zones: Vec<String>,
        back_up: impl Fn(BackupRequest) -> F,
    ) -> anyhow::Result<()> {
        if let Some(zone) = &self.zone {
            ensure!(
                zones.contains(zone),
                "no zone {zone:?} here; choose from: {}",
                zones.join(", ")
            );
            zones = vec![zone.clone()];
        }
        let extend = (!self.full && self.snapshot_command.is_none()).then_some(check(self.quick));
        let options = CreateOptions {
            id: backup::new_id(),
            zones,
            extend,
            supersede: self.supersede.clone(),
            snapshot_command: self.snapshot_command.clone(),
            ..CreateOptions::default()
        };
        let mut failures = Vec::new();
        for zone in &options.zones {
            let (to, options) = (self.to.clone(), options.clone());
            match back_up(BackupRequest { zone: zone.clone(), to, options }).await {
                Ok(summary) => {
                    print("created", &summary, self.json)?;
                    if !summary.complete {
                        failures
                            .push(format!("zone {zone}: the backup is incomplete; see {GUIDE}"));
                    }
                }
                Err(error) => failures.push(format!("zone {zone}: {error:#}")),
            }
        }
        ensure!(failures.is_empty(), "{}", failures.join("; "));
        Ok(())
    }
}

async fn list(options: Inspect) -> anyhow::Result<()> {
    let source = &options.selection.source;
    for repository in source.open().await? {
        let all = backup::list(&repository).await?;
        let older = if source.json { 0 } else { all.len().saturating_sub(LISTED_MAX) };
        for day in all[..older].chunk_by(|a, b| a.backup_id.get(..8) == b.backup_id.get(..8)) {
            print_day(day)?;
        }
        let mut warned = BTreeSet::new();
        for mut summary in all.into_iter().skip(older) {
            // Most warnings apply to every backup.
            summary.warnings.retain(|it| source.json || warned.insert(it.clone()));
            print("found", &summary, source.json)?;
        }
    }
    ensure_complete(&Box::pin(options.selection.open(check(options.quick))).await?).await
}

async fn verify(options: Inspect) -> anyhow::Result<()> {
    let backups = Box::pin(options.selection.open(check(options.quick))).await?;
    let json = options.selection.source.json;
    let outcome = ensure_complete(&backups).await;
    let verb = if outcome.is_ok() { "verified" } else { "found" };
    backups.iter().try_for_each(|backup| print(verb, &backup.manifest().summary(), json))?;
    outcome
}

async fn drill(options: Inspect) -> anyhow::Result<()> {
    let started = Instant::now();
    let chosen = Box::pin(options.selection.open(Check::Checksums)).await?;
    ensure_complete(&chosen).await?;
    ensure_self_contained(&chosen)?;
    Box::pin(drill::run(&chosen, started, options.selection.source.json)).await
}

async fn ensure_complete(backups: &[Backup]) -> anyhow::Result<()> {
    for backup in backups {
        backup.ensure_complete().await?;
    }
    Ok(())
}

fn ensure_self_contained(backups: &[Backup]) -> anyhow::Result<()> {
    ensure!(
        !backups.iter().any(Backup::needs_database_snapshot),
        "the rows of this backup are in a database snapshot, so only `restore --config` can use it"
    );
    Ok(())
}

async fn restore(options: Restore) -> anyhow::Result<()> {
    let Restore { mut selection, mesh, era, allow_incomplete, skip_decisions_since, tenant } =
        options;
    let tenant = tenant.map(TenantId::new).transpose().context("--tenant")?;
    let skip = skip_decisions_since.map(|since_ms| Skip { since_ms, tenant });
    let options =
        RestoreOptions { era, skip, is_drill: false, reuses_storage: mesh.config.is_none() };
    if selection.backup.is_empty() {
        // With a time, damaged backups are passed over.
        selection.at.get_or_insert(u64::MAX);
    }
    let chosen = Box::pin(selection.open(Check::Checksums)).await?;
    for backup in &chosen {
        backup_zone::ensure_own_backups(backup.url(), &backup.manifest().zone)?;
    }
    if !allow_incomplete && let Err(error) = ensure_complete(&chosen).await {
        bail!("{error}. Nothing was restored; --allow-incomplete skips this check. See {GUIDE}");
    }
    if let Some(origin) = chosen.iter().find_map(|backup| backup.copied_from()) {
        out::note(format_args!(
            "hearth: this backup was copied from {origin}. Decisions and restores since then are \
             known only if it is still there; see docs/reference/storage.md#restores"
        ));
    }
    let repeated = if let Some(file) = &mesh.config {
        let deployment = Box::pin(Deployment::connect(file)).await?;
        Box::pin(deployment.restore(&chosen, &options)).await?
    } else {
        ensure_self_contained(&chosen)?;
        let services = Services::read(mesh.services.as_deref())?;
        let dir = mesh.data.path()?;
        Box::pin(backups::restore(&dir, services, &chosen, &options, async |_, _| Ok(()))).await?
    };
    for backup in &chosen {
        let mut summary = backup.manifest().summary();
        let later = repeated.get(&summary.zone).cloned().unwrap_or_default();
        summary.repeated.clone_from(&later.repeated);
        summary.warnings.extend(warnings_about(&later, options.skip.is_some()));
        if skip_decisions_since.is_some_and(|since_ms| since_ms < backup.as_of_ms()) {
            let warning = "it is newer than --skip-decisions-since, and the decisions that it \
                           contains stay in force: choose an older one with --backup";
            summary.warnings.push(warning.to_owned());
        }
        let manifest = backup.manifest();
        if mesh.config.is_some() && manifest.is_of_local_mesh() && !manifest.was_stopped {
            let warning = "it was made while the server was running, so later changes are missing. \
                           For a move without loss, see docs/guides/growing.md";
            summary.warnings.push(warning.to_owned());
        }
        print("restored", &summary, selection.source.json)?;
        if !selection.source.json && !summary.repeated.is_empty() {
            let counts = describe(&summary.repeated);
            out::line(format!("  later decisions, repeated when the nodes start: {counts}"))?;
        }
    }
    if mesh.config.is_none() && mesh.data.path()?.join(URL_FILE).exists() {
        out::note(
            "hearth: start the server as before, with --url and --backup-to, which takes the \
             destination over. To rehearse a restore, use `hearth backup drill` instead",
        );
        return Ok(());
    }
    let target = match &mesh.config {
        Some(file) => format!(" --config {}", file.display()),
        None => control_api::discovery::data_argument(&mesh.data.path()?),
    };
    out::note(format_args!(
        "hearth: the restored mesh writes nothing to these backups, not even its erasures. If it \
         replaces the original, run `hearth backup create{target} --to URL` now to take the \
         destination over. Do not do that in a drill"
    ));
    Ok(())
}

/// Names the effects of a restore that an operator may not expect.
fn warnings_about(later: &Later, is_skipping: bool) -> Vec<String> {
    let Later { repeated, skipped, final_erasures, erased_tenants, tenants_without_admin } = later;
    let mut warnings = Vec::new();
    if *final_erasures > 0 {
        let hint = if is_skipping || *final_erasures == erased_tenants.len() as u64 {
            ""
        } else {
            ". If a stolen token requested them, restore again with --skip-decisions-since"
        };
        warnings.push(format!(
            "erasures that had taken effect, and are repeated at once: {final_erasures}{hint}"
        ));
    }
    for tenant in erased_tenants {
        warnings.push(format!(
            "all of tenant {tenant} is erased again. Skipping that needs --tenant {tenant}, and a \
             --skip-decisions-since before its request"
        ));
    }
    for tenant in tenants_without_admin {
        warnings.push(format!(
            "tenant {tenant} may have no admin account: the backup has none, or all were later \
             demoted, suspended or erased. If so, run `hearth admin account setup --tenant \
             {tenant}` after the start"
        ));
    }
    if repeated.contains_key("retention_policies") {
        let warning = "a shortened retention period starts its grace period again. The messages \
                       that it had removed are visible until then, and stay if it was lengthened";
        warnings.push(warning.to_owned());
    }
    if !skipped.is_empty() {
        warnings.push(format!("later decisions that are skipped: {}", describe(skipped)));
    }
    warnings
}

fn describe(counts: &Counts) -> String {
    let counts = counts.iter().map(|(kind, count)| format!("{kind}: {count}"));
    Vec::from_iter(counts).join(", ").replace('_', " ")
}

fn parse_time(text: &str) -> Result<u64, String> {
    compliance::parse_time(text, tasks::clock::unix_ms()).map_err(|error| error.message)
}

fn parse_past_time(text: &str) -> Result<u64, String> {
    let time_ms = parse_time(text)?;
    let is_past = time_ms <= tasks::clock::unix_ms();
    if is_past { Ok(time_ms) } else { Err("this time is in the future".to_owned()) }
}

async fn extract(options: Extract) -> anyhow::Result<()> {
    let chosen = Box::pin(options.selection.open(Check::Sizes)).await?;
    let paths = Box::pin(settings::extract(&chosen, &options.out)).await?;
    if options.selection.source.json {
        let files: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
        return Ok(out::json(&json!({ "files": files }))?);
    }
    Ok(paths.iter().try_for_each(|path| out::line(format_args!("wrote {}", path.display())))?)
}

async fn prune(options: Prune) -> anyhow::Result<()> {
    let keep = Duration::from_secs(u64::from(options.keep_days) * 24 * 60 * 60);
    for repository in options.source.open().await? {
        let zone = &repository.zone;
        let clock = Box::pin(backup::clock_without_store(&repository)).await?;
        let pruned = Box::pin(backup::prune(&repository, keep, &clock)).await?;
        if let Some(warning) = pruned.warning {
            out::note(format!("hearth: zone {zone}: {warning}"));
        }
        if pruned.held_back > 0 {
            out::note(format!(
                "hearth: zone {zone}: kept {} expired full backups, because a long gap of the clock \
                 counts only gradually. If the date is right, lower --keep-days to delete them now",
                pruned.held_back
            ));
        }
        for id in pruned.deleted {
            if options.source.json {
                out::json(&json!({"backup_id": id, "zone": zone}))?;
            } else {
                out::line(format!("deleted backup {id} of zone {zone}"))?;
            }
        }
    }
    Ok(())
}

impl Source {
    /// Returns the repositories of the selected zones. There is at least one.
    async fn open(&self) -> anyhow::Result<Vec<Repository>> {
        // No user data is sent, so the rules are those of a zone that may reach any host.
        let world = World::default_world();
        let egress = Services::default().egress_client(&world)?;
        let mut all: Vec<Repository> = Vec::new();
        for location in &self.from {
            let found = Box::pin(location.open(&egress, world.zones[0].id)).await?;
            ensure!(
                !found.is_empty(),
                "{} holds no backup; pass the location that has a folder for each zone",
                location.url
            );
            all.extend(found);
        }
        all.retain(|repository| self.zone.is_empty() || self.zone.contains(&repository.zone));
        for zone in self.zone.iter().chain(all.iter().map(|repository| &repository.zone)) {
            match all.iter().filter(|repository| repository.zone == *zone).count() {
                0 => bail!("there is no backup of zone {zone:?}"),
                1 => {}
                _ => bail!("more than one location has backups of zone {zone}"),
            }
        }
        Ok(all)
    }
}

impl Selection {
    /// Returns one verified backup for each zone.
    async fn open(&self, check: Check) -> anyhow::Result<Vec<Backup>> {
        let mut chosen = Vec::new();
        for repository in self.source.open().await? {
            let id = repository.ids().await?.into_iter().find(|id| self.backup.contains(id));
            if id.is_some() || self.backup.is_empty() {
                let opened = if let Some(until_ms) = self.at {
                    let (opened, warnings) = Backup::newest_intact(&repository, until_ms).await?;
                    for warning in warnings {
                        out::note(format_args!("warning: zone {}: {warning}", repository.zone));
                    }
                    opened
                } else {
                    Backup::open(&repository, id.as_deref(), check).await?
                };
                Box::pin(backup::read_mirror(&opened)).await?;
                chosen.push(opened);
            }
        }
        let manifests = || chosen.iter().map(Backup::manifest);
        for id in &self.backup {
            ensure!(manifests().any(|manifest| manifest.id == *id), "there is no backup {id:?}");
        }
        let mut needed: Vec<&String> = self.source.zone.iter().collect();
        if needed.is_empty() {
            needed.extend(manifests().flat_map(|manifest| &manifest.zones));
        }
        for zone in needed {
            ensure!(
                manifests().any(|manifest| manifest.zone == *zone),
                "the backup is incomplete: zone {zone} is missing; use --zone to select the others"
            );
        }
        Ok(chosen)
    }
}

fn check(is_quick: bool) -> Check {
    if is_quick { Check::Sizes } else { Check::Checksums }
}

fn print_day(backups: &[Summary]) -> anyhow::Result<()> {
    let Some(Summary { backup_id, zone, .. }) = backups.last() else { return Ok(()) };
    let (count, bytes) = (backups.len(), backups.iter().map(|it| it.bytes).sum::<u64>());
    let full = backups.iter().filter(|it| !it.incremental).count();
    let incomplete = backups.iter().filter(|it| !it.complete).count();
    Ok(out::line(format_args!(
        "found {count} backups of zone {zone} on the day of {backup_id} ({full} full, \
         {incomplete} incomplete, {bytes} bytes)"
    ))?)
}

fn print(verb: &str, summary: &Summary, json: bool) -> anyhow::Result<()> {
    let Summary { backup_id, zone, bytes, .. } = summary;
    for warning in &summary.warnings {
        out::note(format_args!("warning: backup {backup_id} of zone {zone}: {warning}"));
    }
    if json {
        return Ok(out::json(summary)?);
    }
    let size = if summary.incremental {
        format!("incremental: the earlier backups and {bytes} more bytes")
    } else {
        format!("full: {bytes} bytes")
    };
    let kind = if summary.complete { "backup" } else { "incomplete backup" };
    Ok(out::line(format!("{verb} {kind} {backup_id} of zone {zone} ({size})"))?)
}
