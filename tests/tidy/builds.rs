use std::collections::BTreeSet;
use std::process::Command;

use super::finding::{Finding, assert_no_findings};
use super::tree::{read, root};

/// Returns each crate that a selection of packages builds, with its features.
fn resolved_features(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--features=hearth/dev", "--prefix=none", "--color=never"])
        .arg("--format={p} [{f}]")
        .args(selection)
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn cargo_hearth_enables_the_same_features_as_the_tests() {
    let program = resolved_features(&["--package=hearth", "--edges=no-dev"]);
    let tests = resolved_features(&["--workspace"]);
    let rebuilt = program.difference(&tests);
    assert_no_findings(
        "the README's two commands share one build",
        "add what the tests enable to the `dev` feature in crates/app/hearth/Cargo.toml; \
         `cargo tree --workspace -e features -i CRATE` shows it",
        rebuilt.map(|name| Finding::new(name, "has more features in the tests")).collect(),
    );
}

#[test]
fn the_release_profile_optimises_every_crate() {
    let manifest = read("Cargo.toml").expect("the root has a manifest");
    let manifest: toml::Table = manifest.parse().expect("the manifest is valid TOML");
    let release = &manifest["profile"]["release"];
    let overrides = ["opt-level", "package"].into_iter().filter(|key| release.get(key).is_some());
    assert_no_findings(
        "deployments run fully optimised code",
        "shorten the `dev` build instead",
        overrides.map(|key| Finding::new("Cargo.toml", format!("`release` sets {key}"))).collect(),
    );
}
