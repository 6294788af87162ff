//! Finds and creates groups by their [external id](conversation::external_ids).
//!
//! A creation has two commits. The first reserves a conversation ID, and the second creates that
//! group. Each takes effect once, and a later request completes a creation that was interrupted.
//! A reservation is never replaced, because its group may be stranded in a lost region.

use std::time::Duration;

use axum::Json as JsonResponse;
use conversation::external_ids;
use conversation::rights;
use conversation::sequencer::{Conversation, check_external_id};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::change::{JoinPolicy, Setting};
use wire::client::event::GroupPayload;
use wire::client::http::CreateGroup;
use wire::client::mls::Encryption;
use wire::command::{Actor, Answer, Refusal, UserCommand, View};
use wire::{ConversationId, Durability, ErrorCode};

use super::conversations::{VIEW, check_encryption, group_payload, new_group};
use super::group_ids::NewGroup;
use super::reservations::OnceEntry;
use crate::extract::{User, user_ids};
use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// For this long after a reservation, a request for a different group waits for the reserved one.
const CREATION_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Reservation {
    id: ConversationId,
    ts_ms: u64,
}

/// The table entry of one external id.
pub(super) struct IndexEntry<'a> {
    shared: &'a Shared,
    app: &'a Actor,
    entry: OnceEntry,
}

/// Handles a `POST /v1/groups` that has an external id.
pub(super) async fn create(
    shared: &Shared,
    user: &User,
    external_id: &str,
    request: &CreateGroup,
) -> Result<(StatusCode, JsonResponse<GroupPayload>), Refused> {
    rights::check_app(&user.actor)?;
    let entry = IndexEntry::new(shared, &user.actor, external_id)?;
    let own = Setting::ExternalId { text: external_id.into(), nonce: rand::random() };
    let view = match entry.find().await? {
        Some(view) => view,
        None => Box::pin(entry.create(user, request, own.clone())).await?,
    };
    // The owner's response cannot decide this, because a command is resent after a takeover.
    let status = if view.settings.contains(&own) { StatusCode::CREATED } else { StatusCode::OK };
    let (group, _) = group_payload(shared, user, Ok(Answer::View { view, created: false }))?;
    Ok((status, JsonResponse(group)))
}

impl<'a> IndexEntry<'a> {
    pub(super) fn new(
        shared: &'a Shared,
        app: &'a Actor,
        external_id: &str,
    ) -> Result<Self, Refusal> {
        check_external_id(external_id)?;
        let key = external_ids::key(&app.tenant, external_id);
        Ok(Self { shared, app, entry: OnceEntry::of_app(shared, app.clone(), key)? })
    }

    /// Returns the group, unless it is erased or has not been created.
    pub(super) async fn find(&self) -> Result<Option<Box<View>>, Refusal> {
        let Some(Reservation { id, .. }) = self.entry.get(self.shared).await? else {
            return Ok(None);
        };
        self.view(id).await
    }

    /// Returns the group that this request or a concurrent one has created.
    async fn create(
        &self,
        user: &User,
        request: &CreateGroup,
        external_id: Setting,
    ) -> Result<Box<View>, Refused> {
        let Self { shared, app, .. } = *self;
        let (group, home) = new_group(shared, user, request)?;
        let group = NewGroup { key: None, ..group };
        let wanted = group.id_in(&shared.env.world, home).ok_or_else(|| group.not_offered())?;
        let wanted = wanted.with_external_marker(true);
        let members = user_ids(&request.members)?;
        let mut settings = request.settings();
        settings.push(external_id);

        // A reservation is permanent, so an invalid request or a lost home must fail before it.
        Conversation::empty(wanted).check_group(app, &request.name, &members, &settings)?;
        super::naming::check_members(shared, app, &members).await?;
        if wanted.shard.durability == Durability::Region {
            self.view(wanted).await?;
        }
        user.reauthenticate(shared).await?;

        let own = Reservation { id: wanted, ts_ms: unix_ms() };
        let reservation =
            self.entry.get_or_insert(shared, own, None).await?.ok_or_else(internal)?;
        let id = reservation.id;
        let is_same_kind = id.kind == wanted.kind && id.is_encrypted() == wanted.is_encrypted();
        let is_as_requested = is_same_kind
            && (request.home_region.is_none() || id.shard.home == home)
            && (request.durability.is_none() || id.shard.durability == wanted.shard.durability);
        if !is_as_requested && let Some(view) = self.wait_for(reservation).await? {
            return Ok(view);
        }
        if !is_same_kind {
            check_encryption(shared, app, id.kind, id.is_encrypted().then_some(Encryption::Mls))?;
            adapt_settings(&mut settings, id);
        }
        let (name, follows_members) = (request.name.as_str().into(), request.home_region.is_none());
        let command = UserCommand::CreateGroup { name, members, settings, follows_members };
        let answer = shared.route.command(id, app.clone(), command).await;
        found(answer)?.ok_or_else(|| {
            Refused::new(ErrorCode::Conflict, "the group with this external_id was erased")
        })
    }

    /// Waits for the request that made a reservation to create its group.
    async fn wait_for(&self, reservation: Reservation) -> Result<Option<Box<View>>, Refusal> {
        let age = Duration::from_millis(unix_ms().abs_diff(reservation.ts_ms));
        let deadline = Instant::now() + CREATION_WAIT.saturating_sub(age);
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        loop {
            let view = self.view(reservation.id).await?;
            if view.is_some() || Instant::now() >= deadline {
                return Ok(view);
            }
            backoff.pause().await;
        }
    }

    async fn view(&self, id: ConversationId) -> Result<Option<Box<View>>, Refusal> {
        found(self.shared.route.query(id, Some(self.app.clone()), VIEW).await)
    }
}

fn found(answer: Result<Answer, Refusal>) -> Result<Option<Box<View>>, Refusal> {
    if answer.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::NotFound) {
        return Ok(None);
    }
    let Answer::View { view, .. } = answer? else { return Err(internal()) };
    Ok(Some(view))
}

/// Prepares to complete another request's creation, which has fixed the kind and the encryption.
fn adapt_settings(settings: &mut Vec<Setting>, id: ConversationId) {
    if id.is_encrypted() {
        settings.retain(|it| {
            !matches!(it, Setting::JoinPolicy(JoinPolicy::Open) | Setting::AutoJoin(_))
        });
    }
    for setting in settings {
        // The response must be 200, because 201 promises the requested kind and encryption.
        if let Setting::ExternalId { nonce, .. } = setting {
            *nonce = !*nonce;
        }
    }
}
