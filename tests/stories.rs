//! End-to-end tests of the whole system. They run the real program over real sockets, and use it as
//! a third-party client would.

#![allow(clippy::unwrap_used)]

#[path = "stories/agreements.rs"]
mod agreements;
#[path = "stories/amendments.rs"]
mod amendments;
#[path = "stories/attacks.rs"]
mod attacks;
#[path = "stories/bench.rs"]
mod bench;
#[path = "stories/catch_up.rs"]
mod catch_up;
#[path = "stories/channels.rs"]
mod channels;
#[path = "stories/chat.rs"]
mod chat;
#[path = "stories/console.rs"]
mod console;
#[path = "stories/crash.rs"]
mod crash;
#[path = "stories/cut_short.rs"]
mod cut_short;
#[path = "stories/deploy.rs"]
mod deploy;
#[path = "stories/direct.rs"]
mod direct;
#[path = "stories/direct_privacy.rs"]
mod direct_privacy;
#[path = "stories/disk.rs"]
mod disk;
#[path = "stories/doctor.rs"]
mod doctor;
#[path = "stories/drills.rs"]
mod drills;
#[path = "stories/e2ee.rs"]
mod e2ee;
#[path = "stories/fair_shares.rs"]
mod fair_shares;
#[path = "stories/faults.rs"]
mod faults;
#[path = "stories/garbage.rs"]
mod garbage;
#[path = "stories/groups.rs"]
mod groups;
#[path = "stories/http_clients.rs"]
mod http_clients;
#[path = "stories/identity.rs"]
mod identity;
#[path = "stories/life.rs"]
mod life;
#[path = "stories/metrics.rs"]
mod metrics;
#[path = "stories/mls_delivery.rs"]
mod mls_delivery;
#[path = "stories/moves.rs"]
mod moves;
#[path = "stories/mqtt.rs"]
mod mqtt;
#[path = "stories/near.rs"]
mod near;
#[path = "stories/pages.rs"]
mod pages;
#[path = "stories/people.rs"]
mod people;
#[path = "stories/presence.rs"]
mod presence;
#[path = "stories/presence_privacy.rs"]
mod presence_privacy;
#[path = "stories/proxy.rs"]
mod proxy;
#[path = "stories/raw.rs"]
mod raw;
#[path = "stories/read_state.rs"]
mod read_state;
#[path = "stories/receipts.rs"]
mod receipts;
#[path = "stories/redis.rs"]
mod redis;
#[path = "stories/relays.rs"]
mod relays;
#[path = "stories/residency.rs"]
mod residency;
#[path = "stories/restore.rs"]
mod restore;
#[path = "stories/resume.rs"]
mod resume;
#[path = "stories/rights.rs"]
mod rights;
#[path = "stories/slow_reader.rs"]
mod slow_reader;
#[path = "stories/stale.rs"]
mod stale;
#[path = "stories/store_purge.rs"]
mod store_purge;
#[path = "stories/storm.rs"]
mod storm;
#[path = "stories/tls.rs"]
mod tls;
#[path = "stories/tokens.rs"]
mod tokens;
#[path = "stories/traces.rs"]
mod traces;
#[path = "stories/user.rs"]
mod user;

use hearth_stories::http;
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

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}
