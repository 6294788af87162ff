//! HTTP behavior that browsers and proxies depend on.

use serde_json::json;

use crate::harness::Harness;
use crate::socket::{Client, HttpResponse, http, raw};

const ALLOWED_ORIGIN: &str = "https://chat.example.org";

fn header<'a>(response: &'a HttpResponse, name: &str) -> Option<&'a str> {
    let mut lines = response.head.lines().filter_map(|line| line.split_once(": "));
    lines.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

async fn request(harness: &Harness, method: &str, path: &str, headers: &str) -> HttpResponse {
    let head = format!("{method} {path} HTTP/1.1\r\n{headers}connection: close\r\n\r\n");
    raw(harness.edge.local_addr(), head.as_bytes()).await
}

#[tokio::test]
async fn preflights_are_answered_on_every_path_without_a_token() {
    let harness = Harness::start().await;
    let preflight = "host: x\r\naccess-control-request-method: PATCH\r\n\
                access-control-request-headers: authorization,content-type\r\n";
    for path in ["/v1/inbox", "/v1/groups/any", "/v1/stream", "/v1/later"] {
        let headers = format!("{preflight}origin: {ALLOWED_ORIGIN}\r\n");
        let response = request(&harness, "OPTIONS", path, &headers).await;
        assert_eq!(response.status, 200, "{path}");
        assert_eq!(header(&response, "access-control-allow-origin"), Some(ALLOWED_ORIGIN));
        assert!(header(&response, "access-control-allow-methods").unwrap().contains("PATCH"));
        let allowed = header(&response, "access-control-allow-headers").unwrap();
        assert_eq!(allowed, "authorization,content-type");
        let headers = format!("{preflight}origin: https://evil.example\r\n");
        let response = request(&harness, "OPTIONS", path, &headers).await;
        assert_eq!(header(&response, "access-control-allow-origin"), None, "{path}");
    }
}

#[tokio::test]
async fn every_status_has_cors_headers_for_allowed_origins_only() {
    let harness = Harness::start().await;
    let token = harness.token("ann");
    for (path, authorization, status) in [
        ("/v1/inbox", format!("authorization: Bearer {token}\r\n"), 200),
        ("/v1/inbox?limit=0", format!("authorization: Bearer {token}\r\n"), 400),
        ("/v1/inbox", String::new(), 401),
        ("/v1/nowhere", String::new(), 404),
        ("/v1/messages", String::new(), 405),
    ] {
        let allowed = format!("host: x\r\norigin: {ALLOWED_ORIGIN}\r\n{authorization}");
        let response = request(&harness, "GET", path, &allowed).await;
        assert_eq!(
            (response.status, header(&response, "access-control-allow-origin")),
            (status, Some(ALLOWED_ORIGIN))
        );
        assert!(
            header(&response, "access-control-expose-headers").unwrap().contains("retry-after")
        );
        assert_eq!(header(&response, "cache-control"), Some("no-store"), "{path}");
        let other = format!("host: x\r\norigin: https://evil.example\r\n{authorization}");
        let response = request(&harness, "GET", path, &other).await;
        assert_eq!(
            (response.status, header(&response, "access-control-allow-origin")),
            (status, None)
        );
    }
    let response =
        request(&harness, "GET", "/v1/inbox", &format!("origin: {ALLOWED_ORIGIN}\r\n")).await;
    assert_eq!(
        (response.status, header(&response, "access-control-allow-origin")),
        (400, Some(ALLOWED_ORIGIN))
    );
}

#[tokio::test]
async fn only_allowed_origins_can_open_a_stream() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let offer = format!("hearth.v1, hearth.token.{}", harness.token("ann"));
    let offer = ("sec-websocket-protocol", offer.as_str());
    Client::open_with(edge, &[offer, ("origin", ALLOWED_ORIGIN)]).await.unwrap();
    let evil = [offer, ("origin", "https://evil.example")];
    let refused = Client::open_with(edge, &evil).await.err().expect("a refusal");
    assert_eq!((refused.status, &refused.body["code"]), (403, &json!("forbidden")));
}

