//! The work of a mesh that nobody uses.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;

/// Returns the number of fence reads, of projection and log writes, and of all store operations.
async fn operations(mesh: &Mesh) -> [f64; 3] {
    let mut series = mesh.series().await;
    series.retain(|name, _| name.starts_with("hearth_store_requests_total{"));
    let count = |label: &str| -> f64 {
        series.iter().filter(|(name, _)| name.contains(label)).map(|(_, count)| count).sum()
    };
    [count("fence"), count("project") + count("append"), count("operation")]
}

/// Returns the bytes that the mesh has caused to be written to disks.
fn written_bytes(mesh: &Mesh) -> f64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", mesh.pid())).unwrap();
    io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse().unwrap()
}

/// An idle shard reads its fence once per second, which serves as the clock.
#[tokio::test]
async fn an_idle_shard_makes_few_store_operations_and_writes_no_rows() {
    const ROUNDS: f64 = 3.0;
    const BYTES_PER_ROUND_MAX: f64 = 200e6 / 86_400.0;
    for (world, shards, operations_max) in [("one-region", 4.0, 2.0), ("three-regions", 28.0, 2.9)]
    {
        let mesh = Mesh::up_with(&["--world", world]);
        // The first period includes the end of the startup.
        eventually("a period with few operations", || async {
            let before = operations(&mesh).await;
            let bytes_max = written_bytes(&mesh) + ROUNDS * BYTES_PER_ROUND_MAX;
            let [fences, writes, all] = eventually("further fence reads", || async {
                let now = operations(&mesh).await;
                let added = [0, 1, 2].map(|index| now[index] - before[index]);
                (added[0] >= ROUNDS * shards).then_some(added)
            })
            .await;
            let writes_little = writes < 1.0 && written_bytes(&mesh) <= bytes_max;
            (writes_little && all <= operations_max * fences).then_some(())
        })
        .await;
    }
}
