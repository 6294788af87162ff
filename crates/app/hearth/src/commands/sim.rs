//! `hearth sim`: launches the simulator. The simulator overrides libc functions, so it is a
//! separate executable in the same directory as `hearth`.

use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, bail};

/// File name of the simulator's executable.
const PROGRAM: &str = "hearth-sim";

/// Run the deterministic simulator: failure scenarios, random faults and replays from a seed
#[derive(clap::Args, Debug)]
#[command(
    disable_help_flag = true,
    after_help = "Examples:\n  hearth sim run region-loss --report loss.html\n  hearth sim explore --minutes 5"
)]
pub(crate) struct Options {
    /// Arguments for the simulator; see `hearth sim --help`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    args: Vec<OsString>,
}

/// Replaces this process with the simulator.
///
/// # Errors
/// Fails if the simulator has not been built or cannot be started.
pub(crate) fn run(options: Options) -> anyhow::Result<()> {
    let program = env::current_exe()
        .context("cannot find the path of this executable")?
        .with_file_name(PROGRAM);
    if !program.exists() {
        bail!("the simulator is not built; build it with: {}", build_command());
    }
    let error = Command::new(&program).args(options.args).exec();
    Err(error).with_context(|| format!("cannot start {}", program.display()))
}

/// Returns the command that builds the simulator. It selects `hearth` too, with the same profile and
/// features, because cargo would otherwise resolve different features and recompile the
/// dependencies.
fn build_command() -> String {
    let profile = if cfg!(debug_assertions) { "" } else { " --release" };
    let features = [
        (cfg!(feature = "aws-kms"), " -F aws-kms"),
        (cfg!(feature = "cloud-storage"), " -F cloud-storage"),
        (cfg!(feature = "kafka"), " -F kafka"),
        (cfg!(feature = "nats"), " -F nats"),
        (cfg!(feature = "pkcs11"), " -F pkcs11"),
    ];
    let features: String = match cfg!(feature = "dev") {
        true => " -F dev".into(),
        false => features.iter().filter(|(on, _)| *on).map(|(_, flag)| *flag).collect(),
    };
    format!("cargo build{profile} -p hearth -p {PROGRAM}{features}")
}
