//! `hearth init`: writes one folder for each machine of a deployment, from a plan.
//!
//! | module | purpose |
//! |---|---|
//! | `plan` | reads and validates the plan |
//! | `nodes` | the configuration and units of cores, edges, workers and `hearth upkeep` |
//! | `database` | the settings of the database servers |
//! | `layout` | rejects changes to the database cluster that would strand its data |
//! | `safety` | finds what a plan lacks for production |
//! | `secrets` | keys, passwords and certificates, which later runs keep |
//! | `output` | compares the files with the directory, and writes those that differ |
//! | `report` | what has changed, and what the operator must do next |
//!
//! The whole plan is validated before anything is written.

mod checks;
mod database;
mod layout;
mod nodes;
mod output;
pub(crate) mod plan;
mod report;
mod safety;
mod secrets;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use config::{ConfigErrors, LoadError};
use control_api::out;

use self::output::Output;
use self::plan::Plan;
use self::report::Report;

/// The directory with the original keys and passwords.
const SECRETS: &str = "secrets";

const EXAMPLE: &str = include_str!("../../../../deploy/init/plan.toml");

/// Write a folder for each machine of a deployment, with its configuration, certificates, systemd
/// units and database settings
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth init --example > plan.toml\n  hearth init plan.toml --out mesh\n\nRun it again after each change to the plan. It keeps the keys, and prints what to do next."
)]
pub struct Options {
    /// The plan: a world file that also lists the hosts
    #[arg(value_name = "PLAN", required_unless_present = "example")]
    plan: Option<PathBuf>,
    /// Output directory. Keep it private and back it up, because it holds the deployment's keys
    #[arg(long, value_name = "DIR", required_unless_present = "example")]
    out: Option<PathBuf>,
    /// Print an example plan
    #[arg(long, exclusive = true)]
    example: bool,
    /// Validity period of new node certificates and of their renewals, in days
    #[arg(long, default_value_t = crate::renewal::DAYS, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Overwrite edited files, replace missing secrets, and accept changes that a deployment with
    /// data would refuse
    #[arg(long)]
    force: bool,
    /// Print the changes and the next steps as JSON
    #[arg(long)]
    json: bool,
}

/// Runs `hearth init`.
///
/// # Errors
/// Fails if the plan is invalid, an edited file would be lost, or the directory is not writable.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let (Some(plan), Some(dir)) = (&options.plan, &options.out) else {
        return Ok(out::line(EXAMPLE.trim_end())?);
    };
    let report = generate(plan, dir, options.days, options.force)?;
    Ok(if options.json { out::json(&report) } else { out::line(&report) }?)
}

fn generate(path: &Path, dir: &Path, days: u32, force: bool) -> anyhow::Result<Report> {
    let mut output = Output::open(dir, force)?;
    let previous_world = output.previous_world();
    let plan = Plan::read(path, previous_world.as_ref().filter(|_| !force))?;
    let cluster = database::Cluster::new(&plan, &mut output);
    let mut errors = nodes::add(&plan, &cluster, &mut output);
    let stranding = output.previous_layout().map(|it| it.check_change(&plan)).unwrap_or_default();
    let is_same_cluster = stranding.is_empty();
    errors.extend(stranding.into_iter().filter(|_| !force));
    // A deployment that exists must still be able to change, so its gaps become steps.
    let mut gaps = safety::gaps(&plan);
    if previous_world.is_none() && errors.is_empty() {
        errors.append(&mut gaps);
    }
    if !errors.is_empty() {
        // A shared setting has the same error on every host.
        errors.sort_by_key(|error| (error.line, error.problem.clone()));
        errors.dedup();
        let errors = ConfigErrors(errors);
        return Err(LoadError::Invalid { path: path.to_owned(), errors }.into());
    }
    cluster.add_settings(&mut output);
    secrets::add(&plan, &cluster, days, &mut output)?;
    let changes = output.write(&plan)?;
    let mut report = Report::new(&plan, previous_world.as_ref(), dir, changes, is_same_cluster);
    let steps =
        gaps.iter().map(|gap| format!("Change the plan, because {}: {}.", gap.problem, gap.hint));
    report.next.extend(steps);
    Ok(report)
}
