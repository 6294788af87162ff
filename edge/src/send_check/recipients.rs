//! Rejects a direct message to a user who is deactivated or awaits their erasure. The home knows of
//! neither state, and rejects it once the erasure has removed the user.

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;
use wire::command::{Actor, Answer, Query, Refusal, UserCommand};
use wire::{ConversationId, ConversationKind, ErrorCode, Subject, TenantId};

use crate::auth::Auth;
use crate::delivery::dispatcher::Dispatcher;
use crate::problem::internal;
use crate::route::Route;

/// An evicted conversation that no session watches costs another read.
const KNOWN_MAX: NonZeroUsize = NonZeroUsize::new(65_536).expect("the value is non-zero");

pub(super) struct Recipients {
    auth: Arc<Auth>,
    route: Arc<Route<Dispatcher>>,
    hasher: RandomState,
    /// The recipient by a hash of the sender and the conversation.
    known: Mutex<LruCache<u64, Subject>>,
}

impl Recipients {
    pub(super) fn new(auth: &Arc<Auth>, route: &Arc<Route<Dispatcher>>) -> Self {
        let known = Mutex::new(LruCache::sparse(KNOWN_MAX));
        Self { auth: auth.clone(), route: route.clone(), hasher: RandomState::new(), known }
    }

    /// Returns whether a command needs [`Self::check`].
    pub(super) fn applies(&self, actor: &Actor, id: ConversationId, command: &UserCommand) -> bool {
        let tenant = &actor.tenant;
        id.kind == ConversationKind::Direct
            && matches!(command, UserCommand::Send(_))
            && !actor.is_app()
            && (self.auth.deactivated.has_any(tenant) || self.auth.erased.has_pending(tenant))
            && self.find(actor, id).is_none_or(|it| self.check_subject(tenant, &it).is_err())
    }

    pub(super) async fn check(&self, actor: &Actor, id: ConversationId) -> Result<(), Refusal> {
        if let Some(recipient) = self.find(actor, id) {
            return self.check_subject(&actor.tenant, &recipient);
        }
        let query = Query::View { members_after: None };
        let Answer::View { view, .. } = self.route.query(id, Some(actor.clone()), query).await?
        else {
            return Err(internal());
        };
        let Some(other) = view.members.iter().find(|it| it.user_id != actor.user) else {
            return Ok(());
        };
        let recipient = Subject::of(&actor.tenant, &other.user_id);
        self.known.lock().put(self.key(actor, id), recipient.clone());
        self.check_subject(&actor.tenant, &recipient)
    }

    fn find(&self, actor: &Actor, id: ConversationId) -> Option<Subject> {
        let key = self.key(actor, id);
        if let Some(recipient) = self.known.lock().get(&key) {
            return Some(recipient.clone());
        }
        let other = self.route.interest(&id, |it| it.counterpart(&id, &actor.user))?;
        let recipient = Subject::of(&actor.tenant, &other);
        self.known.lock().put(key, recipient.clone());
        Some(recipient)
    }

    fn key(&self, actor: &Actor, id: ConversationId) -> u64 {
        self.hasher.hash_one((&actor.tenant, &actor.user, id))
    }

    fn check_subject(&self, tenant: &TenantId, recipient: &Subject) -> Result<(), Refusal> {
        let message = if self.auth.erased.rejects_subject(tenant, recipient) {
            "the recipient has been erased"
        } else if self.auth.deactivated.contains_subject(tenant, recipient) {
            "the recipient's account is deactivated"
        } else {
            return Ok(());
        };
        Err(Refusal::new(ErrorCode::Forbidden, message))
    }
}
