//! The users and devices of the push tests.

use hearth_stories::mesh::Mesh;
use hearth_stories::user::{Retry, User};
use serde_json::{Value, json};

/// Returns a user of the tenant `demo` in `eu-west`.
pub(super) fn sign_in(mesh: &Mesh, name: &str) -> User {
    sign_in_at(mesh, "eu-west", "demo", name)
}

pub(super) fn sign_in_at(mesh: &Mesh, region: &str, tenant: &str, name: &str) -> User {
    User::new(mesh, region, tenant, name).retrying(Retry::Unavailable)
}

/// Returns a user with one registered device.
pub(super) async fn with_device(mesh: &Mesh, name: &str, registration: Value) -> User {
    let user = sign_in(mesh, name);
    user.register("phone", registration).await;
    user
}

pub(super) fn android(token: &str) -> Value {
    json!({"provider": "fcm", "token": token})
}

/// Returns a predicate that matches a Web Push or APNs notification for the message `seq`.
pub(super) fn has_seq(seq: u64) -> impl Fn(&Value) -> bool {
    move |push| push["payload"]["seq"] == seq
}
