//! Parses and dispatches the command line. Invalid arguments give exit code 2. A later failure
//! gives exit code 1 and one line on stderr.

#[cfg(test)]
mod reference;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, Subcommand};
use control_api::out;
use control_api::runtime::block_on;
use server::{
    backup_command, export_command, init_command, local_mesh, node_process, process_command,
};

use crate::commands::{
    admin, check, completions, console, conversation, region, sessions, sim, token,
};

/// Hearth, a multi-region chat server
#[derive(Debug, Parser)]
#[command(
    name = "hearth",
    version,
    arg_required_else_help = true,
    after_help = "To get started, run a local mesh:\n  hearth up\nThen chat from two other terminals:\n  hearth chat --user ann @bob\n  hearth chat --user \
                  bob @ann"
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Up(Box<local_mesh::Options>),
    Token(token::Options),
    Chat(tui::Options),
    Replay(bench::replay::Options),
    Bench(bench::Options),
    Capacity(bench::capacity::Options),
    Console(console::Options),
    Doctor(server::doctor_command::Options),
    /// Check that a running server or node is ready, as a health check does
    #[command(after_help = "Examples:\n  hearth ready\n  hearth ready --config core.toml")]
    Ready(process_command::Options),
    /// Make a running server or node apply its changed files, and fail if it rejects one
    #[command(after_help = "Examples:\n  hearth reload\n  hearth reload --config core.toml")]
    Reload(process_command::Options),
    #[command(subcommand)]
    Region(region::RegionCommand),
    #[command(subcommand)]
    Conversation(conversation::Command),
    #[command(subcommand)]
    Sessions(sessions::Command),
    #[command(subcommand)]
    Node(region::NodeCommand),
    #[command(subcommand)]
    Link(region::LinkCommand),
    #[command(subcommand)]
    Topology(check::Command),
    Sim(sim::Options),
    Init(init_command::Options),
    Core(node_process::CoreOptions),
    Edge(node_process::EdgeOptions),
    Worker(node_process::WorkerOptions),
    Upkeep(server::upkeep_command::Options),
    Export(export_command::Options),
    #[command(subcommand)]
    Backup(backup_command::Command),
    #[command(subcommand)]
    Admin(admin::Command),
    Completions(completions::Options),
}

/// Parses the command line. For a help request or invalid arguments, prints the help or a one-line
/// error and returns the exit code.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, ExitCode> {
    Cli::try_parse_from(args).map_err(|error| {
        let code = if error.exit_code() == 0 { ExitCode::SUCCESS } else { ExitCode::from(2) };
        if is_help(&error) {
            // Ignore a closed pipe.
            let _ = error.print();
        } else {
            out::note(format_args!("hearth: {}", one_line(&error)));
        }
        code
    })
}

fn is_help(error: &clap::Error) -> bool {
    let help = ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
    matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion)
        || error.kind() == help
}

/// Condenses clap's multi-paragraph error message into one line.
fn one_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let lines = text
        .lines()
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"));
    let words: Vec<_> = lines.map(str::trim).filter(|line| !line.is_empty()).collect();
    let error_text = words.join(" ");
    let usage = text.lines().find_map(|line| line.strip_prefix("Usage: "));
    let usage = usage.map(|usage| format!("; usage: {usage}")).unwrap_or_default();
    format!("{}{usage}", error_text.strip_prefix("error: ").unwrap_or(&error_text))
}

