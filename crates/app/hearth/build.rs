//! Records the Git commit for the reports of `hearth bench`. This happens here so that a new
//! commit rebuilds only the binary crate.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=HEARTH_COMMIT={}", commit().unwrap_or("unknown".into()));
}

/// Returns the abbreviated commit hash, or `None` outside a Git clone.
fn commit() -> Option<String> {
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let reflog = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    // Cargo treats a missing file as changed on every build.
    if Path::new(&reflog).exists() {
        println!("cargo::rerun-if-changed={reflog}");
    }
    git(&["rev-parse", "--short", "HEAD"])
}
