//! Token renewal within a session.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hearth_client::{Client, Options};

use crate::edge::{Edge, options};

/// Builds a token that expires at `exp`. The fake edge's clock starts at the Unix epoch.
fn token(exp: u64) -> String {
    let claims = data_encoding::BASE64URL_NOPAD.encode(format!(r#"{{"exp":{exp}}}"#).as_bytes());
    format!("token.{claims}.c2ln")
}

#[tokio::test]
async fn a_newer_token_is_sent_on_the_same_session_but_an_unchanged_one_is_not() {
    let mut edge = Edge::start().await;
    edge.token = token(8);
    let calls = AtomicUsize::new(0);
    let tokens = Arc::new(move || {
        let is_cached = calls.fetch_add(1, Ordering::Relaxed) < 2;
        std::future::ready(Ok(token(if is_cached { 8 } else { 600 })))
    });
    let _client = Client::connect(Options { tokens, ..options(&[&edge]) });
    let mut conn = edge.accept().await;
    let renew = conn.recv_frame().await;
    assert!(renew["type"] == "token.renew" && renew["payload"]["token"] == token(600), "{renew}");
}