#[tokio::test]
async fn only_allowed_origins_can_frame_the_page_and_only_at_its_embed_path() {
    let harness = Harness::start().await;
    for (path, status, ancestors) in [
        (format!("/embed?origin={ALLOWED_ORIGIN}"), 200, Some(ALLOWED_ORIGIN)),
        (format!("/?origin={ALLOWED_ORIGIN}"), 200, Some("'none'")),
        (format!("/index.html?origin={ALLOWED_ORIGIN}"), 200, Some("'none'")),
        (format!("/embed?origin=https://evil.example&origin={ALLOWED_ORIGIN}"), 403, None),
        (format!("/embed?origin={ALLOWED_ORIGIN}+https://evil.example"), 403, None),
        ("/embed?origin=*".to_owned(), 403, None),
        ("/embed?origin=null".to_owned(), 403, None),
        ("/embed".to_owned(), 400, None),
    ] {
        let response = request(&harness, "GET", &path, "host: x\r\n").await;
        let policy = header(&response, "content-security-policy").unwrap_or_default();
        let found = policy.split("; ").find_map(|it| it.strip_prefix("frame-ancestors "));
        assert_eq!((response.status, found), (status, ancestors), "{path}");
    }
}

#[tokio::test]
async fn a_request_needs_exactly_one_host_header() {
    let harness = Harness::start().await;
    for (headers, status) in [
        ("host: x\r\n", 404),
        ("host:\r\n", 404),
        ("", 400),
        ("host: x\r\nhost: x\r\n", 400),
        ("host: a b\r\n", 400),
    ] {
        let response = request(&harness, "GET", "/nowhere", headers).await;
        assert_eq!(response.status, status, "{headers:?}");
    }
    let old = raw(harness.edge.local_addr(), b"GET /nowhere HTTP/1.0\r\n\r\n").await;
    assert_eq!(old.status, 404, "HTTP/1.0 does not require a host header");
}

#[tokio::test]
async fn head_omits_the_body_and_a_wrong_method_lists_the_allowed_ones() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let token = harness.token("ann");
    let get = http(edge, "GET", "/v1/inbox", Some(&token), "").await;
    let head = http(edge, "HEAD", "/v1/inbox", Some(&token), "").await;
    assert_eq!((head.status, head.text.as_str()), (200, ""));
    assert_eq!(header(&head, "content-length"), header(&get, "content-length"));
    let wrong = http(edge, "DELETE", "/v1/inbox", Some(&token), "").await;
    assert_eq!((wrong.status, header(&wrong, "allow")), (405, Some("GET,HEAD")));
    let wrong = http(edge, "GET", "/v1/messages", Some(&token), "").await;
    assert_eq!((wrong.status, header(&wrong, "allow")), (405, Some("POST")));
}

#[tokio::test]
async fn unknown_query_parameters_are_rejected() {
    let harness = Harness::start().await;
    let edge = harness.edge.local_addr();
    let token = harness.token("ann");
    let group = harness.group("ann", &[]);
    for (method, path) in [
        ("GET", "/v1/inbox?limt=5".to_owned()),
        ("GET", "/v1/inbox?limit=5&limit=5".to_owned()),
        ("GET", "/v1/inbox?limit=".to_owned()),
        ("GET", format!("/v1/groups/{group}?after=ann")),
        ("GET", format!("/v1/conversations/{group}/messages?befor=1")),
        ("GET", "/v1/limits?x".to_owned()),
        ("GET", "/v1/stream?x=1".to_owned()),
        ("POST", "/v1/groups?name=tea".to_owned()),
        ("POST", "/v1/messages?x=1".to_owned()),
        ("POST", "/v1/ws/token?device_id=x".to_owned()),
    ] {
        let response = http(edge, method, &path, Some(&token), "").await;
        assert_eq!(
            (response.status, &response.body["code"]),
            (400, &json!("bad_request")),
            "{path}"
        );
    }
    let queries = harness.owner.homes().queries.len();
    assert_eq!(queries, 0, "no request reached an owner");
}

#[tokio::test]
async fn a_websocket_handshake_needs_the_right_version_and_a_valid_key() {
    let harness = Harness::start().await;
    let token = harness.token("ann");
    let handshake_headers = |version: &str, key: &str| {
        format!(
            "host: x\r\nauthorization: Bearer {token}\r\nupgrade: websocket\r\n\
             connection: upgrade, close\r\nsec-websocket-version: {version}\r\nsec-websocket-key: {key}\r\n"
        )
    };
    let edge = harness.edge.local_addr();
    let send = |headers: String| async move {
        raw(edge, format!("GET /v1/stream HTTP/1.1\r\n{headers}\r\n").as_bytes()).await
    };
    let old = send(handshake_headers("8", "dGhlIHNhbXBsZSBub25jZQ==")).await;
    assert_eq!((old.status, header(&old, "sec-websocket-version")), (426, Some("13")));
    assert_eq!(header(&old, "upgrade"), Some("websocket"));
    let short = send(handshake_headers("13", "c2hvcnQ=")).await;
    assert_eq!((short.status, &short.body["code"]), (400, &json!("bad_request")));
}
