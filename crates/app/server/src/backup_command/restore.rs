//! `hearth backup restore`.

use anyhow::{Context as _, bail};
use backup::{Check, Later, RestoreOptions, Skip};
use clap::Args;
use compliance::decisions::Counts;
use control_api::out;
use wire::TenantId;

use super::deployment::Deployment;
use super::output::{GUIDE, print};
use super::selection::{Mesh, Selection, ensure_complete, ensure_self_contained, parse_time};
use crate::backup_zone;
use crate::local_mesh::backups::{self, Setup};
use crate::services::Services;

#[derive(Args, Debug)]
pub struct Restore {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    mesh: Mesh,
    /// Use at least this era of epochs. Needed only if another copy of these backups was restored
    /// before
    #[arg(long, value_name = "N")]
    era: Option<u8>,
    /// Restore a backup even though it is known to lack data, or a part of the later log is missing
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

pub(super) async fn run(options: Restore) -> anyhow::Result<()> {
    let Restore { mut selection, mesh, era, allow_incomplete, skip_decisions_since, tenant } =
        options;
    let tenant = tenant.map(TenantId::new).transpose().context("--tenant")?;
    let skip = skip_decisions_since.map(|since_ms| Skip { since_ms, tenant });
    // Without a choice of the operator, the newest intact state is the best there is.
    let allows_gaps = allow_incomplete || (selection.backup.is_empty() && selection.at.is_none());
    let options = RestoreOptions {
        era,
        skip,
        allows_gaps,
        is_drill: false,
        reuses_storage: mesh.config.is_none(),
    };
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
        let setup = Setup { services: Services::read(mesh.services.as_deref())?, kms: None };
        let dir = mesh.data.path()?;
        Box::pin(backups::restore(&dir, setup, &chosen, &options, async |_, _| Ok(()))).await?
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
            out::line(format!("  later decisions that stay in force: {counts}"))?;
            out::line(format!(
                "  no change after {:.0} has reached these backups",
                later.known_until
            ))?;
        }
    }
    if mesh.config.is_none() && backups::has_destination(&mesh.data.path()?) {
        return Ok(());
    }
    out::note(
        "hearth: the restored mesh writes nothing to these backups until it has them as its \
         destination. See docs/guides/backup.md",
    );
    Ok(())
}

/// Names the effects of a restore that an operator may not expect.
fn warnings_about(later: &Later, is_skipping: bool) -> Vec<String> {
    let Later { skipped, final_erasures, erased_tenants, tenants_without_admin, gaps, .. } = later;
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
    for gap in gaps {
        warnings.push(format!("later deletions, holds and losses of access may be undone: {gap}"));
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

fn parse_past_time(text: &str) -> Result<u64, String> {
    let time_ms = parse_time(text)?;
    let is_past = time_ms <= tasks::clock::unix_ms();
    if is_past { Ok(time_ms) } else { Err("this time is in the future".to_owned()) }
}
