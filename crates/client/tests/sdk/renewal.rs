//! A session outlives its token.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hearth_client::{Client, Options};

use crate::edge::{Edge, options};

/// The clock of this edge stands at the start of 1970.
fn token(exp: u64) -> String {
    let claims = data_encoding::BASE64URL_NOPAD.encode(format!(r#"{{"exp":{exp}}}"#).as_bytes());
    format!("token.{claims}.c2ln")
}

#[tokio::test]
async fn a_later_token_is_shown_on_the_same_session_and_the_same_token_is_not() {
    let mut edge = Edge::start().await;
    edge.token = token(8);
    let asked = AtomicUsize::new(0);
    let tokens = Arc::new(move || {
        let is_cached = asked.fetch_add(1, Ordering::Relaxed) < 2;
        std::future::ready(Ok(token(if is_cached { 8 } else { 600 })))
    });
    let _client = Client::connect(Options { tokens, ..options(&[&edge]) });
    let mut conn = edge.admit().await;
    let renew = conn.hear().await;
    assert!(renew["type"] == "token.renew" && renew["payload"]["token"] == token(600), "{renew}");
}
