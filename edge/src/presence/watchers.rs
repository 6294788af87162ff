//! Tracks which local sessions watch which users, and sends them the updates from the presence hub.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use conversation::consent;
use conversation::presence::{Presence, Privacy, TenantUser};
use tasks::clock::unix_ms;
use tokio::sync::mpsc;
use topology::World;
use wire::client::event::PresencePayload;
use wire::client::person::UserPayload;
use wire::command::Refusal;
use wire::limits::PRESENCE_WATCHES;
use wire::person::Profile;
use wire::{ErrorCode, UserId};

use crate::auth::deactivated::DeactivatedUsers;
use crate::client::Session;
use crate::outbox::Lane;
use crate::outbox::encoded::Encoded;
use crate::outbox::frame;
use crate::outbox::{Bound, Queued};

/// If the hub has not reported a user after this time, the user is reported as offline.
const HUB_TIMEOUT_MS: u64 = 1_000;

pub(super) struct Watchers {
    output: Output,
    users: HashMap<TenantUser, Watched>,
    sessions: HashMap<u64, Watcher>,
    /// The users requested from the hub, with the request time, oldest first.
    pending: VecDeque<(u64, TenantUser)>,
}

/// What is needed to notify a watcher.
struct Output {
    world: Arc<World>,
    deactivated: Arc<DeactivatedUsers>,
    bound: Bound,
    /// Requests a read of a user's stream, which ends with [`Watchers::on_rechecked`].
    rechecks: mpsc::Sender<TenantUser>,
}

struct Watched {
    /// `None` until the hub has responded.
    presence: Option<Presence>,
    /// Whether the user is shown as offline only because the hub has not responded.
    is_assumed: bool,
    privacy: Privacy,
    sessions: Vec<u64>,
    /// The number of requests without a session that wait for the user's presence.
    lookups: usize,
    /// When this edge subscribed to the user, in Unix milliseconds.
    since_ms: u64,
    /// The same time on the edge's monotonic clock.
    requested_ms: u64,
    /// The last `user.updated`, which may still wait in an outbox.
    profile_event: Option<Box<Encoded>>,
}

impl Watched {
    fn new(requested_ms: u64) -> Self {
        let (privacy, sessions) = (Privacy::default(), Vec::new());
        Self {
            presence: None,
            is_assumed: false,
            privacy,
            sessions,
            lookups: 0,
            since_ms: unix_ms(),
            requested_ms,
            profile_event: None,
        }
    }

    fn is_unused(&self) -> bool {
        self.sessions.is_empty() && self.lookups == 0
    }
}

struct Watcher {
    session: Arc<Session>,
    users: BTreeMap<UserId, Watch>,
}

/// One session's subscription to one user.
#[derive(Clone, Copy, Debug, Default)]
struct Watch {
    /// Whether the client requested it.
    explicit: bool,
    /// Whether the two users have a direct conversation.
    direct: bool,
    /// Whether the client is waiting for the current value.
    reply_due: bool,
    /// The last value sent. Clients assume offline until they get one.
    last_sent: Presence,
    recheck: Recheck,
}

/// No edge follows the stream of an offline user, so the hub may still list a group that they were
/// removed from. Newer settings may also have reached only a hub outside the zone, which forgets
/// them. The stream is therefore read before a reply reveals a last-seen time, and before it
/// withholds one from a fellow member, because the hub may lack the user's consent too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Recheck {
    #[default]
    NotStarted,
    Running,
    Done,
}

/// The most recently encoded frame. Most sessions see the same value, so it is reused.
type Frame = Option<(Presence, Encoded)>;

impl Watchers {
    pub(super) fn new(
        world: Arc<World>,
        deactivated: Arc<DeactivatedUsers>,
        bound: Bound,
        rechecks: mpsc::Sender<TenantUser>,
    ) -> Self {
        let (users, sessions) = (HashMap::new(), HashMap::new());
        Self {
            output: Output { world, deactivated, bound, rechecks },
            users,
            sessions,
            pending: VecDeque::new(),
        }
    }

