//! Rejects deleted bots. A bot token is valid for years, so the edge checks with the `hooks`
//! service that the bot still exists and is not paused.
//!
//! Unlike the suspension check, this check fails closed: an outage must not revive a leaked token.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use mesh::Mesh;
use parking_lot::Mutex;
use shard_client::calls;
use tokio::time::{Instant, sleep, timeout};
use topology::World;
use wire::client::close;
use wire::command::{Actor, Refusal};
use wire::service::CallHead;
use wire::{ErrorCode, Subject};

use crate::client::Session;
use crate::outbox::Close;

/// The cache lifetime of a check's result.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a confirmed bot is admitted while the service is unavailable. This covers a failover.
const GRACE: Duration = Duration::from_secs(300);
const REVOKED: Close =
    Close { code: close::TOKEN_EXPIRED, reason: "the bot's token is no longer valid" };

/// The lock allows one concurrent check per bot.
type Entry = Arc<tokio::sync::Mutex<BotStatus>>;

pub(crate) struct Bots {
    world: Arc<World>,
    mesh: Mesh,
    /// Only a signed token adds an entry, so the number of bots bounds the map.
    statuses: Mutex<HashMap<Subject, Entry>>,
}

#[derive(Default)]
struct BotStatus {
    checked_at: Option<Instant>,
    confirmed_at: Option<Instant>,
    is_deleted: bool,
}

impl Bots {
    pub(crate) fn new(world: Arc<World>, mesh: Mesh) -> Self {
        Self { world, mesh, statuses: Mutex::default() }
    }

    /// # Errors
    /// `unauthenticated` if the bot was deleted, or `home_unavailable` if its status is unknown.
    pub(super) async fn check(&self, bot: &Actor) -> Result<(), Refusal> {
        let key = Subject::of(&bot.tenant, &bot.user);
        let entry = self.statuses.lock().entry(key).or_default().clone();
        let mut status = entry.lock().await;
        if status.checked_at.is_none_or(|checked_at| checked_at.elapsed() >= CHECK_INTERVAL) {
            let exists = self.exists(bot).await;
            status.record(exists, Instant::now());
        }
        status.verdict(Instant::now())
    }

    /// Returns whether the bot exists, using the cached status only if the service does not respond.
    ///
    /// # Errors
    /// `home_unavailable` if the bot's status is unknown.
    pub(super) async fn exists_now(&self, bot: &Actor) -> Result<bool, Refusal> {
        if let Some(exists) = self.exists(bot).await {
            return Ok(exists);
        }
        match self.check(bot).await {
            Err(refusal) if refusal.code == ErrorCode::Unauthenticated => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Closes a bot's session once its token would be rejected. Returns when the session ends.
    pub(super) async fn watch(self: Arc<Self>, session: Weak<Session>) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(session) = session.upgrade() else { return };
            if self.check(&session.actor).await.is_err() {
                return session.outbox.close(REVOKED);
            }
        }
    }

    /// Returns `None` if the service does not respond.
    async fn exists(&self, bot: &Actor) -> Option<bool> {
        // Do not call as the bot: it could exhaust its own concurrency limit at the service and
        // survive on the grace period.
        let path = vec![bot.user.to_string()];
        let head = CallHead { path, ..CallHead::new("hooks", "check_bot", bot.tenant.clone()) };
        let call = Box::pin(calls::call(&self.world, &self.mesh, head, calls::body(Bytes::new())));
        match timeout(CHECK_TIMEOUT, call).await.ok()? {
            Ok(_) => Some(true),
            Err(refusal) => (refusal.code == ErrorCode::Unauthenticated).then_some(false),
        }
    }
}

impl BotStatus {
    fn record(&mut self, exists: Option<bool>, now: Instant) {
        self.checked_at = Some(now);
        if let Some(exists) = exists {
            (self.confirmed_at, self.is_deleted) = (exists.then_some(now), !exists);
        }
    }

    fn verdict(&self, now: Instant) -> Result<(), Refusal> {
        if self.is_deleted {
            Err(Refusal::new(
                ErrorCode::Unauthenticated,
                "this bot was deleted, or is paused because of its creator",
            ))
        } else if self.confirmed_at.is_some_and(|confirmed_at| now < confirmed_at + GRACE) {
            Ok(())
        } else {
            Err(Refusal::new(
                ErrorCode::HomeUnavailable,
                "bot verification is temporarily unavailable; retry later",
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_admits_only_recently_confirmed_bots() {
        let (mut status, mut now) = (BotStatus::default(), Instant::now());
        for (exists, refusal) in [
            (None, Some(ErrorCode::HomeUnavailable)),
            (Some(true), None),
            (None, None),
            (None, Some(ErrorCode::HomeUnavailable)),
            (Some(false), Some(ErrorCode::Unauthenticated)),
            (None, Some(ErrorCode::Unauthenticated)),
        ] {
            now += GRACE / 2;
            status.record(exists, now);
            assert_eq!(status.verdict(now).err().map(|it| it.code), refusal);
        }
    }
}
