//! Connects the per-shard [`Interest`] to the route below and to the sessions above.

use std::sync::{Arc, OnceLock, Weak};

use conversation::delivery::StartAt;
use shard_client::OwnerView;
use telemetry::trace::{Kind, Span};
use tokio::sync::watch;
use wire::command::{Answer, Delivery, Query, Refusal};
use wire::signal::SignalDelivery;
use wire::{ConversationId, UserId};

use super::Interest;
use super::effects::{Backfill, Effects, Hole, Membership};
use super::encoder::EventEncoder;
use super::own_writes::OwnWrites;
use super::recipient::AttachGuard;
use crate::admission::shedding::Shedding;
use crate::auth::erased::ErasedUsers;
use crate::client::Session;
use crate::env::Env;
use crate::outbox::Bound;
use crate::outbox::memory::Memory;
use crate::route::feed::{Feed, Watches as _};
use crate::route::{OwnerRequest, Route};

/// Maximum number of changes per query for a hole.
const HOLE_CHANGES: u16 = 200;

/// Receives the results of delivery that concern higher layers. It is called without any lock held.
pub(crate) trait Observer: Send + Sync {
    /// A session was taken off the live feed of a conversation and must be caught up from history.
    fn backfill_needed(&self, backfill: Backfill);

    /// A session has a direct conversation with `user`.
    fn on_direct_peer(&self, session: &Arc<Session>, user: UserId);

    /// The privacy settings of a session's user were loaded or have changed.
    fn on_settings_loaded(&self, session: &Session);

    /// The stream of a session's user was closed, because the user is erased.
    fn on_erased(&self, session: &Session);

    /// The era of a zone has become known or has risen.
    fn on_era(&self);
}

/// The handle of the delivery layer.
pub(crate) struct Dispatcher {
    pub(crate) route: Arc<Route<Self>>,
    pub(crate) encoder: EventEncoder,
    /// The memory budget of all outboxes.
    pub(crate) outboxes: Arc<Memory>,
    pub(crate) own_writes: OwnWrites,
    bound: Bound,
    observer: OnceLock<Weak<dyn Observer>>,
}

impl Dispatcher {
    pub(crate) fn new(
        env: &Arc<Env>,
        owners: watch::Receiver<Arc<OwnerView>>,
        shedding: &Arc<Shedding>,
        erased: Arc<ErasedUsers>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|feed| {
            let route = Route::new(env.clone(), owners, shedding.clone(), feed.clone());
            let outboxes = Memory::new(env.limits.outbox_memory_bytes, shedding.clone());
            let encoder =
                EventEncoder::new(env.world.clone(), route.homes.clone(), outboxes.clone(), erased);
            Self {
                route,
                encoder,
                outboxes,
                own_writes: OwnWrites::default(),
                bound: Bound::new(&env.limits),
                observer: OnceLock::new(),
            }
        })
    }

    /// Sets the observer. Later calls have no effect.
    pub(crate) fn set_observer(&self, observer: Weak<dyn Observer>) {
        _ = self.observer.set(observer);
    }

    pub(super) fn notify(&self, notify: impl FnOnce(&dyn Observer)) {
        if let Some(observer) = self.observer.get().and_then(Weak::upgrade) {
            notify(&*observer);
        }
    }

    /// Subscribes a session to a conversation. `guard` is dropped once the subscription is
    /// established or rejected.
    pub(crate) fn attach(
        self: &Arc<Self>,
        session: &Arc<Session>,
        conversation: ConversationId,
        from: StartAt,
        guard: Option<AttachGuard>,
    ) {
        let mut effects = self.effects();
        self.route.interest(&conversation, |interest| {
            interest.attach(session, conversation, from, guard, &mut effects);
        });
        self.apply(effects);
    }

    /// Queries the changes that the feed has skipped.
    fn fill_hole(self: &Arc<Self>, hole: Hole) {
        let query = Query::Changes { after_ver: hole.after_ver, limit: HOLE_CHANGES };
        // The route stores pending callbacks, so a strong reference would form a cycle.
        let dispatcher = Arc::downgrade(self);
        let reply = Box::new(move |result| {
            if let Some(dispatcher) = dispatcher.upgrade() {
                dispatcher.on_hole_response(hole, result);
            }
        });
        self.route.submit(hole.conversation, OwnerRequest::Query(None, query), reply);
    }

    fn on_hole_response(self: &Arc<Self>, hole: Hole, result: Result<Answer, Refusal>) {
        let (changes, head_ver) = match result {
            Ok(Answer::Changes { changes, head_ver }) => (changes, head_ver),
            Ok(_) | Err(_) => (Vec::new(), 0),
        };
        let mut effects = self.effects();
        self.route.interest(&hole.conversation, |interest| {
            interest.on_hole_response(hole, changes, head_ver, &self.encoder, &mut effects);
        });
        self.apply(effects);
    }
}

impl Feed for Dispatcher {
    type Watches = Interest;
    type Effects = Effects;

    fn effects(&self) -> Effects {
        Effects::new(self.bound)
    }

    fn on_watch_response(
        interest: &mut Interest,
        rid: u64,
        result: Result<Answer, Refusal>,
        effects: &mut Effects,
    ) {
        interest.on_watch_response(rid, result, effects);
    }

    fn deliver(&self, interest: &mut Interest, delivery: Delivery, effects: &mut Effects) {
        let node = &self.route.env.node;
        let _span = Span::child_of(delivery.trace, "message.deliver", Kind::Consumer, node);
        interest.deliver(delivery, &self.encoder, effects);
    }

    fn signal(interest: &mut Interest, delivery: SignalDelivery, effects: &mut Effects) {
        interest.signal(delivery, effects);
    }

    fn apply(self: &Arc<Self>, effects: Effects) {
        let Effects {
            backfills,
            memberships,
            holes,
            direct_peers,
            settings,
            erased,
            own_signals,
            bound,
            restore,
        } = effects;
        if restore.is_some_and(|(zone, restore)| self.route.env.record_restore(zone, restore)) {
            self.notify(|observer| observer.on_era());
        }
        for (tenant, delivery) in own_signals {
            if let Some(user_stream) = self.route.env.world.user_stream_id(&tenant, &delivery.user)
            {
                self.route.interest(&user_stream, |interest| {
                    interest.signal_to(&user_stream, &delivery, bound)
                });
            }
        }
        for session in erased {
            self.notify(|observer| observer.on_erased(&session));
        }
        for session in settings {
            self.read_settings(&session, None);
        }
        for (session, user) in direct_peers {
            self.notify(|observer| observer.on_direct_peer(&session, user));
        }
        for (session, membership, conversation, at_ver) in memberships {
            if membership == Membership::Left {
                let mut effects = self.effects();
                self.route.interest(&conversation, |interest| {
                    interest.record_leave(&session, (conversation, at_ver), &mut effects);
                });
                self.apply(effects);
                continue;
            }
            let from = StartAt::After(at_ver.saturating_sub(1));
            self.attach(&session, conversation, from, None);
            // The user has already seen the join in their own stream.
            self.route
                .interest(&conversation, |interest| interest.note_shown(&conversation, at_ver));
        }
        for backfill in backfills {
            self.notify(|observer| observer.backfill_needed(backfill));
        }
        for hole in holes {
            self.fill_hole(hole);
        }
    }
}
