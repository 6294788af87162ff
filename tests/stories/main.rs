//! End-to-end tests of the whole system. They run the real program over real sockets, and use it as
//! a third-party client would.

#![allow(clippy::unwrap_used)]

mod agreements;
mod amendments;
mod app;
mod attacks;
mod bench;
mod catch_up;
mod certificates;
mod channels;
mod chat;
mod console;
mod crash;
mod cut_short;
mod deploy;
mod direct;
mod direct_privacy;
mod disk;
mod doctor;
mod drills;
mod e2ee;
mod edge_selection;
mod endurance;
mod fair_shares;
mod faults;
mod following;
mod garbage;
mod groups;
mod hello;
mod http_clients;
mod identity;
mod idle;
mod life;
mod memberships;
mod metrics;
mod mls_delivery;
mod moves;
mod mqtt;
mod near;
mod pages;
mod people;
mod points_of_presence;
mod power_loss;
mod presence;
mod presence_privacy;
mod proxy;
mod raw;
mod read_state;
mod receipts;
mod recovery;
mod redis;
mod relays;
mod residency;
mod restore;
mod resume;
mod revocation;
mod rights;
mod slow_reader;
mod stale;
mod store_purge;
mod storm;
mod team;
mod tls;
mod tokens;
mod traces;
mod typed_input;
mod user;

use hearth_stories::http;
use hearth_stories::user::text;
use serde_json::{Value, json};

/// Creates a group with `members` at the edge `base`, and returns its id.
async fn group(base: &str, owner_token: &str, name: &str, members: &[&str]) -> String {
    make_group(base, owner_token, json!({"name": name, "members": members})).await
}

async fn make_group(base: &str, owner_token: &str, request: Value) -> String {
    let response = http::post(base, "/v1/groups", owner_token, request).await;
    assert_eq!(response.status, 201, "{}", response.body);
    text(&response.body["conversation_id"])
}
