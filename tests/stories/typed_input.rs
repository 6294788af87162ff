//! Tests of files and request bodies as editors on other systems save them.

use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use auth::AppKey;
use hearth_stories::http;
use hearth_stories::mesh::{Mesh, load_world, with_encryption};

/// Writes a private file with a byte order mark, and with a space and a CR after each line.
fn save(path: &Path, text: &str) {
    let mut options = std::fs::OpenOptions::new();
    options.create(true).write(true).mode(0o600).open(path).unwrap();
    std::fs::write(path, format!("\u{feff}{}", text.replace('\n', " \r"))).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_byte_order_mark_and_other_line_ends_change_nothing() {
    let (dir, key) = (tempfile::tempdir().unwrap(), AppKey::from_seed([7; 32]));
    let [world, jwks] = ["world.toml", "app.jwks"].map(|name| dir.path().join(name));
    let issuer = format!("url = 'https://a.example'\ntenant = 'demo'\njwks_file = {jwks:?}");
    let encrypted = with_encryption(&load_world("one-region"));
    save(&world, &format!("{encrypted}\n[[issuer]]\n{issuer}\n"));
    save(&jwks, &key.jwks());
    let mut mesh = Mesh::up_with(&["--world", world.to_str().unwrap()]);

    // The zone's data stays readable with the same key.
    mesh.stop();
    let keys = hearth_stories::files::list(mesh.dir());
    let zone_key = keys.iter().find(|it| it.ends_with("zone-eu.key")).unwrap();
    save(zone_key, &std::fs::read_to_string(zone_key).unwrap());
    mesh.start();

    let ann = "ann".parse().unwrap();
    let token = key.issue("https://a.example", &ann, 3_600, tasks::clock::unix_ms());
    let edge = mesh.edge(&mesh.regions()[0]);
    // The edge parses the first body, and a service the second.
    for (path, body) in [
        ("/v1/groups", r#"{"name": "tea", "members": []}"#),
        ("/v1/media", r#"{"name": "a.txt", "content_type": "text/plain", "bytes": 1}"#),
    ] {
        let body = format!("\u{feff}{body}\r\n");
        let response = http::request("POST", &edge, path, Some(&token), body).await.unwrap();
        assert_eq!(response.status, 201, "{response:?}");
    }
}