    /// Subscribes a session to users. It gets each user's current presence, then the changes.
    /// Returns the users to subscribe to at the hub.
    pub(super) fn watch(
        &mut self,
        session: &Arc<Session>,
        users: Vec<UserId>,
        now_ms: u64,
    ) -> Result<Vec<TenantUser>, Refusal> {
        let watched = self.requested_by(session.number);
        let new: BTreeSet<_> = users.iter().filter(|user| !watched.contains(user)).collect();
        if new.len() + watched.len() > PRESENCE_WATCHES {
            let detail = format!("a session can watch at most {PRESENCE_WATCHES} users");
            return Err(Refusal::new(ErrorCode::TooLarge, detail));
        }
        session.hold_watches(new.len() + watched.len())?;
        let watch = Watch { explicit: true, reply_due: true, ..Watch::default() };
        let new_users = users.into_iter().filter_map(|user| self.add(session, user, watch, now_ms));
        Ok(new_users.collect())
    }

    /// Like [`Watchers::watch`], for the other member of a direct conversation. An initial offline
    /// status is not sent, and the watch is silently skipped at the limit.
    pub(super) fn add_direct_peer(
        &mut self,
        session: &Arc<Session>,
        user: UserId,
        now_ms: u64,
    ) -> Option<TenantUser> {
        let watches = self.sessions.get(&session.number).map(|watcher| &watcher.users);
        let direct =
            |watches: &BTreeMap<_, Watch>| watches.values().filter(|watch| watch.direct).count();
        if watches.is_some_and(|watches| {
            watches.get(&user).is_some_and(|watch| watch.direct)
                || direct(watches) >= PRESENCE_WATCHES
        }) {
            return None;
        }
        self.add(session, user, Watch { direct: true, ..Watch::default() }, now_ms)
    }

    /// Returns the users that a session watches explicitly.
    pub(super) fn requested_by(&self, session: u64) -> BTreeSet<&UserId> {
        let users = self.sessions.get(&session).into_iter().flat_map(|it| &it.users);
        users.filter(|(_, watch)| watch.explicit).map(|(user, _)| user).collect()
    }

    fn add(
        &mut self,
        session: &Arc<Session>,
        user: UserId,
        watch: Watch,
        now_ms: u64,
    ) -> Option<TenantUser> {
        let watcher = self.sessions.entry(session.number);
        let watcher =
            watcher.or_insert_with(|| Watcher { session: session.clone(), users: BTreeMap::new() });
        let is_new = !watcher.users.contains_key(&user);
        let entry = watcher.users.entry(user.clone()).or_default();
        entry.explicit |= watch.explicit;
        entry.direct |= watch.direct;
        entry.reply_due |= watch.reply_due;
        if entry.recheck == Recheck::Done {
            entry.recheck = Recheck::NotStarted;
        }
        let key = (session.actor.tenant.clone(), user);
        let is_first = !self.users.contains_key(&key);
        let watched = self.users.entry(key.clone()).or_insert_with(|| Watched::new(now_ms));
        if is_new {
            watched.sessions.push(session.number);
        }
        if watched.presence.is_none() {
            self.pending.push_back((now_ms, key.clone()));
        }
        watcher.notify(&key.1, watched, &mut None, &self.output);
        is_first.then_some(key)
    }

    /// Cancels an explicit watch. Returns the user if no local session watches them any more.
    pub(super) fn unwatch(&mut self, session: &Session, user: &UserId) -> Option<TenantUser> {
        let watcher = self.sessions.get_mut(&session.number)?;
        let watch = watcher.users.get_mut(user)?;
        (watch.explicit, watch.reply_due) = (false, false);
        if watch.direct {
            return None;
        }
        watcher.users.remove(user);
        if watcher.users.is_empty() {
            self.sessions.remove(&session.number);
        }
        self.remove_watcher(session, user.clone())
    }

