//! Who receives a user's key packages, and how many.

use hearth_stories::eventually;
use hearth_stories::mesh::{Mesh, load_world};
use hearth_stories::user::User;
use serde_json::{Value, json};

use super::device::Device;

/// Publishes as many packages as an SDK does, and returns the last-resort one.
async fn publish(device: &Device) -> Value {
    let packages: Vec<_> = (0..20).map(|_| device.key_package()).collect();
    let last_resort = device.key_package();
    let body = json!({"key_packages": packages, "last_resort": last_resort});
    assert_eq!(device.put(body).await.status, 200);
    last_resort
}

async fn available(device: &Device) -> Value {
    device.user.get("/v1/devices/phone/key-packages").await["available"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_user_claims_no_key_package() {
    let mesh = Mesh::for_load("one-region");
    let [kim, lee, max] = ["kim", "lee", "max"].map(|name| Device::new(&mesh, 0, name, "phone"));
    tokio::join!(publish(&kim), publish(&lee), publish(&max));
    kim.user.request_ok("PUT", "/v1/blocks/lee", Value::Null).await;
    assert_eq!(lee.claim(&["kim", "max"]).await.len(), 1);
    assert_eq!([available(&kim).await, available(&max).await], [20, 19]);
    assert_eq!(kim.claim(&["lee"]).await.len(), 1);
    kim.user.delete("/v1/blocks/lee").await;
    assert_eq!(lee.claim(&["kim"]).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_claimer_leaves_key_packages_for_the_others() {
    let mesh = Mesh::for_load("one-region");
    let [kim, lee, max] = ["kim", "lee", "max"].map(|name| Device::new(&mesh, 0, name, "phone"));
    for _ in 0..2 {
        let last_resort = publish(&kim).await;
        for _ in 0..20 {
            assert_eq!(lee.claim(&["kim"]).await.len(), 1);
        }
        assert_eq!(lee.claim(&["kim"]).await, std::slice::from_ref(&last_resort));
        assert_eq!(available(&kim).await, 4);
        assert_ne!(max.claim(&["kim"]).await, [last_resort]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_add_nobody_claims_only_the_packages_of_fellow_members() {
    let mesh = Mesh::in_world(&(load_world("one-region") + "users_may = []\n"));
    let [kim, lee] = ["kim", "lee"].map(|name| Device::new(&mesh, 0, name, "phone"));
    tokio::join!(publish(&kim), publish(&lee));
    assert_eq!(lee.claim(&["kim", "lee"]).await.len(), 1);
    assert_eq!(available(&kim).await, 20);

    let group = json!({"name": "order", "members": ["kim", "lee"], "encryption": "mls"});
    User::with_token(kim.user.edge.clone(), mesh.token("app:")).create_group(group).await;
    eventually("a package of the other member", || async { lee.claim(&["kim"]).await.pop() }).await;
}
