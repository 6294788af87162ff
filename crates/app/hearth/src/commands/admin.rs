//! `hearth admin`: sets up a deployment's certificate authority, edge signing keys, database schema
//! and example configuration files.

mod account;
mod ca;
mod erasure;
mod keys;
mod purge;
mod residency;
mod tenant;
mod verify;

use clap::{Subcommand, ValueEnum};
use control_api::out;
use server::node_process::{core_example, edge_example, services_example, worker_example};
use server::{encryption_command, schema_command};

/// Set up a deployment: certificates, signing keys, database schema and configuration files
#[derive(Subcommand, Debug)]
#[command(
    after_help = "Examples:\n  hearth admin ca init --dir ca\n  hearth admin config core > core.toml\n  hearth admin schema \
                        check --config core.toml"
)]
pub(crate) enum Command {
    #[command(subcommand)]
    Account(account::Command),
    #[command(subcommand)]
    Ca(ca::Command),
    #[command(subcommand)]
    Keys(keys::Command),
    Schema(schema_command::Options),
    #[command(subcommand)]
    Encryption(encryption_command::Command),
    #[command(subcommand)]
    Erasure(erasure::Command),
    Purge(purge::Options),
    Residency(residency::Options),
    #[command(subcommand)]
    Tenant(tenant::Command),
    Verify(verify::Options),
    /// Print a commented example of a configuration file
    #[command(
        after_help = "Examples:\n  hearth admin config core > core.toml\n  hearth admin config nodes > nodes.toml"
    )]
    Config {
        /// Configuration file to print
        kind: Kind,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Kind {
    /// core.toml
    Core,
    /// edge.toml
    Edge,
    /// worker.toml
    Worker,
    /// nodes.toml, shared by all nodes
    Nodes,
    /// world.toml, shared by all nodes
    World,
    /// services.toml, for cores and workers
    Services,
}

/// Runs `hearth admin`.
///
/// # Errors
/// Returns the subcommand's error.
pub(crate) fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Account(command) => control_api::runtime::block_on(account::run(command)),
        Command::Ca(command) => ca::run(&command),
        Command::Keys(command) => keys::run(&command),
        Command::Schema(options) => schema_command::run(options),
        Command::Encryption(command) => {
            control_api::runtime::block_on(encryption_command::run(command))
        }
        Command::Erasure(command) => control_api::runtime::block_on(erasure::run(command)),
        Command::Purge(options) => control_api::runtime::block_on(purge::run(options)),
        Command::Residency(options) => control_api::runtime::block_on(residency::run(options)),
        Command::Tenant(command) => control_api::runtime::block_on(tenant::run(command)),
        Command::Verify(options) => verify::run(&options),
        Command::Config { kind } => Ok(out::line(example(kind).trim_end())?),
    }
}

fn example(kind: Kind) -> String {
    match kind {
        Kind::Core => core_example(),
        Kind::Edge => edge_example(),
        Kind::Worker => worker_example(),
        Kind::Nodes => topology::addresses::example(),
        Kind::World => world_example(),
        Kind::Services => services_example(),
    }
}

/// Adapts the demo's world to a deployment, which needs more shards and no immediate erasures.
fn world_example() -> String {
    let demo_only = ["erasure_grace_s", "# shards ="];
    let mut example = String::new();
    for line in topology::world::SHIPPED[0].1.split_inclusive('\n') {
        if !demo_only.iter().any(|key| line.starts_with(key)) {
            example.push_str(line);
        }
        if line.starts_with("regions =") {
            example
                .push_str("shards = 64                  # per home region and durability class\n");
        }
    }
    example.replace("founding_shards = 4 ", "founding_shards = 64")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_example_world_founds_every_zone_with_64_shards() {
        let example = super::world_example();
        let uncommented = example.replace("# founding_shards =", "founding_shards =");
        assert_ne!(example, uncommented);
        for text in [example, uncommented] {
            let world = topology::World::parse(&text).unwrap();
            assert!(world.zones.iter().all(|zone| zone.founding_shards == 64));
        }
    }
}
