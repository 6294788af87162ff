//! `hearth backup`. It connects to the store of a deployment, and opens that of a stopped local
//! mesh. A running local mesh makes the backup itself, on a request to its control API.

mod create;
mod deployment;
mod drill;
mod inspect;
mod output;
mod prune;
mod restore;
mod selection;
mod settings;

use clap::Subcommand;

use self::create::Create;
use self::drill::Drill;
use self::inspect::Inspect;
use self::prune::Prune;
use self::restore::Restore;
use self::settings::Extract;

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
    Drill(Drill),
    /// Write the world file and the keys of a backup to a directory, for a new deployment
    #[command(after_help = "Example:\n  hearth backup settings --from file:///var/backups/hearth \
        --out config")]
    Settings(Extract),
    /// Delete old backups. The newest one, and those that it extends, are always kept
    #[command(after_help = "Example:\n  hearth backup prune --from s3://eu-backups --keep-days 7")]
    Prune(Prune),
}

/// Runs the subcommand.
///
/// # Errors
/// Fails if it does not succeed for every zone.
pub fn run(command: Command) -> anyhow::Result<()> {
    use control_api::runtime::block_on;
    let outcome = match command {
        Command::Create(options) => block_on(create::run(options)),
        Command::List(options) => block_on(inspect::list(options)),
        Command::Verify(options) => block_on(inspect::verify(options)),
        Command::Restore(options) => block_on(restore::run(options)),
        Command::Drill(options) => block_on(drill::run(options)),
        Command::Settings(options) => block_on(settings::run(options)),
        Command::Prune(options) => block_on(prune::run(options)),
    };
    outcome.map_err(backup::concise)
}
