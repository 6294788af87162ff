//! A user's takeouts.

use hearth_stories::socket::Socket;

use super::*;

const FAILURES: &str = r#"hearth_compliance_job_failures_total{job="takeouts"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_takeout_has_only_the_users_data_survives_sigkill_and_ends_with_an_erasure() {
    let mut mesh = Mesh::for_load("one-region");
    let [ann, bob, ..] = people(&mesh);
    let phone = mesh.run_ok(&["token", "--user", "ann", "--device", "phone"]);
    let _session = Socket::session(&ann.0.edge, phone.trim()).await;
    let (present, former) = (bob.group(&["ann"]).await, bob.group(&["ann"]).await);
    ann.send(&former, "before leaving", &[&ann.0.upload(b"file of ann").await]).await;
    bob.change_members(&former, json!({"remove": ["ann"]})).await;
    ann.send(&present, "<script>", &[]).await;
    ann.unsend(&ann.send(&present, "regretted", &[]).await).await;
    let theirs = bob.send(&present, "by bob", &[&bob.0.upload(b"file of bob").await]).await;
    let reaction = format!("{theirs}/reactions/%F0%9F%91%8D?client_msg_id=r");
    ann.0.request_ok("PUT", &reaction, Value::Null).await;
    let profile = json!({"display_name": "Ann", "avatar_media_id": bob.0.upload(b"private").await});
    ann.0.request_ok("PATCH", "/v1/users/me", profile).await;
    ann.0.request_ok("PUT", "/v1/blocks/eve", Value::Null).await;

    // The job stalls in the middle of the archive, at the first file.
    let files = mesh.dir().join(EU).join("services/media/m");
    let repair = obstruct(&files);
    let own = ann.start("takeout", json!({})).await;
    until_increased(&mesh, FAILURES, 1).await;
    assert_eq!(ann.get(&own).await["state"], "running");
    mesh.kill_9();
    repair();
    mesh.start();
    let [ann, bob, admin, officer] = people(&mesh);
    let takeout = ann.download(&own).await;
    assert_eq!(takeout.texts(&present), ["<script>", "👍"]);
    assert_eq!(takeout.texts(&former), ["before leaving"]);
    assert_content(&takeout).await;
    assert_eq!(ann.status("POST", "/v1/takeouts", json!({})).await, 429);
    assert_eq!(admin.status("GET", &own, Value::Null).await, 404);
    let of_ann = || json!({"user_id": "ann"});
    assert_eq!(officer.status("POST", "/v1/takeouts", of_ann()).await, 403);
    let of_bob = admin.start("takeout", json!({"user_id": "bob"})).await;
    assert_eq!(admin.download(&of_bob).await.texts(&present), ["by bob"]);
    assert_eq!(bob.status("GET", &of_bob, Value::Null).await, 404);

    // A takeout has read the messages before the erasure, and could finish after it.
    let repair = obstruct(&files);
    let late = admin.start("takeout", of_ann()).await;
    until_increased(&mesh, FAILURES, 1).await;
    markers::assert_present(&folder(&mesh, EU, &late), &["before leaving"]);
    assert!(folder(&mesh, EU, &own).exists());
    admin.start("erasure", of_ann()).await;
    repair();
    assert_eq!(admin.status("GET", &late, Value::Null).await, 404);
    assert_eq!(fetch("GET", &takeout.url, &[], b"").await.status(), 404);
    assert_eq!(admin.status("POST", "/v1/takeouts", of_ann()).await, 404);
    until_gone(&folder(&mesh, EU, &late)).await;
    until_gone(&folder(&mesh, EU, &own)).await;

    assert!(folder(&mesh, EU, &of_bob).exists());
    admin.start("erasure", json!({"conversation_id": present})).await;
    until_gone(&folder(&mesh, EU, &of_bob)).await;
    officer.until_audited("takeout.create", 3).await;
    officer.until_audited("takeout.download", 3).await;
}

async fn assert_content(takeout: &Takeout) {
    assert_eq!(takeout.files(), ["file of ann"]);
    let html = &takeout.entries["index.html"];
    assert!(html.contains("&lt;script&gt;") && html.contains("&lt;team&gt;"), "{html}");
    assert!(html.contains(r#"href="user.json""#));
    assert!(takeout.entries.values().all(|entry| !entry.contains("by bob")));
    let user: Value = serde_json::from_str(&takeout.entries["user.json"]).unwrap();
    assert_eq!(user["profile"]["display_name"], "Ann");
    assert_eq!(user["settings"]["read_receipts"], true);
    assert_eq!(user["blocks"], json!(["eve"]));
    assert_eq!(["devices", "conversations"].map(|it| user[it].as_array().unwrap().len()), [1, 2]);

    let range = fetch("GET", &takeout.url, &[("range", "bytes=0-1")], b"").await;
    assert_eq!((range.status().as_u16(), &range.body()[..]), (206, &b"PK"[..]));
    let forged = json!(format!("{}A", takeout.url.as_str().unwrap()));
    assert_eq!(fetch("GET", &forged, &[], b"").await.status(), 403);
}
