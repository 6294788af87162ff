//! `hearth admin`: sets up a deployment's certificate authority, edge signing keys, database schema
//! and example configuration files.

mod ca;
mod keys;

use clap::{Args, Subcommand, ValueEnum};
use cli_io::out;
use server::node_process::{core_example, edge_example, worker_example};
use server::schema_command;

/// Set up a deployment: certificates, signing keys, database schema and configuration files
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin ca init --dir ca\n  hearth admin config core > core.toml\n  hearth admin schema \
                        check --config core.toml"
)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Ca(ca::Options),
    Keys(keys::Options),
    Schema(schema_command::Options),
    /// Print an example configuration file that documents every key
    #[command(
        after_help = "Examples:\n  hearth admin config core > core.toml\n  hearth admin config nodes > nodes.toml"
    )]
    Config {
        /// Configuration file to print
        kind: Kind,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    /// core.toml
    Core,
    /// edge.toml
    Edge,
    /// worker.toml
    Worker,
    /// nodes.toml, shared by all nodes
    Nodes,
}

/// Runs `hearth admin`.
///
/// # Errors
/// Returns the subcommand's error.
pub(crate) fn run(options: Options) -> anyhow::Result<()> {
    match options.command {
        Command::Ca(options) => ca::run(&options),
        Command::Keys(options) => keys::run(&options),
        Command::Schema(options) => schema_command::run(options),
        Command::Config { kind } => Ok(out::line(example(kind).trim_end())?),
    }
}

fn example(kind: Kind) -> String {
    match kind {
        Kind::Core => core_example(),
        Kind::Edge => edge_example(),
        Kind::Worker => worker_example(),
        Kind::Nodes => topology::addresses::example(),
    }
}
