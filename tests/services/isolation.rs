//! Tests that one user cannot take a resource that a service shares between users and tenants.

use std::io::Cursor;
use std::sync::Arc;

use futures_util::future::join_all;
use hearth_stories::media::announcement;
use hearth_stories::mesh::Mesh;
use hearth_stories::stub::Stub;
use hearth_stories::user::User;
use hearth_stories::{eventually, http};
use image::{DynamicImage, ImageFormat};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const EU: &str = "eu-west";
const TENANTS: [&str; 2] = ["demo", "demo-eu"];

async fn group(user: &User) -> Value {
    let request = json!({"name": "g", "members": []});
    user.request_ok("POST", "/v1/groups", request).await["conversation_id"].clone()
}

/// Subscribes to a new group, and returns the path that tests the subscription.
async fn subscribe(user: &User, url: &str) -> String {
    let request = json!({"url": url, "events": ["reaction"], "conversation_id": group(user).await});
    let created = user.request_ok("POST", "/v1/subscriptions", request).await;
    format!("/v1/subscriptions/{}/test", created["subscription_id"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_tests_that_hang_affect_nobody_else() {
    const CALLS_PER_USER: usize = 64;
    let (mesh, server) = (Mesh::with_services(""), Stub::silent().await);
    let url = server.url("/");
    let honest = TENANTS.map(|tenant| User::new(&mesh, EU, tenant, "ann"));
    let attackers: Vec<_> =
        (0..8).map(|n| Arc::new(User::new(&mesh, EU, TENANTS[n % 2], &format!("m{n}")))).collect();
    let (own_tests, paths) = tokio::join!(
        join_all(honest.iter().map(|user| subscribe(user, "http://127.0.0.1:1/"))),
        join_all(attackers.iter().map(|user| subscribe(user, &url))),
    );
    let mut calls = JoinSet::new();
    for (user, path) in attackers.iter().zip(&paths) {
        for _ in 0..CALLS_PER_USER {
            let (user, path) = (user.clone(), path.clone());
            calls.spawn(async move { user.request("POST", &path, Value::Null).await.status });
        }
    }
    eventually("every call to hang or end", || {
        while calls.try_join_next().is_some() {}
        std::future::ready((calls.len() <= server.accepted()).then_some(()))
    })
    .await;

    for (user, own_test) in honest.iter().zip(&own_tests) {
        for (method, path, status) in [
            ("GET", "/v1/search?q=", 400),
            ("GET", "/v1/moderation/reports", 403),
            ("GET", "/v1/subscriptions", 200),
            ("POST", own_test.as_str(), 200),
        ] {
            // An overloaded machine may shed a request, but no pool may reject one.
            let response = eventually(path, || async {
                let response = http::request(method, &user.edge, path, Some(&user.token), "");
                let response = response.await.ok()?;
                assert!(!response.body.to_string().contains("too many concurrent"), "{response:?}");
                (response.status != 503).then_some(response)
            });
            assert_eq!(response.await.status, status, "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_a_storage_quota_that_a_rejected_file_does_not_use() {
    let mesh = Mesh::with_services("media = { user_quota_bytes = 1000 }");
    let [ann, bob] = ["ann", "bob"].map(|name| User::new(&mesh, EU, "demo", name));
    let mut wrong = announcement(1_000);
    wrong["sha256"] = "0".repeat(64).into();
    let (id, upload) = ann.announce("", wrong).await;
    hearth_stories::media::put(&upload["url"], &[1; 1_000]).await;
    let elsewhere = User::new(&mesh, "us-east", "demo", "ann");
    let refused = elsewhere.request("POST", "/v1/media", announcement(1)).await;
    assert_eq!(refused.code(), "quota_exceeded");
    bob.announce("", announcement(1_000)).await;
    assert_eq!(ann.complete(&id).await["state"], "rejected");
    eventually("the quota to be released", || async {
        (ann.request("POST", "/v1/media", announcement(1_000)).await.status == 201).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_with_an_extreme_side_is_rejected_in_every_format() {
    let mesh = Mesh::up_with(&["--world", "one-region"]);
    let ann = User::new(&mesh, &mesh.regions()[0], "demo", "ann");
    for (format, width, height) in [
        (ImageFormat::Png, 200_000, 1),
        (ImageFormat::Png, 1, 40_000),
        (ImageFormat::Jpeg, 40_000, 1),
        (ImageFormat::Gif, 1, 40_000),
    ] {
        let mut file = Cursor::new(Vec::new());
        DynamicImage::new_rgb8(width, height).write_to(&mut file, format).unwrap();
        let media = ann.complete(&ann.put(file.get_ref()).await).await;
        assert_eq!(media["reason"], "image_too_large", "{format:?}: {media}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expensive_searches_use_up_only_their_users_budget() {
    let mesh = Mesh::for_load("one-region");
    let [ann, eve] = ["ann", "eve"].map(|name| User::new(&mesh, &mesh.regions()[0], "demo", name));
    let words: Vec<_> = ('a'..='p').map(|letter| format!("x{letter}")).collect();
    let conversation = group(&ann).await;
    for (id, body) in [("all", words.join(" ")), ("some", words[..15].join(" "))] {
        let message = json!({"conversation_id": conversation, "client_msg_id": id, "body": body});
        ann.request_ok("POST", "/v1/messages", message).await;
    }
    let path = format!("/v1/search?q={}*", words.join("*+"));
    let mut refused = None;
    for _ in 0..200 {
        refused = Some(eve.request("GET", &path, Value::Null).await).filter(|it| it.status != 200);
        if refused.is_some() {
            break;
        }
    }
    assert_eq!(refused.expect("a search is rejected").code(), "rate_limited");

    // Prefixes that the index does not expand must still match.
    eventually("both messages to be indexed", || async {
        let page = ann.request_ok("GET", "/v1/search?q=xa", Value::Null).await;
        (page["hits"].as_array()?.len() == 2).then_some(())
    })
    .await;
    let hits = &ann.request_ok("GET", &path, Value::Null).await["hits"];
    assert_eq!((&hits[0]["seq"], &hits[1]), (&json!(1), &Value::Null));
}
