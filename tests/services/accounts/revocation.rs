//! What ends a login and what wipes its device, also after a wrong clock.

use hearth_stories::eventually;
use hearth_stories::mesh::Mesh;
use hearth_stories::user::{User, text};
use serde_json::{Value, json};

use super::{Login, PASSWORD, Visitor, mesh_with_accounts, operator_code};

/// Starts a mesh, and signs its first admin in.
pub(super) async fn team() -> (Mesh, Visitor, Login) {
    let mesh = mesh_with_accounts(1);
    let here = Visitor::at(&mesh, "eu-west");
    assert_eq!(here.register(&operator_code(&mesh, &["setup"]), "root").await, 201);
    let root = here.log_in("root", "laptop").await;
    (mesh, here, root)
}

impl Visitor {
    /// Returns whether the device of an ended login is told to delete its keys.
    async fn is_wiped(&self, login: &Login) -> bool {
        let refused = self.0.request("POST", "/v1/login/refresh", login.body()).await;
        assert!([401, 403].contains(&refused.status), "{}", refused.body);
        refused.body["detail"] == "this device was signed out"
    }
}

async fn sign_out(by: &User, user: &str) {
    by.request_ok("POST", &format!("/v1/users/{user}/sign-out"), Value::Null).await;
}

async fn status(user: &User) -> u16 {
    user.status("GET", "/v1/limits", Value::Null).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_device_is_wiped_by_its_removal_after_a_password_change() {
    let (_mesh, here, laptop) = team().await;
    let (phone, tablet) = (here.log_in("root", "phone").await, here.log_in("root", "tablet").await);
    assert_eq!(laptop.change_password(PASSWORD).await, 204);
    here.assert_ended(&phone).await;
    assert!(!here.is_wiped(&phone).await);
    laptop.user.delete("/v1/devices/phone").await;
    assert_eq!((here.is_wiped(&phone).await, here.is_wiped(&tablet).await), (true, false));
    let listed = laptop.user.devices().await;
    assert!(listed.get("tablet").is_some() && listed.get("phone").is_none(), "{listed}");
    sign_out(&laptop.user, "me").await;
    assert!(here.is_wiped(&tablet).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_and_a_deactivation_end_logins_and_wipe_nothing() {
    let (_mesh, here, root) = team().await;
    let (ann, bob) = (here.join(&root, "ann").await, here.join(&root, "bob").await);
    assert_eq!(here.reset(&root.reset_code(&ann).await).await, 204);
    assert_eq!(root.deactivate(&bob, true).await, 200);
    assert_eq!((here.is_wiped(&ann).await, here.is_wiped(&bob).await), (false, false));
    assert_eq!(root.deactivate(&bob, false).await, 200);
    for (name, login) in [("ann", &ann), ("bob", &bob)] {
        here.assert_ended(login).await;
        assert_eq!(status(&here.log_in(name, "desk").await.user).await, 200);
        assert!(!here.is_wiped(login).await);
        sign_out(&root.user, &login.id).await;
        assert!(here.is_wiped(login).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn revocations_of_logins_hold_whatever_the_clock_has_shown() {
    let (mut mesh, here, root) = team().await;
    let early = here.join(&root, "ann").await;
    mesh.restart_with_clock("+10h");
    let ahead = here.log_in("root", "tablet").await;
    let bot = ahead.user.request_ok("POST", "/v1/bots", json!({"name": "Echo"})).await;
    let bot = User { token: text(&bot["token"]), ..root.user.clone() };
    let link = ahead.user.invite(&ahead.user.group(&[]).await).await;
    sign_out(&ahead.user, &early.id).await;
    mesh.restart_with_clock("+0");

    let there = Visitor::at(&mesh, "us-east");
    let (phone, ann) = (here.log_in("root", "phone").await, here.log_in("ann", "laptop").await);
    root.user.delete("/v1/devices/phone").await;
    there.assert_ended(&phone).await;
    assert_eq!((status(&ann.user).await, status(&bot).await), (200, 200));
    let ahead = here.refresh(&ahead).await;
    sign_out(&root.user, "me").await;
    there.assert_ended(&ahead).await;
    assert_eq!(ann.user.join(&link).await, "not_found");
    eventually("the bot to pause", || async { (status(&bot).await == 401).then_some(()) }).await;
    sign_out(&ann.user, "me").await;
    there.assert_ended(&ann).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_sign_out_while_the_clock_is_behind_ends_later_logins() {
    let (mut mesh, here, root) = team().await;
    mesh.restart_with_clock("-10h");
    sign_out(&here.log_in("root", "desk").await.user, "me").await;
    mesh.restart_with_clock("+0");
    here.assert_ended(&root).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_sign_out_while_the_clock_was_ahead_spares_a_providers_later_tokens() {
    let mut mesh = mesh_with_accounts(0);
    let token = |mesh: &Mesh| User::with_roles(mesh, "demo", "ann", &[]);
    let early = token(&mesh);
    mesh.restart_with_clock("+10h");
    sign_out(&token(&mesh), "me").await;
    mesh.restart_with_clock("+0");
    let later = token(&mesh);
    assert_eq!((status(&later).await, status(&early).await), (200, 401));
    let link = later.invite(&later.group(&[]).await).await;
    let bob = User::with_roles(&mesh, "demo", "bob", &[]);
    assert_eq!(bob.code("GET", &link, Value::Null).await, "ok");
    mesh.restart_with_clock("+0");
    later.delete("/v1/devices/phone").await;
    assert_eq!((status(&later).await, status(&early).await), (200, 401));
    sign_out(&later, "me").await;
    for region in mesh.regions() {
        assert_eq!(status(&later.in_region(&mesh, &region)).await, 401);
    }
    assert_eq!((status(&token(&mesh)).await, &*bob.join(&link).await), (200, "not_found"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_sign_out_while_the_clock_is_behind_ends_a_providers_earlier_tokens() {
    let mut mesh = mesh_with_accounts(0);
    let token = |mesh: &Mesh| User::with_roles(mesh, "demo", "ann", &[]);
    for offset in ["-1h", "-365d"] {
        let early = token(&mesh);
        assert_eq!(status(&early).await, 200);
        mesh.restart_with_clock(offset);
        let behind = token(&mesh);
        sign_out(&behind, "me").await;
        assert_eq!((status(&token(&mesh)).await, status(&behind).await), (200, 401), "{offset}");
        mesh.restart_with_clock("+0");
        assert_eq!((status(&token(&mesh)).await, status(&early).await), (200, 401), "{offset}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: clocks"]
async fn a_clock_that_is_ahead_ends_no_login_and_prolongs_none() {
    let (mut mesh, here, laptop) = team().await;
    let phone = here.log_in("root", "phone").await;
    let refresh =
        async |login: &Login| here.0.status("POST", "/v1/login/refresh", login.body()).await;
    mesh.restart_with_clock("+365d");
    let ahead = here.log_in("root", "tablet").await;
    assert_eq!(refresh(&phone).await, 401);
    mesh.restart_with_clock("+0");
    assert_eq!([refresh(&laptop).await, refresh(&phone).await, refresh(&ahead).await], [200; 3]);
    for offset in ["+31d", "+365d"] {
        mesh.restart_with_clock(offset);
        assert_eq!(refresh(&ahead).await, 401, "{offset}");
    }
}
