//! Creates, resumes and completes uploads. An upload is visible only to its owner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use service::{Call, Reply, random_hex};
use tasks::clock::unix_ms;
use wire::ErrorCode;
use wire::client::media::CreateMedia;
use wire::command::{Actor, Refusal};

use super::links::Links;
use crate::config::ScannerConfig;
use crate::id::MediaId;
use crate::index::Entry;
use crate::record::{Record, State, check_declared};
use crate::shared::{File, Shared, not_found};
use crate::{name, pipeline, quota, scanner};

/// Time for which `complete` waits for the result of the check before it responds with `scanning`.
const VERDICT_WAIT: Duration = Duration::from_secs(5);

/// `POST /v1/media`
pub(super) async fn create(shared: &Arc<Shared>, mut call: Call) -> Result<Reply, Refusal> {
    let id = MediaId::new(shared.context.node.region, unix_ms(), rand::random()).to_string();
    let file = shared.file(&call.head.tenant, &id)?;
    let (links, owner) = (Links::new(&file, &call)?, call.actor()?.user);
    let mut declared: CreateMedia = call.json().await?;
    declared.name = name::normalize(&declared.name)?;
    let mut bytes_max = shared.config.bytes_max;
    if let Some(ScannerConfig::Http { .. }) = shared.config.scanner {
        bytes_max = bytes_max.min(scanner::HTTP_BYTES_MAX);
    }
    check_declared(&declared, bytes_max)?;
    let record = Record::new(owner, declared, random_hex(), unix_ms());
    let response = links.upload(&record, &BTreeMap::new()).await?;
    if call.actor()?.is_backend() {
        register(&file, &record).await?;
        return Ok(Reply::json(201, &response));
    }
    let allowances = || file.limiters.allowances.lock();
    let (owner, bytes) = (&record.owner, record.declared.bytes);
    allowances().charge(owner, bytes, &shared.config, unix_ms())?;
    register(&file, &record).await.inspect_err(|_| allowances().refund(owner, bytes))?;
    Ok(Reply::json(201, &response))
}

/// Reserves quota and stores the record. The marker is written before the record, so that the
/// sweeper finds every file.
async fn register(file: &File, record: &Record) -> Result<(), Refusal> {
    let storage = file.storage().await?;
    // The upload and its checked copy exist together for a while.
    storage.check_space(record.declared.bytes.saturating_mul(2)).await?;
    storage.mark(&file.keys.due_marker).await?;
    quota::reserve(file, record).await?;
    Box::pin(store(file, record)).await?;
    quota::confirm(file, record);
    Ok(())
}

async fn store(file: &File, record: &Record) -> Result<(), Refusal> {
    for entry in Entry::of_record(file, record) {
        entry.write().await?;
    }
    file.table().put(&file.id.to_string(), record).await
}

/// `GET /v1/media/{id}/upload`
pub(super) async fn resume(file: File, call: Call) -> Result<Reply, Refusal> {
    let links = Links::new(&file, &call)?;
    let record = owned_record(&file, &call.actor()?).await?;
    check_open(&record)?;
    let uploaded = file.keys.uploaded_parts(file.storage().await?).await?;
    Ok(Reply::json(200, &links.upload(&record, &uploaded).await?))
}

/// `POST /v1/media/{id}/complete`
pub(super) async fn complete(file: File, call: Call) -> Result<Reply, Refusal> {
    let (links, actor) = (Links::new(&file, &call)?, &call.actor()?);
    let mut record = owned_record(&file, actor).await?;
    if record.state == State::Uploading {
        let storage = file.storage().await?;
        if record.source_parts(&file.keys.uploaded_parts(storage).await?).is_none() {
            delete_oversized(&file, &record).await?;
            return Err(Refusal::new(ErrorCode::Conflict, "the upload is incomplete; resume it"));
        }
        storage.mark(&file.keys.scan_marker).await?;
        let close = |record: &mut Record| {
            if record.state == State::Uploading {
                record.state = State::Scanning;
            }
            Ok(())
        };
        record = file.update(close).await?.ok_or_else(not_found)?;
    }
    if record.state == State::Scanning
        && let Some(mut check) = pipeline::begin(&file, Some(record.owner.clone()))
        && tokio::time::timeout(VERDICT_WAIT, check.changed()).await.is_ok()
    {
        record = owned_record(&file, actor).await?;
    }
    Ok(Reply::json(200, &links.describe(&record).await?))
}

/// Deletes the parts that are larger than announced, in case a bucket ignores the signed length.
async fn delete_oversized(file: &File, record: &Record) -> Result<(), Refusal> {
    let storage = file.storage().await?;
    for (part, bytes) in file.keys.uploaded_parts(storage).await? {
        if record.part_bytes(part).is_none_or(|announced| bytes > announced) {
            storage.delete(&file.keys.part(part)).await?;
        }
    }
    Ok(())
}

pub(super) fn check_open(record: &Record) -> Result<(), Refusal> {
    match record.state == State::Uploading {
        true => Ok(()),
        false => Err(Refusal::new(ErrorCode::Conflict, "the upload is already complete")),
    }
}

async fn owned_record(file: &File, actor: &Actor) -> Result<Record, Refusal> {
    file.record().await?.filter(|record| record.owner == actor.user).ok_or_else(not_found)
}
