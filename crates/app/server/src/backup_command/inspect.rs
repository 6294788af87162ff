//! `hearth backup list` and `hearth backup verify`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use backup::Summary;
use clap::Args;
use control_api::out;

use super::output::print;
use super::selection::{Selection, check, ensure_complete};

/// The number of a zone's backups that are listed one by one. Older ones get a line for each day.
const LISTED_MAX: usize = 20;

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

pub(super) async fn list(options: Inspect) -> anyhow::Result<()> {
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

pub(super) async fn verify(options: Inspect) -> anyhow::Result<()> {
    let backups = Box::pin(options.selection.open(check(options.quick))).await?;
    let json = options.selection.source.json;
    let outcome = ensure_complete(&backups).await;
    let verb = if outcome.is_ok() { "verified" } else { "found" };
    backups.iter().try_for_each(|backup| print(verb, &backup.manifest().summary(), json))?;
    outcome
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
