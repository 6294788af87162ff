//! Real servers for the tests of file storage: S3Proxy, which verifies signatures, SeaweedFS, which
//! enforces Object Lock, and clamd.

#![allow(clippy::disallowed_types, reason = "the servers are real processes with real ports")]

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use tempfile::TempDir;
use test_cluster::{Reaper, skip};

use crate::process::{Process, try_run};
use crate::{HANG_TIMEOUT, eventually, eventually_within};

const S3PROXY_VERSION: &str = "2.6.0";
/// The only signature in the scanner's database. It is a made-up string, so other virus scanners do
/// not flag this file.
pub const VIRUS: &[u8] = b"hearth-story-virus-5d1c";

/// A server process that is killed when dropped.
pub struct Server {
    process: Process,
    pub port: u16,
    dir: TempDir,
}

impl Server {
    /// Starts an S3 server with these buckets. Returns `None` if this machine cannot run it.
    pub async fn s3(buckets: &[&str]) -> Option<Self> {
        let jar = s3proxy_jar()?;
        let command = |dir: &Path, port| {
            for bucket in buckets {
                fs::create_dir_all(dir.join("data").join(bucket)).unwrap();
            }
            let properties = format!(
                "s3proxy.endpoint=http://127.0.0.1:{port}\ns3proxy.authorization=aws-v4\n\
                 s3proxy.identity=story\ns3proxy.credential=story-secret\n\
                 jclouds.provider=filesystem\njclouds.filesystem.basedir={}/data\n",
                dir.display()
            );
            fs::write(dir.join("properties"), properties).unwrap();
            let mut java = Command::new("java");
            java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-jar"]);
            java.arg(&jar).arg("--properties").arg(dir.join("properties"));
            java
        };
        Some(Self::start(command).await)
    }

    /// Starts an S3 server that supports Object Lock. Returns `None` if this machine cannot run it.
    pub async fn seaweedfs() -> Option<Self> {
        if !exists("weed") {
            skip("tests of S3 Object Lock: install SeaweedFS (conda-forge: seaweedfs)");
            return None;
        }
        let command = |dir: &Path, port: u16| {
            let identities = serde_json::json!({"identities": [{
                "name": "story",
                "credentials": [{"accessKey": "story", "secretKey": "story-secret"}],
                "actions": ["Admin", "Read", "Write", "List"],
            }]});
            fs::write(dir.join("s3.json"), identities.to_string()).unwrap();
            let mut weed = Command::new("weed");
            weed.current_dir(dir).args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"]);
            weed.args(["-master.volumeSizeLimitMB=64", "-volume.max=64", "-volume.minFreeSpace=0"]);
            weed.args(["-master.peers=none", "-master.telemetry=false", "-s3.port.iceberg=0"]);
            weed.args(["-s3", "-s3.config=s3.json"]);
            let free = (port..).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
            let flags = ["s3", "master", "volume", "filer"].into_iter();
            let flags = flags.flat_map(|it| [format!("-{it}.port"), format!("-{it}.port.grpc")]);
            weed.args(flags.zip(free).map(|(flag, port)| format!("{flag}={port}")));
            weed
        };
        Some(Self::start(command).await)
    }

    /// Starts a clamd that detects [`VIRUS`]. Returns `None` if this machine cannot run it.
    pub async fn clamd() -> Option<Self> {
        let program = ["clamd", "/usr/sbin/clamd"].into_iter().find(|program| exists(program));
        let Some(program) = program else {
            skip("tests with a real virus scanner: install clamd (Debian: clamav-daemon)");
            return None;
        };
        let command = |dir: &Path, port| {
            let hex: String = VIRUS.iter().map(|byte| format!("{byte:02x}")).collect();
            fs::write(dir.join("story.ndb"), format!("Story.Virus:0:*:{hex}\n")).unwrap();
            let config = format!(
                "Foreground yes\nTCPAddr 127.0.0.1\nTCPSocket {port}\nStreamMaxLength 100M\n\
                 DatabaseDirectory {0}\nTemporaryDirectory {0}\n",
                dir.display()
            );
            fs::write(dir.join("clamd.conf"), config).unwrap();
            let mut clamd = Command::new(program);
            clamd.arg("--config-file").arg(dir.join("clamd.conf"));
            clamd
        };
        Some(Self::start(command).await)
    }

