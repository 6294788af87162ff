//! Runs a tenant's send check before a message or an edit is sent to its home.
//!
//! 1. The sender must be a member, so that outsiders cannot reach the application.
//! 2. The nearest core or worker of the zone calls the application. An edge has neither the secret
//!    nor the egress rules.
//! 3. Before a refusal is reported, the home decides the command without committing it. An earlier
//!    acknowledgement, or an error of the home, takes precedence. That also holds for a send to a
//!    [recipient](recipients) who is out of reach, which is refused in every tenant.

mod recipients;
mod turns;

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use limits::ExpiringMap;
use lru::LruCache;
use parking_lot::Mutex;
use shard_client::calls;
use tokio::time::{Instant, timeout};
use wire::client::check::CheckPayload;
use wire::command::{Actor, Amendment, Answer, Draft, Query, Refusal, UserCommand};
use wire::service::{CHECKS, CallHead, Caller};
use wire::{ConversationId, ErrorCode};

use crate::admission::Admission;
use crate::admission::pacing::Paced;
use crate::auth::Auth;
use crate::client::Session;
use crate::delivery::dispatcher::Dispatcher;
use crate::env::Env;
use crate::route::{OwnerRequest, unavailable};
use crate::send_metrics::SendAttempt;
use recipients::Recipients;
use turns::{Channels, Turns};

/// The time allowed for the service call, in addition to the tenant's timeout.
const CALL_MARGIN: Duration = Duration::from_secs(5);
/// The time for which a committed message counts as proof of its sender's membership.
const RECENT_FOR: Duration = Duration::from_secs(2);
const RECENT_MAX: NonZeroUsize = NonZeroUsize::new(16_384).expect("the value is non-zero");

pub(crate) struct SendChecks {
    env: Arc<Env>,
    auth: Arc<Auth>,
    admission: Arc<Admission>,
    dispatcher: Arc<Dispatcher>,
    recipients: Recipients,
    /// The keys below are hashes, so that an edge outside the zone retains no user IDs.
    hasher: RandomState,
    turns: ExpiringMap<u64, Arc<Turns>>,
    channels: Channels,
    /// The last commit of each sender without a session, by conversation.
    recent: Mutex<LruCache<u64, Instant>>,
}

/// A command on its way to the home.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) actor: &'a Actor,
    pub(crate) conversation: ConversationId,
    pub(crate) command: &'a UserCommand,
    pub(crate) session: Option<&'a Session>,
    pub(crate) attempt: Option<&'a SendAttempt>,
}

impl SendChecks {
    pub(crate) fn new(
        env: &Arc<Env>,
        auth: &Arc<Auth>,
        admission: &Arc<Admission>,
        dispatcher: &Arc<Dispatcher>,
    ) -> Self {
        Self {
            env: env.clone(),
            auth: auth.clone(),
            admission: admission.clone(),
            dispatcher: dispatcher.clone(),
            recipients: Recipients::new(auth, &dispatcher.route),
            hasher: RandomState::new(),
            turns: ExpiringMap::new(usize::MAX),
            channels: Channels::new(),
            recent: Mutex::new(LruCache::sparse(RECENT_MAX)),
        }
    }

    /// Returns whether a command needs [`Self::check`].
    pub(crate) fn applies(
        &self,
        actor: &Actor,
        conversation: &ConversationId,
        command: &UserCommand,
    ) -> bool {
        self.is_for_app(actor, *conversation, command)
            || self.recipients.applies(actor, *conversation, command)
    }

    fn is_for_app(
        &self,
        actor: &Actor,
        conversation: ConversationId,
        command: &UserCommand,
    ) -> bool {
        plaintext(command).is_some()
            && !conversation.is_encrypted()
            && !actor.is_app()
            && self.env.world.send_check(&actor.tenant).is_some()
    }

    /// Checks the command of an HTTP request if necessary, and sends it to the home.
    pub(crate) async fn submit(
        &self,
        actor: &Actor,
        conversation: ConversationId,
        mut command: UserCommand,
        attempt: Option<&SendAttempt>,
    ) -> Result<Answer, Refusal> {
        let is_checked = self.applies(actor, &conversation, &command);
        if is_checked {
            let candidate =
                Candidate { actor, conversation, command: &command, session: None, attempt };
            if let Some(ack) = Box::pin(self.check(candidate)).await? {
                return Ok(ack);
            }
            self.auth.erased.anonymize(&actor.tenant, &mut command);
        }
        let answer = self.dispatcher.route.command(conversation, actor.clone(), command).await?;
        if is_checked && matches!(&answer, Answer::Ack(ack) if !ack.duplicate) {
            self.recent.lock().put(self.member_key(actor, conversation), Instant::now());
        }
        Ok(answer)
    }

    /// Returns `None` if the command may be submitted, or the acknowledgement of an earlier attempt.
    ///
    /// # Errors
    /// The client's error. This attempt has not been submitted.
    pub(crate) async fn check(&self, candidate: Candidate<'_>) -> Result<Option<Answer>, Refusal> {
        let Candidate { actor, conversation, command, .. } = candidate;
        if self.recipients.applies(actor, conversation, command)
            && let Err(refusal) = self.recipients.check(actor, conversation).await
        {
            return self.dry_run(candidate, true).await?.ok_or(refusal).map(Some);
        }
        if !self.is_for_app(actor, conversation, command) {
            return Ok(None);
        }
        let started = Instant::now();
        let is_permitted = self.env.check_users_may(candidate.actor, candidate.command).is_ok();
        if !(is_permitted && self.is_known_member(candidate).await)
            && let Some(ack) = self.dry_run(candidate, false).await?
        {
            return Ok(Some(ack));
        }
        let own_time = started.elapsed();
        if let Some(attempt) = candidate.attempt {
            attempt.stop_clock();
        }
        let verdict = self.call(candidate).await;
        if let Some(attempt) = candidate.attempt {
            attempt.restart_clock(own_time);
        }
        match verdict {
            // The sender may have been suspended or erased during the wait.
            Ok(()) => self.auth.check_account(candidate.actor).await.map(|()| None),
            Err(refusal) => self.dry_run(candidate, true).await?.ok_or(refusal).map(Some),
        }
    }

