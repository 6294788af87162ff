//! Publishing and claiming MLS key packages, which are stored in their user's own stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use tasks::clock::unix_ms;
use wire::client::mls::{
    Base64, ClaimKeyPackages, ClaimedKeyPackage, ClaimedKeyPackages, KeyPackageCount,
    PutKeyPackages,
};
use wire::command::{
    Actor, Answer, DeviceKeys, KeyPackage, MlsCommand, Publication, Query, Refusal, UserCommand,
    UserKeys,
};
use wire::limits::{KEY_PACKAGES_PER_REQUEST, USERS_PER_REQUEST};
use wire::{ConversationId, DeviceId, ErrorCode, UserId};

use super::naming;
use super::people::{own_stream, user_stream_id};
use crate::admission::pacing::Paced;
use crate::admission::rates::RequestKind;
use crate::extract::{DeviceParam, Json, PathParam, User, UserQuery, user_ids};
use crate::mls::{Identity, verify_key_package};
use crate::problem::{Refused, internal};
use crate::shared::Shared;

/// Maximum number of concurrent requests to shard owners for one HTTP request.
pub(super) const CONCURRENT_REQUESTS: usize = 32;
/// A publication is paced in steps, because one delay is too short to slow all of a user's requests.
const PACKAGES_PER_STEP: usize = 25;
/// A package is handed out for at most this long after its publication, whatever its own lifetime.
const AGE_MS_MAX: u64 = 90 * 24 * 3_600 * 1_000;

/// `PUT /v1/devices/{device_id}/key-packages`
pub(crate) async fn publish(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    PathParam(device): PathParam,
    Json(PutKeyPackages { key_packages, last_resort }): Json<PutKeyPackages>,
) -> Result<JsonResponse<KeyPackageCount>, Refused> {
    let device = user.own_device(&device)?;
    if key_packages.len() > KEY_PACKAGES_PER_REQUEST {
        let detail = format!("key_packages: more than {KEY_PACKAGES_PER_REQUEST}");
        return Err(Refused::new(ErrorCode::TooLarge, detail));
    }
    shared.admission.rates.acquire(&user.actor, RequestKind::Send)?;
    let single_use = key_packages.into_iter().map(|it| (it.0, false));
    let packages: Vec<_> = single_use.chain(last_resort.map(|it| (it.0, true))).collect();
    for step in packages.chunks(PACKAGES_PER_STEP) {
        shared.admission.pace(&user.actor, Paced::KeyPackages, step.len()).await;
    }
    user.reauthenticate(&shared).await?;
    let bytes = packages.iter().map(|(message, _)| message.len()).sum();
    let owner = (user.actor.user.clone(), device.clone());
    let verify = move || verify_all(&owner, packages);
    let Some(publication) = shared.mls.run(&user.actor, bytes, verify).await? else {
        let keys = device_keys(&shared, &user.actor, &user.actor.user).await?;
        return Ok(count_of(keys.device(&device)));
    };
    let command = MlsCommand::Publish(Box::new(publication));
    let stream = own_stream(&shared, &user.actor)?;
    match shared.route.command(stream, user.actor, UserCommand::Mls(command)).await? {
        Answer::Published(keys) => Ok(count_of(Some(&keys))),
        _ => Err(internal().into()),
    }
}

/// Verifies the packages of one device. Returns `None` if there are none.
fn verify_all(
    (user, device): &(UserId, DeviceId),
    packages: Vec<(Bytes, bool)>,
) -> Result<Option<Publication>, Refusal> {
    let (mut first, mut verified) = (None, Vec::new());
    let bad = |message| Err(Refusal::new(ErrorCode::BadRequest, message));
    for (message, is_last_resort) in packages {
        let (owner, expires_at_ms) = verify_key_package(&message, unix_ms())?;
        if (&owner.user, &owner.device) != (user, device) {
            return bad("key package: the credential is not that of this user and device");
        }
        if *first.get_or_insert_with(|| owner.clone()) != owner {
            return bad("key package: all packages must have the same signature and identity key");
        }
        let expires_at_ms = expires_at_ms.min(unix_ms() + AGE_MS_MAX);
        verified.push(KeyPackage { message, expires_at_ms, is_last_resort });
    }
    Ok(first.map(|Identity { device, signature_key, identity_key, .. }| Publication {
        device,
        signature_key,
        identity_key,
        packages: verified,
    }))
}

