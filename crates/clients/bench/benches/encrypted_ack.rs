//! Measures the time from send to ack in an encrypted group and in a plain one, over emulated
//! distances. One client sends to both in turn, first at the home and then from each other region.
//! The target is a ratio of at most 1.1. The argument is the number of rounds, by default 60.

use std::time::Instant;

use futures_util::FutureExt as _;
use hearth_stories::e2ee::Offline;
use hearth_stories::mesh::Mesh;
use wire::client::http::CreateGroup;

use crate::median;

const ROUNDS: usize = 60;
/// The rounds that open the links between the regions are not measured.
const WARM_UP_ROUNDS: usize = 3;

pub(crate) fn run(args: &[String]) {
    let rounds = args.first().map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    println!("encrypted-ack: send to ack, median of {rounds} rounds; {}", crate::machine());
    let mesh = Mesh::for_load_with("three-regions", &["--wan"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for region in mesh.regions() {
        runtime.block_on(measure(&mesh, &region, rounds).boxed());
    }
}

async fn measure(mesh: &Mesh, region: &str, rounds: usize) {
    let home = mesh.regions().remove(0);
    let [sender, reader] = ["sender", "reader"].map(|role| {
        let user = format!("{role}-{region}");
        Offline::with_token(vec![mesh.edge(region)], &user, mesh.token(&user))
    });
    let (sender, reader) = (sender.connect().await, reader.connect().await);
    let group = CreateGroup {
        name: "plain".into(),
        members: vec![reader.offline.user.clone()],
        home_region: Some(home.clone()),
        ..CreateGroup::default()
    };
    let plain = sender.http().create_group(&group).await.unwrap().conversation_id;
    let encrypted = sender.create(group).await;

    let mut times_ms = [Vec::new(), Vec::new()];
    for _ in 0..WARM_UP_ROUNDS + rounds {
        for (id, times_ms) in [plain, encrypted].into_iter().zip(&mut times_ms) {
            let started_at = Instant::now();
            sender.send(id, "a message of ordinary length").await;
            times_ms.push(started_at.elapsed().as_secs_f64() * 1e3);
        }
    }
    assert_eq!(reader.read(encrypted).await, reader.read(plain).await);
    let [plain_ms, encrypted_ms] = times_ms.map(|mut all| median(all.split_off(WARM_UP_ROUNDS)));
    println!(
        "  {region} to {home}: encrypted {encrypted_ms:.1} ms, plain {plain_ms:.1} ms ({:.2}x)",
        encrypted_ms / plain_ms
    );
}
