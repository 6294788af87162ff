//! Query parameters and headers of HTTP requests. The first line of the input is a path, and the
//! remaining lines are headers.

use std::net::{IpAddr, Ipv4Addr};

use edge::fuzzing::{forwarded_for, handshake, parameters, token};
use edge::{Proxies, ProxyHeader};
use http::{HeaderName, HeaderValue, Request, Uri};
use serde::Deserialize;

use crate::ERROR_BYTES_MAX;

const SEEDS: [&str; 3] = [
    "/v1/inbox?limit=20&cursor=1.2.cnv_ceaacaacaabqaaicamcakbqhbaequcymbuha6\nauthorization: Bearer a.b.c",
    "/v1/stream\nconnection: Upgrade\nupgrade: websocket\nsec-websocket-version: 13\n\
     sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\nsec-websocket-protocol: hearth.v1, hearth.token.a.b.c",
    "/?before=9&after=%31\nx-forwarded-for: 198.51.100.1, [2001:db8::7]:443\nx-forwarded-for: 10.9.9.9",
];

/// The pagination parameters of the history and inbox routes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "only deserialized")]
struct Page {
    limit: Option<u16>,
    before: Option<u64>,
    after: Option<u64>,
    cursor: Option<String>,
}

fuzz!(SEEDS, |input| {
    let mut lines = input.split(|byte| *byte == b'\n');
    let Some(Ok(uri)) = lines.next().map(Uri::try_from) else { return };
    if let Err((_, words)) = parameters::<Page>(&uri) {
        assert!(words.len() <= ERROR_BYTES_MAX, "{words}");
    }
    let mut request = Request::new(());
    for line in lines {
        let Some(colon) = line.iter().position(|byte| *byte == b':') else { continue };
        let name = HeaderName::from_bytes(&line[..colon]);
        let value = HeaderValue::from_bytes(line[colon + 1..].trim_ascii());
        if let (Ok(name), Ok(value)) = (name, value) {
            request.headers_mut().append(name, value);
        }
    }
    assert!([101, 400, 426].contains(&handshake(&request).as_u16()));
    let headers = request.headers();
    assert!(token(headers).is_none_or(|token| !token.contains(',') || token.len() < input.len()));
    let network = "10.0.0.0/8".parse().expect("the literal is a valid network");
    let proxies = Proxies { networks: vec![network], header: ProxyHeader::ForwardedFor };
    let proxy = IpAddr::from(Ipv4Addr::new(10, 0, 0, 1));
    let client = forwarded_for(&proxies, proxy, headers);
    assert!(client.is_some() || headers.contains_key("x-forwarded-for"));
});
