//! Work that delivery defers until the shard's lock is released.

use std::sync::Arc;

use conversation::delivery::ChangePosition;
use wire::signal::SignalDelivery;
use wire::{ConversationId, Restore, TenantId, UserId, ZoneId};

use crate::client::Session;
use crate::outbox::Bound;

pub(crate) struct Effects {
    /// The capacity of each outbox.
    pub(crate) bound: Bound,
    pub(crate) backfills: Vec<Backfill>,
    /// Sessions whose user has joined or left a conversation, with the version of that change,
    /// oldest first.
    pub(crate) memberships: Vec<(Arc<Session>, Membership, ConversationId, u64)>,
    pub(crate) holes: Vec<Hole>,
    /// Sessions and the other member of one of their direct conversations.
    pub(crate) direct_peers: Vec<(Arc<Session>, UserId)>,
    /// Sessions whose user's privacy settings have changed.
    pub(crate) settings: Vec<Arc<Session>>,
    /// Sessions whose user has been erased.
    pub(crate) erased: Vec<Arc<Session>>,
    /// Signals that go only to their sender's own sessions, with the sender's tenant.
    pub(crate) own_signals: Vec<(TenantId, SignalDelivery)>,
    /// The last restore of the shard's zone, if its owner has reported it.
    pub(crate) restore: Option<(ZoneId, Restore)>,
}

/// A user's membership after a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Membership {
    Joined,
    Left,
}

/// A session was taken off the live feed of a conversation and needs the changes after `have`.
pub(crate) struct Backfill {
    pub(crate) session: Arc<Session>,
    pub(crate) conversation: ConversationId,
    pub(crate) have: ChangePosition,
    /// Whether the cause was an outbox overflow.
    pub(crate) slow: bool,
}

/// Changes after `after_ver` are missing.
#[derive(Clone, Copy)]
pub(crate) struct Hole {
    pub(crate) conversation: ConversationId,
    pub(crate) after_ver: u64,
    /// The number of the stream on which the hole was detected.
    pub(crate) stream: u64,
}

impl Effects {
    pub(crate) fn new(bound: Bound) -> Self {
        Self {
            bound,
            backfills: Vec::new(),
            memberships: Vec::new(),
            holes: Vec::new(),
            direct_peers: Vec::new(),
            settings: Vec::new(),
            erased: Vec::new(),
            own_signals: Vec::new(),
            restore: None,
        }
    }
}
