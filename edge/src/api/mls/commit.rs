//! `POST /v1/conversations/{id}/mls`: verifies a commit and submits it to the shard owner.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::{Request, State};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use tasks::clock::unix_ms;
use wire::change::MlsDevice;
use wire::client::event::AckPayload;
use wire::client::mls::{CommitAck, PostCommit};
use wire::command::{Ack, Actor, Answer, MlsCommand, UserCommand, VerifiedCommit};
use wire::limits::{MLS_BODY_BYTES, MLS_BUNDLE_BYTES};
use wire::{ClientMsgId, DeviceId, ErrorCode, UserId, codec};

use super::{Reader, Snapshot, group_changed, request_id};
use crate::admission::rates::RequestKind;
use crate::api::key_packages::{CONCURRENT_REQUESTS, check_leaf, device_keys};
use crate::extract::{DeviceParam, Json, PathParam, UserQuery};
use crate::mls::{Bundle, CommitHeader, Effect, Identity};
use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// Maximum number of verifications of one commit while devices are being revoked.
const ATTEMPTS: usize = 3;
/// A larger commit bundle is stored without its sealed copy. The rest is room for the device list.
const SEALED_BUNDLE_BYTES_MAX: usize = MLS_BUNDLE_BYTES - 64 * 1024;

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
    let ack = Box::pin(submit(&reader, &client_msg_id, &bundle, &header)).await?;
    let status = if ack.duplicate { StatusCode::OK } else { StatusCode::CREATED };
    let ack = AckPayload::new(&ack, None, shared.env.world.durability_of(&id.shard));
    Ok((status, JsonResponse(CommitAck { ack, mls_epoch: header.epoch.saturating_add(1) })))
}

async fn submit(
    reader: &Reader<'_>,
    client_msg_id: &ClientMsgId,
    bundle: &Bundle,
    header: &CommitHeader,
) -> Result<Ack, Refused> {
    for _ in 0..ATTEMPTS {
        // A commit that fails here is submitted anyway, because it may be a retry of an accepted one.
        let (verified, failure) = match Box::pin(verify(reader, bundle, header)).await {
            Ok(verified) => (verified.map(Box::new), None),
            Err(refused) if refused.code.is_retryable() => return Err(refused),
            Err(refused) => (None, Some(refused)),
        };
        let base = verified.as_ref().map(|it| it.base.clone());
        let (client_msg_id, commit) = (client_msg_id.clone(), bundle.commit.clone());
        let command = MlsCommand::Commit { client_msg_id, commit, verified };
        if codec::size(&command) > MLS_BUNDLE_BYTES {
            let detail = format!("the commit bundle exceeds {MLS_BUNDLE_BYTES} bytes");
            return Err(Refused::new(ErrorCode::TooLarge, detail));
        }
        let submitted =
            reader.shared.route.command(reader.id, reader.actor.clone(), UserCommand::Mls(command));
        let stale = match submitted.await {
            Ok(Answer::Ack(ack)) => return Ok(ack),
            Ok(_) => return Err(internal().into()),
            Err(refusal) if refusal.code == ErrorCode::MlsStaleEpoch => refusal,
            Err(refusal) => return Err(refusal.into()),
        };
        if let Some(failure) = failure {
            return Err(failure);
        }
        let group = reader.snapshot().await?.group;
        if !base.is_some_and(|base| base.has_epoch_of(&group)) {
            return Err(Refused::from(stale).mls_epoch(group.epoch));
        }
    }
    Err(group_changed().into())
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
    let verify = move || input.verify(previous.as_deref(), unix_ms());
    let Effect { committer, is_external, added, removed, changes_keys, sealed } =
        reader.shared.mls.run(actor, bytes, verify).await?;
    if committer.user != actor.user
        || actor.device.as_ref().is_some_and(|it| *it != committer.device)
    {
        return Err(Refused::new(ErrorCode::Forbidden, "the commit was made by another device"));
    }
    if group.needs_commit && !is_external {
        Box::pin(repeat_deletions(reader, &devices)).await?;
    }
    let mut admitted = added.clone();
    // Otherwise a revoked committer is stopped by its pending removal, and an ordinary commit does
    // not depend on the home of its user.
    admitted.extend((changes_keys || group.needs_commit).then(|| committer.clone()));
    let needs_cause = |leaf: &&Identity| leaf.user != actor.user && !is_proposed(&devices, leaf);
    let unexplained: Vec<Identity> = removed.iter().filter(needs_cause).cloned().collect();
    let users: BTreeSet<&UserId> = admitted.iter().chain(&unexplained).map(|it| &it.user).collect();
    let checks: Vec<_> = users
        .into_iter()
        .map(|it| check_keys(reader, it, &admitted, &unexplained, &devices))
        .collect();
    let revoked = stream::iter(checks).buffered(CONCURRENT_REQUESTS).try_concat().await?;
    let ids = |list: Vec<Identity>| list.into_iter().map(|it| (it.user, it.device)).collect();
    let mut verified = VerifiedCommit {
        base: group,
        group_id: header.group_id.clone(),
        device: committer.device,
        is_external,
        added: ids(added),
        removed: ids(removed),
        revoked,
        welcome: bundle.welcome.clone(),
        group_info: bundle.group_info.clone(),
        sealed,
    };
    if bundle.commit.len() + codec::size(&verified) > SEALED_BUNDLE_BYTES_MAX {
        verified.sealed.clear();
    }
    Ok(Some(verified))
}

