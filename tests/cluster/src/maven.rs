//! Downloads and caches the jars of the servers that tests start.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the directory under `cache` that contains the jars of a POM, downloading them if
/// necessary. Maven verifies their checksums.
#[must_use]
pub fn jars(pom: &Path, cache: &Path) -> PathBuf {
    let wanted = fs::read_to_string(pom).expect("the file exists in the repository");
    let jars = cache.join("jars");
    if fs::read_to_string(jars.join("pom.xml")).is_ok_and(|there| there == wanted) {
        return jars;
    }
    let arriving = cache.join(format!("jars-{}", std::process::id()));
    fs::create_dir_all(&arriving).expect("the target directory is writable");
    let run = Command::new("mvn")
        .args(["-B", "-q", "--strict-checksums", "-f"])
        .arg(pom)
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!("-DoutputDirectory={}", arriving.display()))
        .output()
        .expect("failed to run mvn");
    let said = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success(), "mvn failed to download the jars:\n{said}");
    fs::write(arriving.join("pom.xml"), wanted).expect("the target directory is writable");
    _ = fs::remove_dir_all(&jars);
    if fs::rename(&arriving, &jars).is_err() {
        // Another test finished the download first.
        _ = fs::remove_dir_all(&arriving);
    }
    jars
}
