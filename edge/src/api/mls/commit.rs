//! `POST /v1/conversations/{id}/mls`: verifies a commit and submits it to the shard owner.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::{Request, State};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use tasks::clock::unix_ms;
use wire::change::{Handshake, MlsDevice};
use wire::client::event::AckPayload;
use wire::client::mls::{CommitAck, PostCommit};
use wire::command::{Answer, MlsCommand, UserCommand, VerifiedCommit};
use wire::limits::{MLS_BODY_BYTES, MLS_BUNDLE_BYTES};
use wire::{ErrorCode, UserId, codec};

use super::{Reader, Snapshot, request_id};
use crate::admission::rates::RequestKind;
use crate::api::key_packages::{CONCURRENT_REQUESTS, device_keys};
use crate::extract::{DeviceParam, Json, PathParam, UserQuery};
use crate::mls::{Bundle, CommitHeader, Effect, Identity};
use crate::problem::{Refused, internal};
use crate::shared::Shared;

pub(crate) async fn commit(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, device): UserQuery<DeviceParam>,
    path: PathParam,
    request: Request,
) -> Result<(StatusCode, JsonResponse<CommitAck>), Refused> {
    let PostCommit { client_msg_id, commit, welcome, group_info } =
        Json::up_to(MLS_BODY_BYTES, request, &shared).await?;
    let user = user.with_device(device)?;
    let (id, client_msg_id) = (path.conversation(&shared, &user)?, request_id(client_msg_id)?);
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let bundle =
        Bundle { commit: commit.0, welcome: welcome.map(|it| it.0), group_info: group_info.0 };
    let header = bundle.header()?;
    let reader = Reader { shared: &shared, actor: &user.actor, id };

    // A commit that fails here is submitted anyway, because it may be a retry of an accepted one.
    let (verified, failure) = match Box::pin(verify(&reader, &bundle, &header)).await {
        Ok(verified) => (verified.map(Box::new), None),
        Err(refused) if refused.code.is_retryable() => return Err(refused),
        Err(refused) => (None, Some(refused)),
    };
    let command = MlsCommand::Commit { client_msg_id, commit: bundle.commit, verified };
    if codec::size(&command) > MLS_BUNDLE_BYTES {
        let detail = format!("the commit and the ratchet tree exceed {MLS_BUNDLE_BYTES} bytes");
        return Err(Refused::new(ErrorCode::TooLarge, detail));
    }
    let ack = match shared.route.command(id, user.actor.clone(), UserCommand::Mls(command)).await {
        Ok(Answer::Ack(ack)) => ack,
        Ok(_) => return Err(internal().into()),
        Err(refusal) if refusal.code == ErrorCode::MlsStaleEpoch => {
            return Err(match failure {
                Some(failure) => failure,
                None => Refused::from(refusal).mls_epoch(reader.snapshot().await?.group.epoch),
            });
        }
        Err(refusal) => return Err(refusal.into()),
    };
    let status = if ack.duplicate { StatusCode::OK } else { StatusCode::CREATED };
    let ack = AckPayload::new(&ack, None, shared.env.world.durability_of(&id.shard));
    Ok((status, JsonResponse(CommitAck { ack, mls_epoch: header.epoch.saturating_add(1) })))
}

/// Returns `None` if the commit is not for the current epoch.
async fn verify(
    reader: &Reader<'_>,
    bundle: &Bundle,
    header: &CommitHeader,
) -> Result<Option<VerifiedCommit>, Refused> {
    let Snapshot { group, devices, .. } = reader.snapshot().await?;
    if header.epoch != group.epoch || (group.epoch > 0 && header.group_id != group.id) {
        return Ok(None);
    }
    let previous = reader.group_info(&group).await?;
    let bytes = bundle.commit.len() + bundle.group_info.len() + codec::size(&previous);
    let (input, actor) = (bundle.clone(), reader.actor);
    let verify = move || input.verify(previous.as_ref(), unix_ms());
    let Effect { committer, is_external, added, removed, tree } =
        reader.shared.mls.run(actor, bytes, verify).await?;
    if committer.user != actor.user
        || actor.device.as_ref().is_some_and(|it| *it != committer.device)
    {
        return Err(Refused::new(ErrorCode::Forbidden, "the commit was made by another device"));
    }
    let users: BTreeSet<&UserId> = added.iter().map(|it| &it.user).collect();
    let checks: Vec<_> =
        users.into_iter().map(|it| check_keys(reader, it, &added, &devices)).collect();
    stream::iter(checks).buffer_unordered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
    let ids = |list: Vec<Identity>| list.into_iter().map(|it| (it.user, it.device)).collect();
    Ok(Some(VerifiedCommit {
        base: group,
        group_id: header.group_id.clone(),
        device: committer.device,
        is_external,
        added: ids(added),
        removed: ids(removed),
        welcome: bundle.welcome.clone(),
        group_info: Handshake { message: bundle.group_info.clone(), tree },
    }))
}

/// Checks that no added device of `user` was deleted, and that another user's devices have the
/// signature keys that this user presented. Anyone can sign a key package with any credential.
async fn check_keys(
    reader: &Reader<'_>,
    user: &UserId,
    added: &[Identity],
    devices: &[MlsDevice],
) -> Result<(), Refused> {
    let published = device_keys(reader.shared, reader.actor, user).await?;
    for leaf in added.iter().filter(|it| it.user == *user) {
        let key = published.iter().find(|it| it.device == leaf.device).map(|it| &it.signature_key);
        let joins = devices.iter().filter(|it| it.user == *user);
        let mut joins = joins.filter_map(|it| Identity::of_key_package(it.key_package.as_ref()?));
        let is_genuine = *user == reader.actor.user
            || key.is_some_and(|key| key.as_ref() == Some(&leaf.signature_key))
            || joins.any(|joining| joining == *leaf);
        if !is_genuine || key.is_some_and(Option::is_none) {
            let detail =
                format!("the device {} of {user} was deleted or has another key", leaf.device);
            return Err(Refused::new(ErrorCode::MlsClientMismatch, detail));
        }
    }
    Ok(())
}