    /// Returns whether the sender is known to be a member, which saves a round trip to the home.
    async fn is_known_member(&self, candidate: Candidate<'_>) -> bool {
        let Candidate { actor, conversation: id, session, .. } = candidate;
        let route = &self.dispatcher.route;

        if let Some(session) = session {
            return route.interest(&id, |it| it.head_for(session, &id)).is_some();
        }
        let last_commit = self.recent.lock().peek(&self.member_key(actor, id)).copied();
        if last_commit.is_some_and(|at| at.elapsed() < RECENT_FOR) {
            return true;
        }
        // A dry run in this region is exact, and cheaper than a read of the replica.
        !route.is_served_in(&id, self.env.node.region)
            && self.dispatcher.read_latest(id, actor, &Query::membership_check(), 0).await.is_some()
    }

    fn member_key(&self, actor: &Actor, conversation: ConversationId) -> u64 {
        self.hasher.hash_one((&actor.tenant, &actor.user, conversation))
    }

    /// Returns the acknowledgement of an earlier attempt, or `None` if the command is new and valid.
    async fn dry_run(
        &self,
        candidate: Candidate<'_>,
        is_confirmed: bool,
    ) -> Result<Option<Answer>, Refusal> {
        let (actor, command) = (candidate.actor.clone(), candidate.command.clone());
        let request = OwnerRequest::DryRun { actor, command, is_confirmed };
        let answer = self.dispatcher.route.call(candidate.conversation, request).await?;
        Ok(matches!(answer, Answer::Ack(_)).then_some(answer))
    }

    /// Calls the application through the service. Only the service applies `check_failure`, so a
    /// limit or a fault on the way never lets a message pass.
    async fn call(&self, candidate: Candidate<'_>) -> Result<(), Refusal> {
        let Candidate { actor, conversation, command, .. } = candidate;
        let Env { world, mesh, .. } = &*self.env;
        let Some((check, (draft, seq))) = world.send_check(&actor.tenant).zip(plaintext(command))
        else {
            return Ok(());
        };
        conversation::sequencer::check_draft(draft)?;
        let turns = self.turns_of(actor).ok_or_else(too_many_checks)?;
        let _turn = turns.take().await.ok_or_else(too_many_checks)?;
        self.admission.pace(actor, Paced::Checks, 1).await;
        let _channel = self.channels.take(&actor.tenant).ok_or_else(too_many_checks)?;
        // Without the device, an acting user is charged to their own share instead of that of `app:`.
        let holder = Actor { device: None, ..actor.clone() };
        let head = CallHead {
            caller: Some(Caller { actor: holder, roles: Vec::new() }),
            path: vec![conversation.to_string()],
            ..CallHead::new(CHECKS, "check", actor.tenant.clone())
        };
        let body = serde_json::to_vec(&CheckPayload::new(actor, draft, seq))
            .expect("plain data in memory always serializes");
        let call = calls::call(world, mesh, head, calls::body(body));
        let started = Instant::now();
        let result = timeout(check.timeout + CALL_MARGIN, call).await;
        let has_verdict =
            matches!(result, Ok(Ok(_) | Err(Refusal { code: ErrorCode::MessageRefused, .. })));
        if has_verdict {
            turns.record_verdict();
        }
        // Only the duration reveals a timeout that has failed open.
        let is_late = started.elapsed() >= check.timeout;
        if is_late || has_verdict {
            self.channels.set_hanging(&actor.tenant, is_late);
        }
        match result {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(Refusal { code: ErrorCode::RateLimited | ErrorCode::Overloaded, .. })) => {
                Err(too_many_checks())
            }
            // This edge has no link to a node of the zone yet.
            Ok(Err(Refusal { code: ErrorCode::NotFound, .. })) | Err(_) => Err(unavailable()),
            Ok(Err(refusal)) => Err(refusal),
        }
    }

    fn turns_of(&self, actor: &Actor) -> Option<Arc<Turns>> {
        let key = self.hasher.hash_one((&actor.tenant, &actor.user));
        self.turns.update(key, || Arc::new(Turns::new()), |turns| turns.clone())
    }

    /// Forgets the users who have no check in progress.
    pub(crate) fn evict_idle(&self) {
        self.turns.evict(|turns| Arc::strong_count(turns) == 1);
    }
}

/// Returns the content of a send or an edit, and the message that is edited.
pub(crate) fn content(command: &UserCommand) -> Option<(&Draft, Option<u64>)> {
    if let UserCommand::Amend { seq, amendment: Amendment::Edit(edit), .. } = command {
        return Some((&edit.draft, Some(*seq)));
    }
    let UserCommand::Send(draft) = command else { return None };
    Some((draft, None))
}

/// The home rejects any other body in a conversation that is not encrypted.
fn plaintext(command: &UserCommand) -> Option<(&Draft, Option<u64>)> {
    content(command).filter(|(draft, _)| draft.body.ciphertext().is_none())
}

pub(crate) fn too_many_checks() -> Refusal {
    let message = "too many messages are waiting for the application's check";
    Refusal { retry_after_ms: Some(1_000), ..Refusal::new(ErrorCode::CheckUnavailable, message) }
}
