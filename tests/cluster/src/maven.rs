//! Jars of the servers that tests start, fetched once.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The folder with the jars of a POM, below `cache`. Maven checks them as it brings them.
#[must_use]
pub fn jars(pom: &Path, cache: &Path) -> PathBuf {
    let wanted = fs::read_to_string(pom).expect("the tree has it");
    let jars = cache.join("jars");
    if fs::read_to_string(jars.join("pom.xml")).is_ok_and(|there| there == wanted) {
        return jars;
    }
    let arriving = cache.join(format!("jars-{}", std::process::id()));
    fs::create_dir_all(&arriving).expect("the target folder can be written");
    let run = Command::new("mvn")
        .args(["-B", "-q", "--strict-checksums", "-f"])
        .arg(pom)
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!("-DoutputDirectory={}", arriving.display()))
        .output()
        .expect("mvn was there a moment ago");
    let said = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success(), "mvn could not bring the jars:\n{said}");
    fs::write(arriving.join("pom.xml"), wanted).expect("the target folder can be written");
    _ = fs::remove_dir_all(&jars);
    if fs::rename(&arriving, &jars).is_err() {
        // Another test was quicker.
        _ = fs::remove_dir_all(&arriving);
    }
    jars
}