/// `GET /v1/devices/{device_id}/key-packages`
pub(crate) async fn count(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, _): UserQuery<DeviceParam>,
    PathParam(device): PathParam,
) -> Result<JsonResponse<KeyPackageCount>, Refused> {
    let device = DeviceId::new(device).map_err(|error| Refused::bad_request(error.to_string()))?;
    Ok(count_of(device_keys(&shared, &user.actor, &user.actor.user).await?.device(&device)))
}

fn count_of(keys: Option<&DeviceKeys>) -> JsonResponse<KeyPackageCount> {
    let (available, last_resort) = keys.map_or((0, false), |it| (it.available, it.has_last_resort));
    JsonResponse(KeyPackageCount { available, last_resort })
}

/// Returns the identity and the devices of a user.
pub(super) async fn device_keys(
    shared: &Shared,
    actor: &Actor,
    user: &UserId,
) -> Result<UserKeys, Refused> {
    let (stream, user) = (user_stream_id(shared, actor, user)?, user.clone());
    match shared.route.query(stream, Some(actor.clone()), Query::DeviceKeys { user }).await? {
        Answer::DeviceKeys(keys) => Ok(*keys),
        _ => Err(internal().into()),
    }
}

/// Checks that a device may have this leaf, given the keys of its user.
pub(super) fn check_leaf(keys: &UserKeys, leaf: &Identity) -> Result<(), Refused> {
    let Identity { user, device, identity_key, .. } = leaf;
    if keys.admits(device, identity_key.as_ref()) {
        return Ok(());
    }
    let detail = format!("the device {device} of {user} was deleted or is not approved");
    Err(Refused::new(ErrorCode::MlsClientMismatch, detail))
}

