//! Measures the time to add a member to an encrypted group and to a plain group of the same size,
//! in alternating rounds. The arguments are the group sizes, by default 10, 200 and 1,000.
//!
//! Each member has one device. The encrypted time covers the membership change, the claim of a key
//! package, building and saving the commit, and its acceptance. Only the owner has ever committed,
//! so the tree is as sparse as it can be, and a commit has a ciphertext for almost every member.

use std::time::Instant;

use data_encoding::BASE64;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use hearth_stories::e2ee::{Offline, Online};
use hearth_stories::http;
use hearth_stories::mesh::Mesh;
use mls_member::Identity;
use serde_json::json;
use wire::client::http::CreateGroup;

use crate::{median, people};

const SIZES: [usize; 3] = [10, 200, 1_000];
const ROUNDS: usize = 9;

pub(crate) fn run(args: &[String]) {
    let sizes: Vec<usize> = args.iter().map(|size| size.parse().unwrap()).collect();
    println!("mls: adding one member, median of {ROUNDS} rounds; {}", crate::machine());
    let mesh = Mesh::for_load("three-regions");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for &size in if sizes.is_empty() { &SIZES[..] } else { &sizes } {
        runtime.block_on(measure(&mesh, size).boxed());
    }
}

async fn measure(mesh: &Mesh, size: usize) {
    let edge = &mesh.edge(&mesh.regions()[0]);
    let mut members: Vec<_> = (1..size + ROUNDS).map(|n| format!("u{size}-{n}")).collect();
    stream::iter(&members).for_each_concurrent(16, |user| publish(mesh, edge, user).boxed()).await;
    let newcomers = members.split_off(size - 1);
    let name = format!("owner{size}");
    let owner = Offline::with_token(vec![edge.clone()], &name, people::token(mesh.dir(), &name));
    let owner: Online = owner.connect().await;
    let group = CreateGroup { name: "plain".into(), members, ..CreateGroup::default() };
    let plain = owner.http().create_group(&group).await.unwrap().conversation_id;
    let started_at = Instant::now();
    let encrypted = owner.create(group).await;
    let create_s = started_at.elapsed().as_secs_f64();

    let (mut plain_ms, mut encrypted_ms) = (Vec::new(), Vec::new());
    for (round, user) in newcomers.iter().enumerate() {
        for (id, times) in [(plain, &mut plain_ms), (encrypted, &mut encrypted_ms)] {
            let started_at = Instant::now();
            owner.change_members(id, &[user], &[]).await;
            times.push(started_at.elapsed().as_secs_f64() * 1e3);
        }
        let participants = owner.device().participants(encrypted).await.unwrap();
        let leaves: usize = participants.iter().map(|it| it.devices.len()).sum();
        assert_eq!(leaves, size + round + 1, "the commit was not part of the measured time");
    }
    let (plain_ms, encrypted_ms) = (median(plain_ms), median(encrypted_ms));
    println!(
        "  {size:>5} members: encrypted {encrypted_ms:.1} ms, plain {plain_ms:.1} ms ({:.1}x); \
         creating the encrypted group took {create_s:.2} s",
        encrypted_ms / plain_ms
    );
}

/// Publishes one key package for a device that never comes online.
async fn publish(mesh: &Mesh, edge: &str, user: &str) {
    let package = Identity::generate(format!("{user}\0d").into())
        .key_package(tasks::clock::unix_ms())
        .unwrap();
    let (token, body) = (
        people::token(mesh.dir(), user),
        json!({"key_packages": [BASE64.encode(&package.message)]}),
    );
    let response = http::call("PUT", edge, "/v1/devices/d/key-packages", &token, body).await;
    assert_eq!(response.status, 200, "{}", response.body);
}
