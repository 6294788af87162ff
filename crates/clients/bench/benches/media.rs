//! Benchmarks the upload and download of one file. The control is one signed PUT and one signed GET
//! sent directly to the S3 server. An upload through Hearth is timed from its announcement until
//! the file is ready.
//!
//! `HEARTH_BENCH_MIB` sets the file size.

use std::time::Instant;

use hearth_stories::media::servers::Server;
use hearth_stories::media::{announcement, fetch, filler, put};
use hearth_stories::mesh::Mesh;
use hearth_stories::user::User;

use crate::{machine, median_of};

/// Lifts the bandwidth limit per user, which would otherwise be the result.
const UNLIMITED: &str = "[media]\nuser_bytes_per_second = 100000000000\n";
const REGION: &str = "eu-west";
const ROUNDS: usize = 3;

/// Upload and download time, in seconds.
type Times = (f64, f64);

pub(crate) fn run() {
    tokio::runtime::Runtime::new().unwrap().block_on(measure());
}

async fn measure() {
    let mib: usize = std::env::var("HEARTH_BENCH_MIB").map_or(32, |mib| mib.parse().unwrap());
    let Some(s3) = Server::s3(&["bench"]).await else { return };
    let meshes = [s3.bucket_config("eu", REGION, "bench"), String::new()]
        .map(|it| Mesh::with_services(&format!("{UNLIMITED}{it}")));
    let [bucket, filesystem] =
        meshes.each_ref().map(|mesh| User::new(mesh, REGION, "demo-eu", "ann"));
    let content = filler(mib << 20);
    let names =
        ["direct S3 (control)", "presigned", "S3 through the edge", "folder through the edge"];
    let mut rows = names.map(|name| (name, Vec::new()));
    // Warm up the JVM.
    transfer(&bucket, "", &content).await;
    for _ in 0..ROUNDS {
        let (presigned, bare) = transfer(&bucket, "", &content).await;
        let (proxied, _) = transfer(&bucket, "?proxy=true", &content).await;
        let (local, _) = transfer(&filesystem, "", &content).await;
        for ((_, runs), times) in rows.iter_mut().zip([bare, presigned, proxied, local]) {
            runs.push(times);
        }
    }
    let rates = |runs: &[Times]| {
        [median_of(runs, |it| it.0), median_of(runs, |it| it.1)].map(|seconds| mib as f64 / seconds)
    };
    let [bare_up, bare_down] = rates(&rows[0].1);
    println!("media: {mib} MiB, median of {ROUNDS}; {}", machine());
    for (name, runs) in &rows {
        let [up, down] = rates(runs);
        let (up_ratio, down_ratio) = (up / bare_up, down / bare_down);
        println!(
            "{name:<24} up {up:6.1} MiB/s ({up_ratio:.2}x)  down {down:6.1} MiB/s ({down_ratio:.2}x)"
        );
    }
}

/// Returns the times including all calls to Hearth, and the times of the PUT and GET alone.
async fn transfer(user: &User, query: &str, content: &[u8]) -> (Times, Times) {
    let ((id, upload), announce_s) = timed(user.announce(query, announcement(content.len()))).await;
    let ((), put_s) = timed(put(&upload["url"], content)).await;
    let (_, complete_s) = timed(user.complete(&id)).await;
    let (media, show_s) = timed(user.metadata(&format!("{id}{query}"))).await;
    let (response, get_s) = timed(fetch("GET", &media.body["url"], &[], b"")).await;
    assert!(response.body() == content);
    ((announce_s + put_s + complete_s, show_s + get_s), (put_s, get_s))
}

async fn timed<T>(work: impl Future<Output = T>) -> (T, f64) {
    let started_at = Instant::now();
    (work.await, started_at.elapsed().as_secs_f64())
}