    /// Removes a session. Returns the users that no local session watches any more.
    pub(super) fn end(&mut self, session: &Session) -> Vec<TenantUser> {
        let users = self.sessions.remove(&session.number).map(|watcher| watcher.users);
        let users = users.unwrap_or_default().into_keys();
        users.filter_map(|user| self.remove_watcher(session, user)).collect()
    }

    fn remove_watcher(&mut self, session: &Session, user: UserId) -> Option<TenantUser> {
        let key = (session.actor.tenant.clone(), user);
        let watched = self.users.get_mut(&key)?;
        watched.sessions.retain(|number| *number != session.number);
        let is_last = watched.is_unused();
        if is_last {
            self.users.remove(&key);
        }
        is_last.then_some(key)
    }

    /// Tracks a user for a request without a session, until [`Watchers::end_lookup`].
    pub(super) fn begin_lookup(&mut self, key: &TenantUser, now_ms: u64) {
        let watched = self.users.entry(key.clone()).or_insert_with(|| Watched::new(now_ms));
        watched.lookups += 1;
        if watched.presence.is_none() {
            self.pending.push_back((now_ms, key.clone()));
        }
    }

    /// Returns whether nothing at this edge needs the user's presence any more.
    pub(super) fn end_lookup(&mut self, key: &TenantUser) -> bool {
        let Some(watched) = self.users.get_mut(key) else { return false };
        watched.lookups -= 1;
        watched.is_unused() && self.users.remove(key).is_some()
    }

    /// Returns a user's actual presence, or `None` if the hub has not responded yet.
    pub(super) fn presence(&self, key: &TenantUser) -> Option<Presence> {
        self.users.get(key)?.presence
    }

    /// Returns what `viewer` sees of a user, or `None` if the hub has not responded yet.
    pub(super) fn visible_to(
        &self,
        key: &TenantUser,
        viewer: (&UserId, &Privacy),
    ) -> Option<Presence> {
        let Watched { presence, privacy, .. } = self.users.get(key)?;
        Some(consent::visible_presence((*presence)?, (&key.1, privacy), viewer))
    }

    /// Sends the replies that waited for a read of the user's stream.
    pub(super) fn on_rechecked(&mut self, key: &TenantUser) {
        for number in self.users.get(key).into_iter().flat_map(|watched| &watched.sessions) {
            let watcher = self.sessions.get_mut(number);
            if let Some(watch) = watcher.and_then(|watcher| watcher.users.get_mut(&key.1)) {
                watch.recheck = Recheck::Done;
            }
        }
        self.update(key, |_| {});
    }

    /// Returns the watched users in arbitrary order, with their presence and whether it is assumed.
    pub(super) fn shown(&self) -> impl Iterator<Item = (&TenantUser, Presence, bool)> {
        self.users.iter().filter_map(|(user, it)| Some((user, it.presence?, it.is_assumed)))
    }

    /// Handles a presence update from the hub.
    pub(super) fn on_changed(&mut self, key: &TenantUser, presence: Presence) {
        self.update(key, |watched| {
            (watched.presence, watched.is_assumed) = (Some(presence), false)
        });
    }

    /// Resets the matching users to the state of a user who never connected.
    pub(super) fn forget(&mut self, matches: impl Fn(&TenantUser) -> bool) {
        let keys: Vec<_> = self.users.keys().filter(|key| matches(key)).cloned().collect();
        for key in keys {
            self.replace_profile_event(&key, None);
            self.update(&key, |watched| {
                (watched.presence, watched.privacy) = (Some(Presence::UNKNOWN), Privacy::default());
            });
        }
    }

