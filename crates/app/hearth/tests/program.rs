//! Tests the exit codes and output streams of the `hearth` executable. The end-to-end tests in
//! `tests/` cover its commands.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn hearth(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_hearth")).args(args).output().unwrap()
}

#[test]
fn help_and_version_go_to_stdout_and_succeed() {
    for (args, expected) in [(["--help"], "hearth up"), (["--version"], env!("CARGO_PKG_VERSION"))]
    {
        let output = hearth(&args);
        assert_eq!(output.status.code(), Some(0));
        assert!(String::from_utf8(output.stdout).unwrap().contains(expected), "{args:?}");
        assert!(output.stderr.is_empty(), "{args:?}");
    }
}

#[test]
fn an_unknown_command_is_rejected_in_one_line_with_exit_code_2() {
    let output = hearth(&["juggle"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(output.stdout.is_empty());
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(stderr.contains("juggle"), "{stderr}");
}

/// Returns everything under `dir`, with the content of each file.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(snapshot(&path));
        }
        let content = fs::read(&path).ok();
        found.insert(path, content);
    }
    found
}

#[test]
fn a_data_directory_of_an_older_format_is_rejected_and_left_untouched() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    fs::create_dir_all(data.join("eu-west")).unwrap();
    fs::write(data.join("eu-west/format"), "2\n").unwrap();
    fs::write(data.join("world.toml"), "removed_key = true\n").unwrap();
    let before = snapshot(root.path());
    let backups = format!("file://{}/backups", root.path().display());
    for command in [&["up"][..], &["backup", "create", "--to", &backups]] {
        let output = hearth(&[command, &["--data", data.to_str().unwrap()]].concat());
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success(), "{command:?}");
        assert!(stderr.contains("has format 2") && stderr.contains("--data DIR"), "{stderr}");
        assert_eq!(snapshot(root.path()), before, "{command:?}");
    }
    let doctor = hearth(&["doctor", "--data", data.to_str().unwrap()]);
    assert!(String::from_utf8(doctor.stdout).unwrap().contains("has format 2"));
}
