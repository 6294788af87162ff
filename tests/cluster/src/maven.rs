//! Downloads and caches the jars of the servers that tests start.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the directory under `cache` that contains the jars of a POM, downloading them if
/// necessary. Maven verifies their checksums.
#[must_use]
pub fn jars(pom: &Path, cache: &Path) -> PathBuf {
    let expected = fs::read_to_string(pom).expect("the file exists in the repository");
    let jars = cache.join("jars");
    if fs::read_to_string(jars.join("pom.xml")).is_ok_and(|cached| cached == expected) {
        return jars;
    }
    let staging = cache.join(format!("jars-{}", std::process::id()));
    fs::create_dir_all(&staging).expect("the target directory is writable");
    let output = Command::new("mvn")
        .args(["-B", "-q", "--strict-checksums", "-f"])
        .arg(pom)
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!("-DoutputDirectory={}", staging.display()))
        .output()
        .expect("failed to run mvn");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "mvn failed to download the jars:\n{stdout}");
    fs::write(staging.join("pom.xml"), expected).expect("the target directory is writable");
    _ = fs::remove_dir_all(&jars);
    if fs::rename(&staging, &jars).is_err() {
        // Another test finished the download first.
        _ = fs::remove_dir_all(&staging);
    }
    jars
}
