//! Tests SIGKILL during an upload and during a scan, quotas, and the sweeper. Uses an HTTP scanner.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hearth_stories::media::servers::VIRUS;
use hearth_stories::media::{announcement, filler};
use hearth_stories::mesh::Mesh;
use hearth_stories::stub::{Request, Stub};

use super::*;

const QUOTA_BYTES: usize = 8_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn uploads_and_scans_survive_sigkill_and_only_orphans_are_swept() {
    let is_up = Arc::new(AtomicBool::new(false));
    let server = Stub::http(is_up.clone(), scan).await;
    let scanner = server.url("/scan");
    let services = tempfile::NamedTempFile::new().unwrap();
    let configure = |orphan_ttl_s: u32| {
        let text = format!(
            "[media]\norphan_ttl_s = {orphan_ttl_s}\nsweep_interval_s = 1\n\
             denied_types = ['application/pdf']\nquotas = {{ demo-eu = {QUOTA_BYTES} }}\n\
             scanner = {{ kind = 'http', url = '{scanner}' }}\n"
        );
        fs::write(services.path(), text).unwrap();
    };
    configure(86_400);
    let mut mesh =
        Mesh::for_load_with("three-regions", &["--services", services.path().to_str().unwrap()]);
    let users = |mesh: &Mesh| ["ann", "bob"].map(|name| User::new(mesh, EU, "demo-eu", name));
    let [ann, _] = users(&mesh);
    let album = group(&ann, &["bob"]).await;

    let content = filler(6_000_000);
    let mut in_parts = announcement(content.len());
    in_parts["part_bytes"] = json!(1 << 20);
    let (large, upload) = ann.announce("", in_parts.clone()).await;
    assert_eq!(ann.request("POST", "/v1/media", in_parts.clone()).await.code(), "quota_exceeded");
    User::new(&mesh, EU, "demo", "ann").announce("", announcement(2 * QUOTA_BYTES)).await;
    upload_half(&upload, &content).await;
    let waiting = ann.put(b"waits for the scanner").await;
    let media = ann.request_ok("POST", &format!("/v1/media/{waiting}/complete"), Value::Null).await;
    assert_eq!((&media["state"], media.get("url")), (&json!("scanning"), None));
    assert_eq!(post(&ann, &album, &waiting).await.status, 400);

    mesh.kill_9();
    is_up.store(true, Ordering::Relaxed);
    mesh.start();
    let [ann, bob] = users(&mesh);
    resume(&ann, &large, &content).await;
    eventually("the sweeper to repeat the scan", || async {
        (ann.metadata(&waiting).await.body["state"] == "ready").then_some(())
    })
    .await;
    assert_rejected(&ann, &ann.put(VIRUS).await, "scanner").await;
    assert_rejected(&ann, &ann.put(b"%PDF-1.7 denied").await, "type_denied").await;

    send_file(&ann, &album, &waiting).await;
    let (avatar, logo) = (ann.upload(b"a face").await, ann.upload(b"a logo").await);
    ann.request_ok("PATCH", "/v1/users/me", json!({"avatar_media_id": avatar})).await;
    ann.request_ok("PATCH", &format!("/v1/groups/{album}"), json!({"avatar_media_id": logo})).await;
    until_status(&bob, &logo, 200).await;
    let orphans =
        [ann.upload(b"orphan-70c2, ready").await, ann.put(b"orphan-70c2, open").await, large];
    assert!(dir_contains(mesh.dir(), b"orphan-70c2"));

    // Shorten the grace period only now, so that none of the steps above races with the sweeper.
    mesh.kill_9();
    configure(1);
    mesh.start();
    let [ann, bob] = users(&mesh);
    for orphan in &orphans {
        until_status(&ann, orphan, 404).await;
    }
    until_erased(mesh.dir(), b"orphan-70c2").await;
    eventually("the quota to be released", || async {
        (ann.request("POST", "/v1/media", in_parts.clone()).await.status == 201).then_some(())
    })
    .await;
    bob.download(&avatar).await;
    ann.request_ok("PATCH", "/v1/users/me", json!({"avatar_media_id": ""})).await;
    until_status(&ann, &avatar, 404).await;
    bob.download(&logo).await;
    bob.download(&waiting).await;
}

/// The scanner. It responds with 503 while `is_up` is false.
async fn scan(is_up: Arc<AtomicBool>, request: Request) -> (u16, String) {
    let status = if is_up.load(Ordering::Relaxed) { 200 } else { 503 };
    (status, json!({"clean": request.body()[..] != VIRUS[..]}).to_string())
}
