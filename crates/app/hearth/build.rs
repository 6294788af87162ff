//! Records the Git commit for the reports of `hearth bench`. This happens here so that a new
//! commit rebuilds only the binary crate. Also sets the linker options of a release.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Places similar functions side by side, which makes the compressed image a tenth smaller: generic
/// code leaves near copies in every crate. Only LLD has this option.
const SORT_FOR_COMPRESSION: &str = "-Wl,--bp-compression-sort=function";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-env=HEARTH_COMMIT={}", commit().unwrap_or("unknown".into()));
    if env::var("PROFILE").is_ok_and(|it| it == "release")
        && linker_accepts(SORT_FOR_COMPRESSION) == Some(true)
    {
        println!("cargo::rustc-link-arg-bins={SORT_FOR_COMPRESSION}");
    }
}

/// Links an empty program with the target, linker and flags of this build, and with `argument`.
fn linker_accepts(argument: &str) -> Option<bool> {
    let dir = env::var_os("OUT_DIR")?;
    fs::write(Path::new(&dir).join("probe.rs"), "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").ok()?;
    let output = Command::new(env::var_os("RUSTC")?)
        .current_dir(dir)
        .args(["probe.rs", "--target", &env::var("TARGET").ok()?])
        .args(flags.split_terminator('\x1f'))
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={argument}"))
        .output();
    Some(output.ok()?.status.success())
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
