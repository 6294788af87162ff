//! Attacks on the MQTT listener, with and without a token.

use hearth_stories::mqtt::{self, Connect};

use super::crowd::LegitimateUsers;
use super::{SERIAL, repeat, run_attack, source, start_target};
use crate::group;
use crate::raw::{Raw, device_of_new_type, write_forever};

const CONNECTIONS: usize = 200;

/// Repeatedly connects, sends `first`, and repeats `packets` until the edge closes the connection.
async fn flood(from: [u8; 4], address: String, first: Vec<u8>, packets: Vec<u8>) {
    repeat(|| async {
        let mut raw = Raw::connect(from, &address).await?;
        raw.write(&first).await?;
        let (mut reader, writer) = tokio::io::split(raw.0);
        let mut discarded = tokio::io::sink();
        tokio::select! {
            _ = tokio::io::copy(&mut reader, &mut discarded) => Some(()),
            never = write_forever(writer, &packets) => match never {},
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "soak: attacks"]
async fn legitimate_users_are_served_during_attacks_over_mqtt() {
    let _serial = SERIAL.lock().await;
    let (mesh, edge) = start_target();
    let mut users = LegitimateUsers::connect(&mesh, &edge).await;
    // Each attack uses a different user, because it exhausts that user's limits for a while.
    let connects = |user: &str, clients: usize| -> Vec<Vec<u8>> {
        let token = mesh.token(user);
        let connect = |n| Connect::new(5, &device_of_new_type(n), &token).persistent().encode();
        (0..clients).map(connect).collect()
    };
    let topic =
        async |user: &str| format!("c/{}", group(&edge, &mesh.token(user), "spam", &[]).await);
    let publish = mqtt::publish((5, 0, 0), &topic("publisher").await, &[], &[b'x'; 100]);
    let subscribe = mqtt::subscribe(5, &[(&topic("subscriber").await, 1)]);
    let unfinished = mqtt::packet(0x10, &[0; 60_000])[..59_000].to_vec();
    let attacks = [
        ("invalid tokens", vec![Connect::new(5, "a", "x.y.z").encode()], Vec::new()),
        ("unfinished CONNECT packets", vec![unfinished], Vec::new()),
        ("takeovers of one session", connects("twin", 1), Vec::new()),
        ("messages at QoS 0", connects("publisher", CONNECTIONS), publish),
        ("subscriptions", connects("subscriber", CONNECTIONS), subscribe),
        ("pings", connects("pinger", CONNECTIONS), mqtt::packet(0xc0, &[])),
    ];
    let address = crate::mqtt::address(&mesh, 0);
    for (subnet, (label, firsts, packets)) in (20..).zip(attacks) {
        run_attack(&mesh, &mut users, &format!("MQTT {label} on 200 connections"), async || {
            let firsts = firsts.iter().cycle().take(CONNECTIONS).enumerate();
            firsts
                .map(|(n, first)| {
                    flood(source(subnet, n), address.clone(), first.clone(), packets.clone())
                })
                .collect()
        })
        .await;
    }
    users.assert_unharmed().await;
}