    async fn start(command: impl Fn(&Path, u16) -> Command) -> Self {
        // Pick a port below the ephemeral range, so that no outgoing connection takes it while the
        // server starts.
        let mut ports = std::iter::repeat_with(|| rand::random_range(12_000..15_000));
        let port = ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let output = fs::File::create(&log).unwrap();
        let mut command = command(dir.path(), port);
        command.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
        let process = Process::reaped(command.spawn().unwrap(), Arc::new(Reaper::start()));
        let mut server = Self { process, port, dir };
        eventually_within(3 * HANG_TIMEOUT, "the server to listen", || {
            assert!(server.process.try_wait().unwrap().is_none(), "{:?}", fs::read_to_string(&log));
            std::future::ready(TcpStream::connect(("127.0.0.1", port)).ok())
        })
        .await;
        server
    }

    /// Returns the directory in which the S3 server stores a bucket's objects.
    #[must_use]
    pub fn bucket_dir(&self, bucket: &str) -> PathBuf {
        self.dir.path().join("data").join(bucket)
    }

    /// Creates a bucket in SeaweedFS, which may still be starting.
    pub async fn create_bucket(&self, name: &str) {
        let url = format!("http://127.0.0.1:{}/{name}", self.port);
        let put = |url: &str| {
            let signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "story:story-secret"];
            try_run("curl", &[&["-sf", "--noproxy", "*", "-X", "PUT", url], &signed[..]].concat())
        };
        eventually("the bucket", || std::future::ready(put(&url))).await;
    }

    /// Returns the variables with which `hearth` reaches an S3 server through this port.
    #[must_use]
    pub fn s3_env(port: u16) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT", format!("http://127.0.0.1:{port}")),
            ("AWS_ACCESS_KEY_ID", "story".into()),
            ("AWS_SECRET_ACCESS_KEY", "story-secret".into()),
        ]
    }

    /// Returns the `services.toml` entry for a bucket.
    #[must_use]
    pub fn bucket_config(&self, zone: &str, region: &str, bucket: &str) -> String {
        format!(
            "[[media.bucket]]\nzone = '{zone}'\nregion = '{region}'\nurl = 's3://{bucket}'\n\
             [media.bucket.options]\nendpoint = 'http://127.0.0.1:{}'\nregion = 'us-east-1'\n\
             access_key_id = 'story'\nsecret_access_key = 'story-secret'\n",
            self.port
        )
    }
}

fn exists(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok()
}

/// Returns the path of the S3Proxy jar, downloading it with Maven on first use.
fn s3proxy_jar() -> Option<PathBuf> {
    let cache = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/s3proxy");
    let name = format!("s3proxy-{S3PROXY_VERSION}-jar-with-dependencies.jar");
    let jar = cache.join(&name);
    if !exists("java") || !(jar.exists() || exists("mvn")) {
        skip("tests on a real S3 server: install JDK 17 and Maven");
        return None;
    }
    if !jar.exists() {
        fs::create_dir_all(&cache).unwrap();
        let staging = tempfile::tempdir_in(&cache).unwrap();
        let run = Command::new("mvn")
            .args(["-B", "-q", "--strict-checksums", "dependency:copy", "-DoutputDirectory=."])
            .arg(format!("-Dartifact=org.gaul:s3proxy:{S3PROXY_VERSION}:jar:jar-with-dependencies"))
            .env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")
            .current_dir(staging.path())
            .output()
            .unwrap();
        assert!(run.status.success(), "mvn: {}", String::from_utf8_lossy(&run.stdout));
        fs::rename(staging.path().join(name), &jar).unwrap();
    }
    Some(jar)
}
