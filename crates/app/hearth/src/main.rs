//! The `hearth` command line.
//!
//! [`cli`] parses the arguments and dispatches them. The short operator commands are in
//! [`commands`]; the others are implemented by the `server`, `tui` and `bench` crates.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod cli;
mod commands;

use std::process::ExitCode;

use control_api::interrupt::Interrupted;
use control_api::out;

/// glibc's arenas repeatedly grow and shrink under a node's load.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = match cli::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    // Each session needs a file descriptor, and the usual soft limit is 1,024. If raising the limit
    // fails, continue with the current one.
    let _ = rlimit::increase_nofile_limit(u64::MAX);
    match cli.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            out::print_error(&error);
            if let Some(interrupted) = error.downcast_ref::<Interrupted>() {
                interrupted.terminate_process();
            }
            ExitCode::FAILURE
        }
    }
}
