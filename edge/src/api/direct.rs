//! Opens direct conversations (decision 0061).
//!
//! An opening has two commits, unless the pair record is already in the wanted shard. The first
//! places the conversation, and the second creates it. Each takes effect once, and a later request
//! completes an opening that was interrupted.

use std::pin::pin;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use conversation::rights::users_may;
use futures_util::future::{join, maybe_done, try_join};
use http::StatusCode;
use wire::change::StreamPosition;
use wire::client::event::GroupPayload;
use wire::client::http::OpenConversation;
use wire::command::{Actor, Answer, NamedUser, Refusal, UserCommand};
use wire::users_may::Ability;
use wire::{ConversationId, ConversationKind, ErrorCode, ShardId, UserId};

use super::conversations::{VIEW, check_conversation_quota, check_encryption, group_payload};
use super::naming;
use crate::admission::rates::RequestKind;
use crate::extract::{Json, User, user_id};
use crate::mutants;
use crate::own_membership::{self, Membership};
use crate::problem::Refused;
use crate::route::OwnerRequest;
use crate::shared::Shared;

/// The two users of a direct conversation.
struct Pair<'a> {
    shared: &'a Shared,
    actor: &'a Actor,
    peer: Actor,
    record: ConversationId,
}

/// What the pair record has reported. See [`Answer::Direct`].
struct Place {
    id: ConversationId,
    is_new: bool,
    blocks: Vec<(UserId, bool, StreamPosition)>,
}

/// `POST /v1/conversations`
pub(crate) async fn open(
    State(shared): State<Arc<Shared>>,
    user: User,
    Json(request): Json<OpenConversation>,
) -> Result<(StatusCode, JsonResponse<GroupPayload>), Refused> {
    if request.kind != ConversationKind::Direct {
        return Err(Refused::bad_request(
            "kind must be direct; create groups with POST /v1/groups",
        ));
    }
    let (actor, peer) = (&user.actor, user_id(&request.user_id)?);
    if actor.is_app() || peer.has_app_prefix() {
        return Err(Refused::bad_request("app: cannot be in a direct conversation"));
    }
    let record = shared.env.world.direct_id(&actor.tenant, &actor.user, &peer);
    let record =
        record.ok_or_else(|| Refused::new(ErrorCode::Forbidden, "tenant not served here"))?;
    let record = if request.encryption.is_some() { record.encrypted() } else { record };
    let may_create = users_may::check(shared.env.world.users_may(actor), Ability::CreateDirect)
        .map_err(Refused::from)
        .and_then(|()| check_encryption(&shared, actor, record.kind, request.encryption));
    let peer = Actor { tenant: actor.tenant.clone(), user: peer, device: None };
    let pair = Pair { shared: &shared, actor, peer, record };
    let answer = Box::pin(pair.find_or_create(may_create)).await?;
    own_membership::wait_for_inbox(&shared.route, actor, &answer, Membership::Joined).await;
    let (group, created) = group_payload(&shared, &user, Ok(answer))?;
    if record.is_encrypted() {
        Box::pin(pair.copy_blocks_from_streams(group.conversation_id)).await?;
    }
    Ok((if created { StatusCode::CREATED } else { StatusCode::OK }, JsonResponse(group)))
}