/// Submits a command whose response has no content. It counts as a send.
pub(super) async fn submit(
    shared: &Shared,
    id: ConversationId,
    actor: &Actor,
    command: MlsCommand,
) -> Result<StatusCode, Refused> {
    shared.admission.rates.acquire(actor, RequestKind::Send)?;
    let answer = shared.route.command(id, actor.clone(), UserCommand::Mls(command)).await?;
    if let Answer::RateLimited { retry_after_ms } = answer {
        let refused = Refused::new(ErrorCode::RateLimited, "the keys were replaced too recently");
        return Err(refused.retry_after_ms(retry_after_ms));
    }
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /v1/key-packages/claim`
pub(crate) async fn claim(
    State(shared): State<Arc<Shared>>,
    UserQuery(claimer, _): UserQuery<DeviceParam>,
    Json(request): Json<ClaimKeyPackages>,
) -> Result<JsonResponse<ClaimedKeyPackages>, Refused> {
    if request.user_ids.len() > USERS_PER_REQUEST {
        let detail = format!("user_ids: more than {USERS_PER_REQUEST} users");
        return Err(Refused::new(ErrorCode::TooLarge, detail));
    }
    let users: BTreeSet<UserId> = user_ids(&request.user_ids)?.into_iter().collect();
    let count = u32::try_from(users.len()).unwrap_or(u32::MAX);
    shared.admission.rates.acquire(&claimer.actor, RequestKind::Members(count))?;
    let users = Box::pin(naming::claimable(&shared, &claimer, users)).await?;
    let claims: Vec<_> = users.into_iter().map(|user| claim_one(&shared, &claimer, user)).collect();
    let key_packages = stream::iter(claims).buffered(CONCURRENT_REQUESTS).try_concat().await?;
    Ok(JsonResponse(ClaimedKeyPackages { key_packages }))
}

async fn claim_one(
    shared: &Shared,
    claimer: &User,
    user: UserId,
) -> Result<Vec<ClaimedKeyPackage>, Refused> {
    let actor = &claimer.actor;
    shared.admission.pace(actor, Paced::Members, 1).await;
    claimer.reauthenticate(shared).await?;
    let stream = user_stream_id(shared, actor, &user)?;
    let command = UserCommand::Mls(MlsCommand::Claim(user.clone()));
    let Answer::Claimed(packages) = shared.route.command(stream, actor.clone(), command).await?
    else {
        return Err(internal().into());
    };
    let entry = |(device, package): (DeviceId, Bytes)| ClaimedKeyPackage {
        user_id: user.to_string(),
        device_id: device.to_string(),
        key_package: Base64(package),
    };
    Ok(packages.into_iter().map(entry).collect())
}

/// Invalidates a deleted device's key packages, and proposes its removal from the user's groups.
pub(super) async fn delete_device(
    shared: &Shared,
    actor: &Actor,
    device: &DeviceId,
) -> Result<(), Refused> {
    let command = MlsCommand::DeleteDevice(device.clone());
    shared
        .route
        .command(own_stream(shared, actor)?, actor.clone(), UserCommand::Mls(command.clone()))
        .await?;
    revoke_leaves(shared, actor, &command).await
}

/// Sends a revocation to each of the user's encrypted conversations. The user's stream must have it
/// already, so that a racing commit fails either the edge's check or the owner's.
pub(super) async fn revoke_leaves(
    shared: &Shared,
    actor: &Actor,
    command: &MlsCommand,
) -> Result<(), Refused> {
    let delete = |id| async move {
        let command = UserCommand::Mls(command.clone());
        match shared.route.command(id, actor.clone(), command).await {
            // The user has left the conversation, or it was erased.
            Err(it) if [ErrorCode::NotAMember, ErrorCode::NotFound].contains(&it.code) => Ok(()),
            answer => answer.map(drop),
        }
    };
    let (own, mut after) = (own_stream(shared, actor)?, None);
    // An unavailable conversation must not keep the leaves in the others.
    let mut outcome: Result<(), Refusal> = Ok(());
    loop {
        let page = shared.route.query(own, Some(actor.clone()), Query::Inbox { after, limit: 0 });
        let Answer::Inbox { lines, next, .. } = page.await? else { return Err(internal().into()) };
        let encrypted = lines.iter().map(|line| line.conversation).filter(|id| id.is_encrypted());
        let deletions: Vec<_> = encrypted.map(delete).collect();
        let results: Vec<_> =
            stream::iter(deletions).buffer_unordered(CONCURRENT_REQUESTS).collect().await;
        outcome = results.into_iter().fold(outcome, Result::and);
        after = next;
        if after.is_none() {
            return Ok(outcome?);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mls_rs::identity::SigningIdentity;
    use mls_rs::identity::basic::{BasicCredential, BasicIdentityProvider};
    use mls_rs::{CipherSuite, CipherSuiteProvider as _, Client, CryptoProvider as _};
    use mls_rs_crypto_rustcrypto::RustCryptoProvider;

    use super::*;

    const DAY_MS: u64 = 24 * 3_600 * 1_000;

    fn package_that_lasts(days: u64) -> Bytes {
        let (crypto, suite) = (RustCryptoProvider::new(), CipherSuite::CURVE25519_AES128);
        let (secret, public) =
            crypto.cipher_suite_provider(suite).unwrap().signature_key_generate().unwrap();
        let credential = BasicCredential::new(b"ann\0phone".to_vec()).into_credential();
        let client = Client::builder()
            .crypto_provider(crypto)
            .identity_provider(BasicIdentityProvider)
            .key_package_lifetime(Duration::from_millis(days * DAY_MS))
            .signing_identity(SigningIdentity::new(credential, public), secret, suite)
            .build();
        let package =
            client.generate_key_package_message(Default::default(), Default::default(), None);
        Bytes::from(package.unwrap().to_bytes().unwrap())
    }

    #[test]
    fn a_last_resort_package_expires_after_ninety_days_at_the_latest() {
        let owner = (UserId::new("ann").unwrap(), DeviceId::new("phone").unwrap());
        for (lifetime_days, expected_days) in [(30, 30), (365, 90)] {
            let packages = vec![(package_that_lasts(lifetime_days), true)];
            let publication = verify_all(&owner, packages).unwrap().unwrap();
            let left_ms = publication.packages[0].expires_at_ms - unix_ms();
            assert_eq!((left_ms + DAY_MS / 2) / DAY_MS, expected_days);
        }
    }
}