/// Proposes the removals of deleted devices that a failover or restore has undone. The owner then
/// rejects a commit that keeps one, even if it was built before the loss.
async fn repeat_deletions(reader: &Reader<'_>, devices: &[MlsDevice]) -> Result<(), Refused> {
    let users: BTreeSet<&UserId> = devices.iter().map(|it| &it.user).collect();
    let checks: Vec<_> =
        users.into_iter().map(|it| repeat_deletions_of(reader, it, devices)).collect();
    stream::iter(checks).buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
}

async fn repeat_deletions_of(
    reader: &Reader<'_>,
    user: &UserId,
    devices: &[MlsDevice],
) -> Result<(), Refused> {
    let keys = device_keys(reader.shared, reader.actor, user).await?;
    for it in devices {
        let is_staying = it.leaf.is_some_and(|leaf| leaf.removal_ts_ms.is_none());
        if it.user == *user && is_staying && keys.is_deleted(&it.device) {
            let owner = Actor { user: user.clone(), device: None, ..reader.actor.clone() };
            let command = UserCommand::Mls(MlsCommand::DeleteDevice(it.device.clone()));
            reader.shared.route.command(reader.id, owner, command).await?;
        }
    }
    Ok(())
}

fn find<'a>(devices: &'a [MlsDevice], leaf: &Identity) -> Option<&'a MlsDevice> {
    devices.iter().find(|it| it.user == leaf.user && it.device == leaf.device)
}

/// Returns whether a pending proposal calls for the removal of a leaf.
fn is_proposed(devices: &[MlsDevice], leaf: &Identity) -> bool {
    find(devices, leaf).is_some_and(|it| {
        it.key_package.is_some() || it.leaf.is_some_and(|leaf| leaf.removal_ts_ms.is_some())
    })
}

/// Checks that the `admitted` devices of `user` may have a leaf, and returns those of the `removed`
/// ones that may not.
async fn check_keys(
    reader: &Reader<'_>,
    user: &UserId,
    admitted: &[Identity],
    removed: &[Identity],
    devices: &[MlsDevice],
) -> Result<Vec<(UserId, DeviceId)>, Refused> {
    let keys = device_keys(reader.shared, reader.actor, user).await?;
    for leaf in admitted.iter().filter(|it| it.user == *user) {
        check_leaf(&keys, leaf)?;
        // Anyone can sign a key package with any credential, so its user must have presented the key.
        let request = find(devices, leaf).and_then(|it| it.key_package.as_deref());
        let is_genuine = *user == reader.actor.user
            || keys.device(&leaf.device).is_some_and(|it| it.signature_key == leaf.signature_key)
            || request.and_then(Identity::of_key_package).as_ref() == Some(leaf);
        if !is_genuine {
            let detail = format!("the device {} of {user} has another key", leaf.device);
            return Err(Refused::new(ErrorCode::MlsClientMismatch, detail));
        }
    }
    let revoked = removed.iter().filter(|it| it.user == *user && check_leaf(&keys, it).is_err());
    Ok(revoked.map(|it| (it.user.clone(), it.device.clone())).collect())
}