    /// Applies a user's privacy settings and profile, unless newer ones are already known.
    pub(super) fn set_privacy(&mut self, key: &TenantUser, privacy: Privacy) {
        let Some(watched) = self.users.get(key).filter(|it| it.privacy.since < privacy.since)
        else {
            return;
        };
        // The profile also arrives when the user connects or changes a setting. An event at that
        // point would reveal the activity of a hidden user.
        let changed_ms = privacy.profile.changed_ms;
        if changed_ms != watched.privacy.profile.changed_ms && changed_ms >= watched.since_ms {
            self.send_profile(key, &privacy);
        }
        self.update(key, |watched| watched.privacy = privacy);
    }

    pub(super) fn is_watched(&self, key: &TenantUser) -> bool {
        self.users.contains_key(key)
    }

    /// Sends a user's known profile to their watchers, unless there is none.
    pub(super) fn resend_profile(&mut self, key: &TenantUser) {
        let known = self.users.get(key).map(|watched| watched.privacy.clone());
        if let Some(privacy) = known.filter(|it| it.profile != Profile::default()) {
            self.send_profile(key, &privacy);
        }
    }

    fn send_profile(&mut self, key: &TenantUser, privacy: &Privacy) {
        let frame = self.profile_event(key, privacy);
        let numbers = self.users.get(key).into_iter().flat_map(|watched| &watched.sessions);
        for Watcher { session, .. } in numbers.filter_map(|number| self.sessions.get(number)) {
            if self.is_sent_profile(session, &key.1, privacy) {
                let queued = Queued { conversation: None, seq: 0, frame: frame.clone() };
                session.outbox.push_to(Lane::Receipts, queued, self.output.bound);
            }
        }
        self.replace_profile_event(key, Some(frame));
    }

    fn profile_event(&self, (tenant, user): &TenantUser, privacy: &Privacy) -> Encoded {
        let deactivated = self.output.deactivated.contains(tenant, user);
        let payload = UserPayload { deactivated, ..UserPayload::new(user, &privacy.profile) };
        frame::notice("user.updated", None, payload)
    }

    /// Returns the `user.updated` events of the watched profiles that have changed since a time, or
    /// `None` while the hub has not reported one of the users.
    pub(super) fn profiles_since(&self, session: &Session, since_ms: u64) -> Option<Vec<Encoded>> {
        let mut frames = Vec::new();
        for user in self.sessions.get(&session.number).into_iter().flat_map(|it| it.users.keys()) {
            let key = (session.actor.tenant.clone(), user.clone());
            let Watched { privacy, .. } =
                self.users.get(&key).filter(|it| it.presence.is_some())?;
            if privacy.profile.changed_ms > since_ms && self.is_sent_profile(session, user, privacy)
            {
                frames.push(self.profile_event(&key, privacy));
            }
        }
        Some(frames)
    }

    /// The user's own sessions get the event from their stream instead, with the settings.
    fn is_sent_profile(&self, session: &Session, user: &UserId, privacy: &Privacy) -> bool {
        let settings = session.privacy_settings().unwrap_or_default();
        let viewer = (&session.actor.user, &*settings.privacy);
        session.actor.user != *user
            && (self.output.world.shows_directory(&session.actor)
                || consent::sees_profile((user, privacy), viewer))
    }

    /// Withdraws the event with a user's former profile from the sessions that have not sent it.
    fn replace_profile_event(&mut self, key: &TenantUser, event: Option<Encoded>) {
        let Some(watched) = self.users.get_mut(key) else { return };
        let former = std::mem::replace(&mut watched.profile_event, event.map(Box::new));
        let Some(former) = former else { return };
        for watcher in watched.sessions.iter().filter_map(|number| self.sessions.get(number)) {
            watcher.session.outbox.discard(Lane::Receipts, &former);
        }
    }

    fn update(&mut self, key: &TenantUser, change: impl FnOnce(&mut Watched)) {
        let Self { users, sessions, output, .. } = self;
        let Some(watched) = users.get_mut(key) else { return };
        change(watched);
        let mut frame = None;
        for number in &watched.sessions {
            if let Some(watcher) = sessions.get_mut(number) {
                watcher.notify(&key.1, watched, &mut frame, output);
            }
        }
    }

