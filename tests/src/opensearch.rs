//! A real single-node OpenSearch, run from the jars that `services/search/opensearch/pom.xml` pins.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use tempfile::TempDir;
use test_cluster::{Reaper, maven};

use crate::process::Process;
use crate::{HANG_TIMEOUT, eventually_within};

/// An OpenSearch process that is killed when dropped.
pub struct OpenSearch {
    pub url: String,
    process: Process,
    home: TempDir,
}

impl OpenSearch {
    /// Starts the server. Returns `None` and reports a skipped test if it cannot run on this
    /// machine.
    pub async fn start() -> Option<Self> {
        if ["javac", "mvn"].iter().any(|it| Command::new(it).arg("-version").output().is_err()) {
            test_cluster::skip("tests on a real OpenSearch: install JDK 17 and Maven");
            return None;
        }
        let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
        let source_dir = tests.join("services/search/opensearch");
        let jars = maven::jars(&source_dir.join("pom.xml"), &tests.join("../target/opensearch"));
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("logs")).unwrap();
        let output = File::create(home.path().join("output")).unwrap();
        let process = Command::new("java")
            .args(["-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"])
            .args([&jars.join("*"), &source_dir.join("Server.java"), home.path()])
            .stdin(Stdio::null())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn()
            .unwrap();
        let process = Process::reaped(process, Arc::new(Reaper::start()));
        let mut server = Self { url: String::new(), process, home };
        let listens = || std::future::ready(server.address());
        let address = eventually_within(HANG_TIMEOUT * 4, "OpenSearch", listens).await;
        server.url = format!("http://{}", address.trim());
        Some(server)
    }

    /// Returns the directory with all files of the server.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.home.path()
    }

    fn address(&mut self) -> Option<String> {
        let read = |file| fs::read_to_string(self.home.path().join(file)).ok();
        assert_eq!(self.process.try_wait().unwrap(), None, "{}", read("output").unwrap());
        read("logs/http.ports")
    }
}
