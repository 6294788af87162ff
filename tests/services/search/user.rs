//! The users of the search tests.

use hearth_stories::mesh::Mesh;
use hearth_stories::user::{Retry, User};
use serde_json::Value;

pub(super) fn sign_in(mesh: &Mesh, region: &str, tenant: &str, name: &str) -> User {
    User::new(mesh, region, tenant, name).retrying(Retry::Unavailable)
}

pub(super) fn seq_of(ack: &Value) -> u64 {
    ack["seq"].as_u64().unwrap()
}
