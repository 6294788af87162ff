//! Runs the target named by `HEARTH_FUZZ_TARGET` under libFuzzer. Use `tests/fuzz/run`.
#![no_main]

use std::path::PathBuf;
use std::sync::LazyLock;

use hearth_fuzz::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("HEARTH_FUZZ_TARGET").unwrap_or_default();
    let target = TARGETS.iter().find(|target| target.name() == name);
    target.expect("HEARTH_FUZZ_TARGET names a module in src/targets")
});

libfuzzer_sys::fuzz_target!(init: write_corpus(), |input: &[u8]| TARGET.run(input));

/// Copies the committed corpus into the first directory on the command line, if there is one.
fn write_corpus() {
    let dir = std::env::args_os().skip(1).map(PathBuf::from).find(|path| path.is_dir());
    let Some(dir) = dir else { return };
    for (n, input) in TARGET.corpus().into_iter().enumerate() {
        std::fs::write(dir.join(format!("seed-{n}")), input).expect("the directory is writable");
    }
}
