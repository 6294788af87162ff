//! Produces fresh tokens for `token.renew`, so that a session can outlive its initial token.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use tokio::time::{Instant, sleep};

use crate::Tokens;
use crate::token_guard::Claims;

/// Minimum delay before the token source is polled again for a newer token.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Maximum delay between polls. An edge ends a session after a day, regardless of the token's
/// expiry.
const PAUSE_MAX: Duration = Duration::from_secs(12 * 60 * 60);

/// Returns a stream of tokens that expire later than `token`. Each is requested when half of the
/// remaining lifetime has passed. `server_time_ms` is the edge's current time, used because the
/// client's clock may be wrong.
pub(super) fn renewals(
    tokens: Arc<dyn Tokens>,
    token: &str,
    server_time_ms: u64,
) -> BoxStream<'static, String> {
    let started = Instant::now();
    let now = move || Duration::from_millis(server_time_ms) + started.elapsed();
    let next = move |(tokens, expiry): (Arc<dyn Tokens>, Option<Duration>)| async move {
        loop {
            sleep((expiry?.checked_sub(now())? / 2).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            let Ok(token) = tokens.token().await else { continue };
            let new_expiry = expiry_of(&token);
            if new_expiry > expiry {
                return Some((token, (tokens, new_expiry)));
            }
        }
    };
    stream::unfold((tokens, expiry_of(token)), next).fuse().boxed()
}

/// Returns a token's expiry as the time since the Unix epoch.
fn expiry_of(token: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(Claims::of(token).exp?).ok()
}
