//! Generates `docs/reference/cli.md` from the help texts.

use std::fs;
use std::path::Path;

use clap::{Command, CommandFactory as _};

use super::Cli;

const HEADER: &str = "\
# Command line

<!-- Generated from the help texts. To update, run the tests with HEARTH_BLESS=1. -->

This page lists every `hearth` command with the text that `--help` prints.
Commands exit with code 0 on success, 1 on failure and 2 on invalid arguments.
";

/// Makes the help independent of the terminal and of the values of environment variables.
fn reproducible(command: Command) -> Command {
    command.term_width(100).mut_args(|arg| arg.hide_env_values(true)).mut_subcommands(reproducible)
}

fn render(command: &mut Command, page: &mut String) {
    let name = command.get_bin_name().unwrap_or(command.get_name()).to_owned();
    let heading = "#".repeat(name.split(' ').count().max(2));
    let help = command.render_help().to_string();
    let help: Vec<_> = help.lines().map(str::trim_end).collect();
    *page += &format!("\n{heading} `{name}`\n\n```text\n{}\n```\n", help.join("\n"));
    for subcommand in command.get_subcommands_mut() {
        if !subcommand.is_hide_set() && subcommand.get_name() != "help" {
            render(subcommand, page);
        }
    }
}

#[test]
fn the_cli_reference_is_up_to_date() {
    let mut command = reproducible(Cli::command());
    command.build();
    let mut page = HEADER.to_owned();
    render(&mut command, &mut page);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/cli.md");
    if std::env::var("HEARTH_BLESS").is_ok_and(|value| value == "1") {
        fs::write(&file, &page).unwrap();
    }
    assert!(
        fs::read_to_string(&file).is_ok_and(|committed| committed == page),
        "docs/reference/cli.md is out of date; run this test with HEARTH_BLESS=1 to update it"
    );
}
