//! Tests of who can obtain a token or a role: identity providers and the development login.

use hearth_stories::http;
use hearth_stories::mesh::{Mesh, load_world};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Requests a development token with these header lines, and returns the status.
async fn dev_login(edge: &str, headers: &str) -> u16 {
    let address = edge.trim_start_matches("http://").parse().unwrap();
    let mut stream = net::Net::connect(&net::OsNet, address).await.unwrap();
    let body = r#"{"user":"root","roles":["tenant_admin"]}"#;
    let request = format!(
        "POST /v1/dev/token HTTP/1.1\r\n{headers}\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.unwrap();
    std::str::from_utf8(&start[9..]).unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_development_login_refuses_proxied_requests_and_unknown_roles() {
    let mut mesh = Mesh::up_with(&["--world", "one-region"]);
    let edge = mesh.edge(&mesh.regions()[0]);
    for host in ["localhost", "LOCALHOST:80", "127.0.0.1:1", "[::1]:1"] {
        assert_eq!(dev_login(&edge, &format!("host: {host}")).await, 200, "{host}");
    }
    for host in ["chat.example", "localhost.evil.example", "127.0.0.1.nip.io", "10.0.0.1", ""] {
        assert_eq!(dev_login(&edge, &format!("host: {host}")).await, 403, "{host}");
    }
    for header in [
        "Forwarded: for=192.0.2.1",
        "X-Forwarded-For: 127.0.0.1",
        "X-Forwarded-Host: chat.example",
        "X-Forwarded-Proto: https",
        "X-Real-IP: 192.0.2.1",
        "CF-Connecting-IP: 192.0.2.1",
        "True-Client-IP: 192.0.2.1",
        "Via: 1.1 proxy",
        "Origin: https://evil.example",
        "Origin: null",
    ] {
        assert_eq!(
            dev_login(&edge, &format!("host: localhost\r\n{header}")).await,
            403,
            "{header}"
        );
    }
    let typo = json!({"user": "ann", "roles": ["admin"]});
    assert_eq!(http::post(&edge, "/v1/dev/token", "", typo).await.code(), "bad_request");
    assert_eq!(mesh.run(&["token", "--user", "ann", "--role", "admin"]).status.code(), Some(2));

    mesh.kill_9();
    mesh.start_adding(&["--no-dev-login"]);
    assert_eq!(dev_login(&mesh.edge(&mesh.regions()[0]), "host: localhost").await, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_configured_issuer_grants_roles_and_it_disables_the_development_login() {
    let seed = [7; 32];
    let key = ring::signature::Ed25519KeyPair::from_seed_unchecked(&seed).unwrap();
    let encode = |bytes: &[u8]| data_encoding::BASE64URL_NOPAD.encode(bytes);
    let x = encode(ring::signature::KeyPair::public_key(&key).as_ref());
    let jwks = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x}]});
    let issuer = |name: &str, more: &str| {
        format!(
            "\n[[issuer]]\nurl = 'https://{name}.example'\ntenant = 'demo'\njwks = '{jwks}'\n\
             user_prefix = '{name}:'\n{more}\n"
        )
    };
    let staff = "roles_claim = '/realm/roles'\nroles = ['moderator']\nclient_id = 'web'\n\
                 signup_url = 'https://staff.example/join'";
    let text = [load_world("one-region"), issuer("guest", ""), issuer("staff", staff)].concat();
    let mut mesh = Mesh::with_files(&[("--world", &text)], &[]);
    let edge = mesh.edge(&mesh.regions()[0]);

    let token = |name: &str| {
        let (now_s, roles) = (tasks::clock::unix_ms() / 1_000, ["tenant_admin", "moderator"]);
        let claims = json!({
            "iss": format!("https://{name}.example"), "aud": "hearth", "sub": "ann", "iat": now_s,
            "exp": now_s + 600, "roles": roles, "realm": {"roles": roles},
        });
        let part = |value: &Value| encode(value.to_string().as_bytes());
        let signed = format!("{}.{}", part(&json!({"alg": "EdDSA", "kid": "k"})), part(&claims));
        format!("{signed}.{}", encode(key.sign(signed.as_bytes()).as_ref()))
    };
    let root = mesh.token_with_roles("demo", "root", &["tenant_admin"]);
    for (token, expected) in
        [(token("guest"), [403, 403]), (token("staff"), [200, 403]), (root, [200, 200])]
    {
        let as_moderator = http::get(&edge, "/v1/moderation/reports", &token).await;
        let as_admin = http::get(&edge, "/v1/bots", &token).await;
        assert_eq!([as_moderator.status, as_admin.status], expected, "{}", as_admin.body);
    }

    let config = http::get(&edge, "/v1/config", "").await.body;
    assert_eq!(config["issuers"][0]["signup_url"], "https://staff.example/join");
    assert_eq!(config["dev_login"], false);
    assert!(config.get("dev_tenants").is_none());
    assert_eq!(dev_login(&edge, "host: localhost").await, 404);

    mesh.kill_9();
    mesh.start_adding(&["--dev-login"]);
    assert_eq!(dev_login(&mesh.edge(&mesh.regions()[0]), "host: localhost").await, 200);
}
