//! Runs `hearth doctor`.

use std::process::Command;

use serde_json::Value;

/// Runs the checks with a `hearth` command, and returns the names of those that failed, separated
/// by spaces. Asserts that the hints and the exit code agree with them.
pub fn failed_checks(mut hearth: Command, args: &[&str]) -> String {
    let output = hearth.args(["doctor", "--json"]).args(args).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}");
    let mut failed = Vec::new();
    for line in stdout.lines() {
        let check: Value = serde_json::from_str(line).unwrap();
        assert!(check["detail"].is_string() && check["ok"] == check["hint"].is_null(), "{line}");
        if check["ok"] == false {
            failed.push(check["check"].as_str().unwrap().to_owned());
        }
    }
    assert_eq!(output.status.code(), Some(i32::from(!failed.is_empty())), "{output:?}");
    failed.join(" ")
}
