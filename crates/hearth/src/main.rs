//! `hearth`, the one binary.
//!
//! | module | what it is |
//! |---|---|
//! | [`cli`] | the command line: which command, with which options |
//! | [`commands`] | the commands that people give: token, chat, replay, bench, capacity, console, region, conversation, topology, sim, admin |
//! | [`local_mesh`] | `up`: a whole mesh on this machine, and how the commands find it |
//! | [`node_process`] | `core` and `edge`: one node of a real deployment |
//! | [`api`] | what operators ask of either, and its client |
//! | [`assembly`] | puts nodes together, for `up` and for `core` and `edge` |
//! | [`services`] | which of push, search, media, hooks and moderation a node runs |
//! | [`status`], [`observation`] | how such a node stands: for `/status`, and for the console |
//! | [`authority`] | the certificate authority of a mesh |
//! | [`limits`] | the bounds of nodes, as files configure them |
//! | [`text`], [`out`] | what others wrote; lines on stdout |
//! | [`runtime`], [`interrupt`] | a runtime for commands; signals that end them early |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod assembly;
mod authority;
mod cli;
mod commands;
mod interrupt;
mod limits;
mod local_mesh;
mod node_process;
mod observation;
mod out;
mod pages;
mod runtime;
mod services;
mod status;
mod text;

use std::process::ExitCode;

use interrupt::Interrupted;

// glibc's arenas grow and shrink under the load of a node; see docs/dependencies.md.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = match cli::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    // Each session is a file, and the usual soft limit is 1,024. Where this fails, that one holds.
    let _ = rlimit::increase_nofile_limit(u64::MAX);
    match cli.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            out::complain(&error);
            if let Some(interrupted) = error.downcast_ref::<Interrupted>() {
                interrupted.die();
            }
            ExitCode::FAILURE
        }
    }
}
