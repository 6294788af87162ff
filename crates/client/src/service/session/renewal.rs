//! Fresh tokens for `token.renew`, so that a session outlives the token that it began with.

use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::Tokens;

/// A program that has no later token is asked again after so long at least.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// An edge ends a session after a day, whatever its token says.
const PAUSE_MAX: Duration = Duration::from_secs(12 * 60 * 60);

/// Tokens that last longer than `token`, each asked for when half of the remaining time is over.
/// `server_time_ms`: the edge's clock now; the client's own may be wrong.
pub(super) fn renewals(
    tokens: Arc<dyn Tokens>,
    token: &str,
    server_time_ms: u64,
) -> BoxStream<'static, String> {
    let begun = Instant::now();
    let now = move || Duration::from_millis(server_time_ms) + begun.elapsed();
    let next = move |(tokens, end): (Arc<dyn Tokens>, Option<Duration>)| async move {
        loop {
            sleep((end?.checked_sub(now())? / 2).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            let Ok(token) = tokens.token().await else { continue };
            let later = end_of(&token);
            if later > end {
                return Some((token, (tokens, later)));
            }
        }
    };
    stream::unfold((tokens, end_of(token)), next).fuse().boxed()
}

/// The `exp` of a JWT, since 1970. Only the edge verifies it.
fn end_of(token: &str) -> Option<Duration> {
    #[derive(Deserialize)]
    struct Claims {
        exp: f64,
    }
    let claims = BASE64URL_NOPAD.decode(token.split('.').nth(1)?.as_bytes()).ok()?;
    Duration::try_from_secs_f64(serde_json::from_slice::<Claims>(&claims).ok()?.exp).ok()
}