impl Pair<'_> {
    /// Returns the view of the conversation. An existing one is subject to no check or limit.
    async fn find_or_create(&self, may_create: Result<(), Refused>) -> Result<Answer, Refused> {
        let shard = self.wanted_shard().filter(|_| may_create.is_ok());
        let rates = &self.shared.admission.rates;
        let early_shard = shard.filter(|_| rates.acquire_placement(self.actor));
        if let Some(shard) = early_shard {
            // This makes the owner load the conversation while the record is being written.
            let (id, load) =
                (ConversationId { shard, ..self.record }, OwnerRequest::Query(None, VIEW));
            self.shared.route.submit(id, load, Box::new(drop));
        }
        let mut checks = pin!(maybe_done(self.check_new()));
        let mut found = pin!(self.find(early_shard));
        let (place, existing) = tokio::select! {
            biased;
            found = &mut found => found?,
            () = checks.as_mut() => found.await?,
        };
        if let Some(view) = existing {
            return Ok(view);
        }
        // This comes first, because the other checks would reveal whether the user exists.
        may_create?;
        rates.acquire(self.actor, RequestKind::Conversation)?;
        checks.as_mut().await;
        checks.take_output().expect("the checks have finished")?;
        let place = if early_shard == shard { place } else { Box::pin(self.find(shard)).await?.0 };
        match self.create(place).await? {
            // Another request has placed the conversation since this one found nothing.
            Answer::Direct { conversation: id, is_new, blocks } => {
                Ok(self.create(Place { id, is_new, blocks }).await?)
            }
            view => Ok(view),
        }
    }

    /// Returns `None` if a new conversation must be created in the record's own shard.
    fn wanted_shard(&self) -> Option<ShardId> {
        let env = &self.shared.env;
        let tenant = &self.actor.tenant;
        let origin = self.shared.route.origin(tenant, env.world.tenancy(tenant)?.durability);
        let shard = env.world.new_direct_shard(tenant, origin, self.record)?;
        (shard != self.record.shard).then_some(shard)
    }

    /// Places the conversation in `shard` unless it has a place. Also returns its view if it exists.
    async fn find(&self, shard: Option<ShardId>) -> Result<(Place, Option<Answer>), Refusal> {
        if let Some(shard) = shard.filter(|_| mutants::is_active("pair-record-skipped")) {
            let id = ConversationId { shard, ..self.record };
            return Ok((Place { id, is_new: true, blocks: Vec::new() }, None));
        }
        let route = &self.shared.route;
        let command = UserCommand::PlaceDirect { with: self.peer.user.clone(), shard };
        let place = match route.command(self.record, self.actor.clone(), command).await {
            Ok(Answer::Direct { conversation: id, is_new, blocks }) => Place { id, is_new, blocks },
            Err(refusal) if refusal.code.is_retryable() => return Err(refusal),
            // The owner accepts no commands for this conversation. If the request itself is
            // invalid, the creation fails in the same way.
            Ok(_) | Err(_) => Place { id: self.record, is_new: false, blocks: Vec::new() },
        };
        if place.is_new {
            return Ok((place, None));
        }
        match route.query(place.id, Some(self.actor.clone()), VIEW).await {
            Err(refusal) if refusal.code == ErrorCode::NotFound => Ok((place, None)),
            view => Ok((place, Some(view?))),
        }
    }

    /// Runs the checks of a new conversation that need the users' streams. An unencrypted
    /// conversation checks blocks itself.
    async fn check_new(&self) -> Result<(), Refused> {
        let Self { shared, actor, peer, record } = self;
        let (quota, verdict) = join(
            check_conversation_quota(shared, actor),
            naming::verdict(shared, actor, &peer.user, record.is_encrypted()),
        )
        .await;
        quota?;
        Ok(verdict?.check_reachable(&peer.user)?)
    }

    async fn create(&self, Place { id, blocks, .. }: Place) -> Result<Answer, Refusal> {
        let route = &self.shared.route;
        for (user, active, since) in blocks {
            let blocker = if user == self.actor.user { &self.peer } else { self.actor };
            let block = UserCommand::Block { user, active, since: Some(since) };
            route.command(id, blocker.clone(), block).await?;
        }
        let open = UserCommand::OpenDirect { with: self.peer.user.clone() };
        route.command(id, self.actor.clone(), open).await
    }

    /// Applies the users' earlier blocks to their encrypted conversation, which ignores blocks until
    /// it exists. They get the lowest position, so that any later change overrides them.
    async fn copy_blocks_from_streams(&self, id: ConversationId) -> Result<(), Refused> {
        let (actor, peer) = (self.actor, &self.peer);
        try_join(self.copy_block(id, actor, peer), self.copy_block(id, peer, actor)).await.map(drop)
    }

    async fn copy_block(&self, id: ConversationId, by: &Actor, of: &Actor) -> Result<(), Refused> {
        if naming::ask(self.shared, of, &by.user).await? == NamedUser::Blocking {
            let (user, since) = (of.user.clone(), Some(StreamPosition::default()));
            let block = UserCommand::Block { user, active: true, since };
            self.shared.route.command(id, by.clone(), block).await?;
        }
        Ok(())
    }
}