    /// Re-evaluates a session's watches after its user's privacy settings have changed.
    pub(super) fn refresh(&mut self, session: &Session) {
        self.refresh_all(session, |_| {});
    }

    /// Reports users as offline if the hub has not responded in time.
    pub(super) fn tick(&mut self, now_ms: u64) {
        while self.pending.front().is_some_and(|(since, _)| since + HUB_TIMEOUT_MS <= now_ms) {
            let Some((_, key)) = self.pending.pop_front() else { break };
            // The entry may belong to an earlier subscription to the same user.
            let is_overdue = |watched: &Watched| {
                watched.presence.is_none() && watched.requested_ms + HUB_TIMEOUT_MS <= now_ms
            };
            if self.users.get(&key).is_some_and(is_overdue) {
                self.update(&key, |watched| {
                    (watched.presence, watched.is_assumed) = (Some(Presence::UNKNOWN), true);
                });
            }
        }
    }

    /// Resends all watched users to a session that has dropped updates.
    pub(super) fn resend(&mut self, session: &Session) {
        self.refresh_all(session, |watch| watch.reply_due = true);
    }

    fn refresh_all(&mut self, session: &Session, change: impl Fn(&mut Watch)) {
        let Some(watcher) = self.sessions.get_mut(&session.number) else { return };
        watcher.users.values_mut().for_each(change);
        let users: Vec<UserId> = watcher.users.keys().cloned().collect();
        for user in users {
            let key = (session.actor.tenant.clone(), user);
            if let Some(watched) = self.users.get(&key) {
                watcher.notify(&key.1, watched, &mut None, &self.output);
            }
        }
    }
}

impl Watcher {
    /// Sends a user's visible presence if it has changed or a reply is due.
    fn notify(&mut self, user: &UserId, watched: &Watched, frame: &mut Frame, output: &Output) {
        let Watched { presence: Some(presence), privacy, .. } = watched else { return };
        let Some(watch) = self.users.get_mut(user) else { return };
        let privacy_settings = self.session.privacy_settings().unwrap_or_default();
        let viewer = (&self.session.actor.user, &*privacy_settings.privacy);
        let visible = consent::visible_presence(*presence, (user, privacy), viewer);
        let may_have_consented =
            || watch.direct || consent::have_common_conversation(privacy, viewer.1);
        if watch.reply_due
            && visible.is_offline()
            && (visible.last_seen_ms().is_some() || may_have_consented())
        {
            let key = (self.session.actor.tenant.clone(), user.clone());
            if watch.recheck == Recheck::NotStarted {
                match output.rechecks.try_send(key) {
                    Ok(()) => watch.recheck = Recheck::Running,
                    Err(_) => telemetry::queue::dropped("edge_presence_rechecks"),
                }
            }
            if watch.recheck == Recheck::Running {
                return;
            }
        }
        let before = std::mem::replace(&mut watch.last_sent, visible);
        let is_reply_due = std::mem::take(&mut watch.reply_due);
        if !is_reply_due && (before == visible || before.is_offline() && visible.is_offline()) {
            return;
        }
        let encoded = match frame {
            Some((presence, encoded)) if *presence == visible => encoded.clone(),
            _ => frame.insert((visible, encode(user, visible))).1.clone(),
        };
        // Replies must not be dropped: the client gets one for each user that it requested.
        if is_reply_due {
            self.session.outbox.respond(encoded);
        } else {
            let queued = Queued { conversation: None, seq: 0, frame: encoded };
            self.session.outbox.push_to(Lane::Presence, queued, output.bound);
        }
    }
}

fn encode(user: &UserId, presence: Presence) -> Encoded {
    frame::notice("presence", None, PresencePayload::new(user, presence))
}