impl Cli {
    /// Runs the selected command.
    ///
    /// # Errors
    /// Returns the command's error.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Up(options) => local_mesh::run(*options, bench::replay::demo::run),
            Command::Token(options) => token::run(&options),
            Command::Chat(options) => tui::run(options),
            Command::Replay(options) => bench::replay::run(options),
            Command::Bench(options) => bench::run(options, env!("HEARTH_COMMIT")),
            Command::Capacity(options) => bench::capacity::run(&options),
            Command::Console(options) => block_on(console::run(options)),
            Command::Doctor(options) => server::doctor_command::run(options),
            Command::Ready(options) => block_on(process_command::ready(options)),
            Command::Reload(options) => block_on(process_command::reload(options)),
            Command::Region(command) => block_on(region::region(command)),
            Command::Conversation(command) => block_on(conversation::run(command)),
            Command::Sessions(command) => block_on(sessions::run(command)),
            Command::Node(command) => block_on(region::node(command)),
            Command::Link(command) => block_on(region::link(command)),
            Command::Topology(command) => check::run(&command),
            Command::Sim(options) => sim::run(options),
            Command::Init(options) => init_command::run(&options),
            Command::Core(options) => node_process::core(&options),
            Command::Edge(options) => node_process::edge(&options),
            Command::Worker(options) => node_process::worker(&options),
            Command::Upkeep(options) => server::upkeep_command::run(&options),
            Command::Export(options) => export_command::run(options),
            Command::Backup(command) => backup_command::run(command),
            Command::Admin(command) => admin::run(command),
            Command::Completions(options) => completions::run(&options, Self::command()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit_code(args: &[&str]) -> i32 {
        let args = std::iter::once("hearth").chain(args.iter().copied());
        Cli::try_parse_from(args).map_or_else(|error| error.exit_code(), |_| 0)
    }

    #[test]
    fn invalid_arguments_exit_with_code_2() {
        let wrong: [&[&str]; 29] = [
            &[],
            &["nonsense"],
            &["token"],
            &["token", "--user", ""],
            &["token", "--user", "ann", "--ttl", "0"],
            &["token", "--user", "ann", "--ttl", "soon"],
            &["chat"],
            &["replay"],
            &["replay", "x", "--speed", "0"],
            &["replay", "x", "--speed", "nan"],
            &["bench"],
            &["bench", "latency", "--rate", "0"],
            &["bench", "latency", "--seconds", "nan"],
            &["bench", "latency", "--edge", "http://e"],
            &["bench", "idle", "--edge", "http://e", "--token-file", "t", "--wan"],
            &["bench", "latency", "--edge", "http://u:secret@e", "--token-file", "t"],
            &["region"],
            &["region", "kill"],
            &["conversation", "move", "cnv_x", "--to", "eu-west"],
            &["sessions", "end", "--tenant", "demo", "--nobody"],
            &["node", "kill", "core-2"],
            &["link", "cut", "a"],
            &["topology", "check"],
            &["core"],
            &["edge", "--config"],
            &["admin"],
            &["admin", "config", "king"],
            &["admin", "schema", "plan"],
            &["admin", "ca", "issue", "--dir", "ca"],
        ];
        for args in wrong {
            assert_eq!(exit_code(args), 2, "{args:?}");
        }
    }

    #[test]
    fn a_usage_error_is_one_line() {
        for args in [
            &["hearth", "region", "kill"][..],
            &["hearth", "regoin"],
            &["hearth", "token", "--user", ""],
        ] {
            let error = Cli::try_parse_from(args).unwrap_err();
            let line = one_line(&error);
            assert!(
                !line.contains('\n') && line.len() > 20 && !line.starts_with("error"),
                "{line}"
            );
        }
    }

    #[test]
    fn valid_arguments_are_accepted() {
        let right: [&[&str]; 17] = [
            &["sim", "run", "region-loss", "--seed", "7"],
            &["sim", "--help"],
            &["token", "--user", "ann", "--tenant", "demo", "--ttl", "60"],
            &["chat", "--user", "ann", "--region", "eu-west", "@bob"],
            &["replay", "a", "b", "--speed", "60", "--json"],
            &["region", "status", "--json"],
            &["region", "kill", "eu-west", "--json", "--data", "x"],
            &["node", "kill", "r1/core/2"],
            &["link", "cut", "a", "b"],
            &["topology", "check", "world.toml"],
            &["core", "--config", "core.toml"],
            &["edge", "--config", "edge.toml"],
            &["admin", "config", "nodes"],
            &["admin", "schema", "check", "--config", "core.toml", "--json"],
            &["admin", "ca", "init", "--dir", "ca", "--force"],
            &[
                "admin", "ca", "issue", "--dir", "ca", "--node", "a/core/1", "--world", "w",
                "--out", "o",
            ],
            &["admin", "keys", "init", "--dir", "keys", "--dev"],
        ];
        for args in right {
            assert_eq!(exit_code(args), 0, "{args:?}");
        }
    }

    #[test]
    fn every_command_has_help_with_an_example() {
        fn check(command: &clap::Command, path: &str) {
            let path = format!("{path} {}", command.get_name());
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("hearth "), "{path} --help shows no example");
            assert!(command.get_about().is_some(), "{path} has no description");
            command.get_subcommands().for_each(|command| check(command, &path));
        }
        Cli::command().debug_assert();
        check(&Cli::command(), "");
    }
}
