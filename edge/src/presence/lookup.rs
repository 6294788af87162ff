//! Reads that complement the hub's updates: presence for a request without a session, and current
//! privacy settings from the user streams.

use std::sync::Arc;
use std::time::Duration;

use conversation::people;
use conversation::presence::{Presence, Privacy, TenantUser};
use futures_util::future::{join, join_all};
use futures_util::stream::{self, StreamExt as _};
use tokio::sync::mpsc;
use wire::UserId;
use wire::command::{Actor, Answer, Query, Refusal};

use super::{Presences, user_key};
use crate::auth::deactivated::DeactivatedUsers;
use crate::client::Session;
use crate::outbox::encoded::Encoded;
use crate::problem::internal;

/// Maximum number of rechecks that are queued, and of those that are running. Beyond that, replies
/// use the settings from the hub.
pub(super) const RECHECKS_MAX: usize = 1_024;
/// If a watched user's home takes longer than this, the settings from the hub apply.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps users subscribed at the hub until it is dropped.
struct Subscribed<'a> {
    presences: &'a Presences,
    users: Vec<TenantUser>,
}

impl<'a> Subscribed<'a> {
    fn new(presences: &'a Presences, users: Vec<TenantUser>) -> Self {
        let now_ms = presences.now_ms();
        let mut state = presences.state.lock();
        for user in &users {
            state.watchers.begin_lookup(user, now_ms);
            state.hubs.watch(user.clone());
        }
        Self { presences, users }
    }

    /// Returns what `viewer` sees of each user, or `None` while the hub has not reported one.
    fn visible_to(&self, viewer: (&UserId, &Privacy)) -> Option<Vec<Presence>> {
        let state = self.presences.state.lock();
        self.users.iter().map(|user| state.watchers.visible_to(user, viewer)).collect()
    }
}

impl Drop for Subscribed<'_> {
    fn drop(&mut self) {
        let mut state = self.presences.state.lock();
        for user in &self.users {
            if state.watchers.end_lookup(user) {
                state.hubs.unwatch(user);
            }
        }
    }
}

impl Presences {
    /// Returns the `user.updated` events that a session's watches would have caused since a time.
    /// Waits until the hub has responded or timed out.
    pub(crate) async fn profiles_since(&self, session: &Session, since_ms: u64) -> Vec<Encoded> {
        loop {
            let answered = self.answered.notified();
            let frames = self.state.lock().watchers.profiles_since(session, since_ms);
            match frames {
                Some(frames) => return frames,
                None => answered.await,
            }
        }
    }

    /// Returns the presence of `users` as `viewer` may see it, in the same order. Cancel safe.
    ///
    /// # Errors
    /// Fails if the viewer's own stream cannot be read.
    pub(crate) async fn lookup(
        &self,
        viewer: &Actor,
        users: &[UserId],
    ) -> Result<Vec<Presence>, Refusal> {
        let keys = users.iter().map(|user| (viewer.tenant.clone(), user.clone()));
        let subscribed = Subscribed::new(self, keys.collect());
        let viewer_key = user_key(viewer);
        let refreshes: Vec<_> = subscribed.users.iter().map(|user| self.refresh(user)).collect();
        let (own, _) = join(self.read_privacy(&viewer_key), join_all(refreshes)).await;
        let own = own?;
        loop {
            let answered = self.answered.notified();
            if let Some(visible) = subscribed.visible_to((&viewer.user, &own)) {
                return Ok(visible);
            }
            answered.await;
        }
    }

    /// Returns a user's presence regardless of their privacy settings. Waits until the hub has
    /// responded or timed out.
    pub(super) async fn lookup_own(&self, user: &TenantUser) -> Presence {
        let _subscribed = Subscribed::new(self, vec![user.clone()]);
        loop {
            let answered = self.answered.notified();
            let presence = self.state.lock().watchers.presence(user);
            match presence {
                Some(presence) => return presence,
                None => answered.await,
            }
        }
    }

    /// Reads the settings of the users whose last-seen time is about to be sent to a watcher.
    pub(super) async fn run_rechecks(self: Arc<Self>, mut requested: mpsc::Receiver<TenantUser>) {
        let requested = stream::poll_fn(move |cx| requested.poll_recv(cx));
        let recheck = move |user: TenantUser| self.clone().recheck(user);
        requested.for_each_concurrent(RECHECKS_MAX, recheck).await;
    }

    async fn recheck(self: Arc<Self>, user: TenantUser) {
        self.refresh(&user).await;
        self.state.lock().watchers.on_rechecked(&user);
    }

    /// Sends the profile of each account that is deactivated or reactivated to its watchers.
    pub(super) async fn announce_deactivations(self: Arc<Self>, accounts: Arc<DeactivatedUsers>) {
        loop {
            let mut users = accounts.changes().await;
            users.retain(|user| self.state.lock().watchers.is_watched(user));
            let announce = |user: TenantUser| self.clone().announce(user);
            stream::iter(users).for_each_concurrent(RECHECKS_MAX, announce).await;
        }
    }

    async fn announce(self: Arc<Self>, user: TenantUser) {
        // The hub may not have the profile of an offline user.
        if !self.is_erased(&user) {
            self.refresh(&user).await;
            self.state.lock().watchers.resend_profile(&user);
        }
    }

    /// Replaces the settings of a watched user with those in their stream, if its home responds.
    async fn refresh(&self, user: &TenantUser) {
        if let Ok(Ok(privacy)) = tokio::time::timeout(READ_TIMEOUT, self.read_privacy(user)).await {
            self.state.lock().watchers.set_privacy(user, privacy);
        }
    }

    /// Queries on behalf of the user, because only they can read their settings.
    pub(crate) async fn read_privacy(&self, key: &TenantUser) -> Result<Privacy, Refusal> {
        let (tenant, user) = key.clone();
        let user_stream = self.world.user_stream_id(&tenant, &user).ok_or_else(internal)?;
        let actor = Actor { tenant, user: user.clone(), device: None };
        let answer = self.route.query(user_stream, Some(actor), Query::Person { user }).await?;
        let Answer::Person(person) = answer else { return Err(internal()) };
        let private = person.private.as_ref().ok_or_else(internal)?;
        Ok(people::privacy(&person.profile, private))
    }
}
