//! Tests with a real S3 server and a real clamd.

use hearth_stories::media::servers::{Server, VIRUS};
use hearth_stories::media::{announcement, fetch, filler};
use hearth_stories::mesh::{Mesh, small_world};

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: s3-clamd"]
async fn a_bucket_serves_only_scanned_files_of_its_own_zone() {
    let (Some(s3), Some(clamd)) = tokio::join!(Server::s3(&["pinned", "open"]), Server::clamd())
    else {
        return;
    };
    let services = [
        "[egress.zones]\neu = ['127.0.0.1']\nglobal = ['127.0.0.1']\n".to_owned(),
        format!(
            "[media]\nscanner = {{ kind = 'clamd', host = '127.0.0.1', port = {} }}\n",
            clamd.port
        ),
        s3.bucket_config("eu", EU, "pinned"),
        s3.bucket_config("global", EU, "open"),
        s3.bucket_config("global", US, "open").replace("127.0.0.1", "localhost"),
    ];
    let mesh = Mesh::with_services(&services.concat());
    let ann = User::new(&mesh, EU, "demo-eu", "ann");
    presigned_urls_allow_only_one_operation(&s3, &ann).await;
    a_bad_file_is_never_served(&s3, &ann).await;
    each_zone_keeps_to_its_hosts_and_buckets(&mesh, &s3, &ann).await;

    let content = filler((64 << 20) + 1);
    let (large, upload) = ann.announce("", announcement(content.len())).await;
    upload_half(&upload, &content).await;
    resume(&ann, &large, &content).await;

    drop(clamd);
    let id = ann.put(b"nobody scans this").await;
    let media = ann.request_ok("POST", &format!("/v1/media/{id}/complete"), Value::Null).await;
    assert_eq!((&media["state"], media.get("url")), (&json!("scanning"), None));
}

async fn presigned_urls_allow_only_one_operation(s3: &Server, ann: &User) {
    let id = ann.upload(&photo()).await;
    let (url, full) = (&ann.metadata(&id).await.body["url"], ann.download(&id).await);
    let text = url.as_str().unwrap();
    assert!(text.starts_with(&format!("http://127.0.0.1:{}/pinned/", s3.port)));
    assert!(full.body().starts_with(&[0xff, 0xd8]) && !contains(full.body(), EXIF_LOCATION));
    let proxied = &ann.metadata(&format!("{id}?proxy=true")).await.body["url"];
    assert!(proxied.as_str().unwrap().starts_with(&ann.edge));
    for url in [url, proxied] {
        let range = fetch("GET", url, &[("range", "bytes=2-9")], b"").await;
        assert_eq!((range.status().as_u16(), &range.body()[..]), (206, &full.body()[2..10]));
    }
    assert_eq!(fetch("PUT", url, &[], b"x").await.status(), 403);
    assert_eq!(
        fetch("GET", &json!(text.replace("/full?", "/thumbnail?")), &[], b"").await.status(),
        403
    );
    until_erased(&s3.bucket_dir("pinned"), EXIF_LOCATION).await;
}

async fn a_bad_file_is_never_served(s3: &Server, ann: &User) {
    let infected = [&filler(300_000), VIRUS].concat();
    let (id, upload) = ann.announce("?proxy=true", announcement(infected.len())).await;
    put(&upload["url"], &infected).await;
    assert!(dir_contains(&s3.bucket_dir("pinned"), VIRUS));
    assert_rejected(ann, &id, "scanner").await;
    until_erased(&s3.bucket_dir("pinned"), VIRUS).await;

    let (_, upload) = ann.announce("", announcement(5)).await;
    assert_eq!(fetch("PUT", &upload["url"], &[], b"more than five").await.status(), 403);
    assert!(!dir_contains(&s3.bucket_dir("pinned"), b"more than five"));

    // A presigned URL remains valid after the file has been checked.
    let harmless = filler(VIRUS.len());
    let (id, upload) = ann.announce("", announcement(harmless.len())).await;
    put(&upload["url"], &harmless).await;
    ann.complete(&id).await;
    put(&upload["url"], VIRUS).await;
    ann.complete(&id).await;
    assert_eq!(ann.download(&id).await.body(), &harmless);
}

async fn each_zone_keeps_to_its_hosts_and_buckets(mesh: &Mesh, s3: &Server, ann: &User) {
    let (secret, open) = (b"Kronjuwelen-im-Eimer-b61f", b"open-to-the-world-03aa");
    let id = ann.upload(secret).await;
    let open_id = User::new(mesh, EU, "demo", "ann").upload(open).await;
    let dirs = [s3.bucket_dir("pinned"), s3.bucket_dir("open"), mesh.dir().to_owned()];
    assert_eq!(dirs.each_ref().map(|dir| dir_contains(dir, secret)), [true, false, false]);
    // The replica is in the directory of the third region, which has no bucket.
    assert_eq!(dirs.each_ref().map(|dir| dir_contains(dir, open)), [false, true, true]);
    let remote = User::new(mesh, US, "demo", "ann");
    assert_eq!(remote.download(&open_id).await.body(), &open[..]);
    // The host of this region's bucket is not on the zone's egress allowlist.
    assert_eq!(
        remote.request("POST", "/v1/media", announcement(5)).await.code(),
        "residency_denied"
    );

    delete(ann, &send_file(ann, &group(ann, &[]).await, &id).await).await;
    until_erased(&dirs[0], secret).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "ci: s3-clamd"]
async fn a_damaged_object_gets_no_presigned_url_until_it_is_repaired() {
    let Some(s3) = Server::s3(&["open"]).await else { return };
    let services = s3.bucket_config("global", EU, "open");
    let mesh = Mesh::with_files(&[("--world", &small_world()), ("--services", &services)], &[]);
    let ann = User::new(&mesh, EU, "demo", "ann");
    for size in [1_000, 600_000] {
        let content = filler(size);
        let id = ann.upload(&content).await;
        let mut attempts = fs::read_dir(s3.bucket_dir("open").join("m/demo").join(&id)).unwrap();
        let path = attempts.next().unwrap().unwrap().path().join("full");
        assert!(!ann.metadata(&id).await.body["url"].as_str().unwrap().starts_with(&ann.edge));
        let mut damaged = content.to_vec();
        damaged[size - 1] ^= 1;
        // Decay does not change the version of an object.
        let modified = fs::metadata(&path).unwrap().modified().unwrap();
        fs::write(&path, damaged).unwrap();
        fs::File::open(&path).unwrap().set_modified(modified).unwrap();
        eventually("a presigned URL", || async {
            let url = ann.metadata(&id).await.body["url"].take();
            let response = fetch("GET", &url, &[], b"").await;
            assert!(response.body()[..] == content[..], "damaged bytes were served");
            (!url.as_str().unwrap().starts_with(&ann.edge)).then_some(())
        })
        .await;
    }
}
