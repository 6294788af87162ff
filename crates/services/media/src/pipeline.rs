//! Takes a file from `scanning` to `ready` or `rejected`: copies and hashes it, detects its type,
//! scans it, strips its metadata and replicates it.
//!
//! The client can still overwrite the upload through its URL. The upload is therefore read only
//! once, and every check runs on that copy. Runs may overlap or crash; the first result written to
//! the record wins.

mod ranges;

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use image::ImageFormat;
use objects::{Storage, Writer};
use service::{Body, random_hex};
use tokio::sync::watch;
use tokio::time::timeout;
use wire::client::media::CreateMedia;
use wire::command::Refusal;
use wire::{ErrorCode, UserId};

use crate::inspect::container::{Container, Plan};
use crate::inspect::image::{Bounds, Prepared, TooLarge};
use crate::inspect::{self, HEAD_BYTES, OPAQUE};
use crate::name::stored_disposition;
use crate::record::{Content, ImageInfo, Reason, Record, State};
use crate::shared::File;
use crate::ticket::Variant;
use crate::{quota, removal, replicas, scanner};

const CHECK_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const DECODE_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the check in a task that outlives the call, unless the file is already queued. Returns a
/// channel that closes when the check ends, or `None` if the queue is full. `user` is `None` for the
/// sweeper.
pub(crate) fn begin(file: &File, user: Option<UserId>) -> Option<watch::Receiver<()>> {
    let mut queued = file.limiters.queued.lock();
    if let Some(check) = queued.get(&file.id) {
        return Some(check.subscribe());
    }
    let slot = file.shared.checks.try_acquire(file.tenant.clone(), user.clone(), 1).ok()?;
    let check = queued.entry(file.id).or_default().subscribe();
    drop(queued);
    let (tasks, file) = (&file.shared.context.tasks, file.clone());
    tasks.spawn_until_stop("media check", async move {
        let _permits = (slot, file.limiters.running.acquire((), user).await);
        if let Err(error) = Box::pin(run(&file)).await {
            tracing::warn!(%error, media = %file.id, "media check failed, retrying in a later sweep");
            metrics::counter!("hearth_media_checks_total", "outcome" => "failed").increment(1);
        }
        file.limiters.queued.lock().remove(&file.id);
    });
    Some(check)
}

async fn run(file: &File) -> Result<(), Refusal> {
    let storage = file.storage().await?;
    match file.record().await? {
        // The marker is written just before the state changes.
        Some(Record { state: State::Uploading, .. }) => return Ok(()),
        Some(record) if record.state == State::Scanning => {
            let attempt = Attempt { file, storage, record: &record, name: random_hex() };
            attempt.decide().await?;
        }
        Some(_) | None => {}
    }
    storage.delete_under(&file.keys.incoming).await?;
    storage.delete(&file.keys.scan_marker).await
}

#[derive(Debug, thiserror::Error)]
enum CheckError {
    /// The file was rejected permanently.
    #[error("rejected: {}", .0.code())]
    Rejected(Reason),
    /// The check could not be completed.
    #[error(transparent)]
    Failed(#[from] Refusal),
}

struct Attempt<'a> {
    file: &'a File,
    storage: &'a Storage,
    record: &'a Record,
    name: String,
}

impl Attempt<'_> {
    async fn decide(&self) -> Result<(), Refusal> {
        let Self { file, storage, .. } = self;
        let prefix = file.keys.attempt(&self.name);
        let timed_out = |_| Err(Refusal::new(ErrorCode::Overloaded, "the check timed out").into());
        let result = timeout(CHECK_TIMEOUT, Box::pin(self.check())).await.unwrap_or_else(timed_out);
        // Replication has no overall timeout, because its duration depends on the distance.
        let result = match result {
            Ok(content) => Box::pin(self.replicate(content)).await,
            Err(error) => Err(error),
        };
        let replica = result.as_ref().ok().and_then(|content| content.replicas.first().copied());
        if result.is_err() {
            storage.delete_under(&prefix).await?;
        }
        let (verdict, outcome) = match result {
            Ok(content) => (State::Ready(Box::new(content)), "ready"),
            Err(CheckError::Rejected(reason)) => (State::Rejected(reason), reason.code()),
            Err(CheckError::Failed(refusal)) => return Err(refusal),
        };
        if let State::Rejected(_) = verdict {
            quota::prepare_release(file, self.record).await?;
        }
        let decide = |record: &mut Record| {
            if record.state != State::Scanning {
                return Err(Refusal::new(
                    ErrorCode::Conflict,
                    "another run has already checked this file",
                ));
            }
            record.state = verdict.clone();
            Ok(())
        };
        // The write may have been applied despite an error, so the objects are left for the
        // sweeper.
        match file.update(decide).await {
            Ok(Some(_)) => {}
            Ok(None) => {
                storage.delete_under(&prefix).await?;
                let Some(region) = replica else { return Ok(()) };
                return Box::pin(removal::request(file, removal::REVIEW, region)).await;
            }
            Err(refusal) if refusal.code == ErrorCode::Conflict => return Ok(()),
            Err(refusal) => return Err(refusal),
        }
        metrics::counter!("hearth_media_checks_total", "outcome" => outcome).increment(1);
        if let State::Rejected(_) = verdict {
            quota::release(file, self.record).await?;
        }
        Ok(())
    }

    async fn check(&self) -> Result<Content, CheckError> {
        let Self { file, storage, record, .. } = self;
        let parts = record.source_parts(&file.keys.uploaded_parts(storage).await?);
        let parts = parts.ok_or(CheckError::Rejected(Reason::SizeMismatch))?;
        let upload = storage.read(parts.into_iter().map(|part| file.keys.part(part)).collect());
        let (head, upload) = peek(limited(upload, record.declared.bytes + 1)).await?;
        let content_type = inspect::content_type(&head, &record.declared.content_type);
        let container = Container::detect(&head, content_type);
        // Only its tracks show whether a container is audio or video.
        if container.is_none() {
            self.check_type(content_type)?;
        }
        let copy = self.copy(upload, content_type).await?;
        if !scanner::is_clean(file, self.read_copy()).await? {
            return Err(CheckError::Rejected(Reason::Scanner));
        }
        match (inspect::image::format(content_type), container) {
            (Some(format), _) => Box::pin(self.rewrite_image(copy, format)).await,
            (None, Some(container)) => Box::pin(self.rewrite_container(copy, container)).await,
            (None, None) => Ok(copy),
        }
    }

    async fn replicate(&self, mut content: Content) -> Result<Content, CheckError> {
        let (file, name) = (self.file, &self.record.declared.name);
        let replica = replicas::replicate(file, file.id.region(), name, &content).await?;
        content.replicas.extend(replica);
        Ok(content)
    }

    fn check_type(&self, content_type: &str) -> Result<(), CheckError> {
        let denied = &self.file.shared.config.denied_types;
        match denied.iter().any(|prefix| content_type.starts_with(prefix)) {
            true => Err(CheckError::Rejected(Reason::TypeDenied)),
            false => Ok(()),
        }
    }

    async fn copy(&self, upload: Body, content_type: &str) -> Result<Content, CheckError> {
        let copy = self.write(upload, content_type).await?;
        let CreateMedia { bytes, sha256, .. } = &self.record.declared;
        if copy.bytes != *bytes {
            return Err(CheckError::Rejected(Reason::SizeMismatch));
        }
        if sha256
            .as_ref()
            .is_some_and(|expected| !expected.eq_ignore_ascii_case(&copy.checksums.sha256))
        {
            return Err(CheckError::Rejected(Reason::Sha256Mismatch));
        }
        Ok(copy)
    }

    /// Writes or replaces the full object.
    async fn write(&self, body: Body, content_type: &str) -> Result<Content, Refusal> {
        let writer = self.writer(Variant::Full, content_type);
        let checksums = writer.put_with_checksums(body, self.record.declared.bytes).await?;
        let (attempt, content_type) = (self.name.clone(), content_type.to_owned());
        let bytes = checksums.bytes;
        Ok(Content { attempt, content_type, bytes, checksums, ..Content::default() })
    }

    async fn rewrite_container(
        &self,
        mut copy: Content,
        container: Container,
    ) -> Result<Content, CheckError> {
        let key = self.file.keys.object(&self.name, Variant::Full);
        let plan = ranges::plan(self.storage, &key, copy.bytes, container).await?;
        let Plan { content_type, size, duration_ms, edits, keeps_location } =
            plan.ok_or(CheckError::Rejected(Reason::ImageTooLarge))?;
        let content_type = content_type.map_or_else(|| copy.content_type.clone(), str::to_owned);
        self.check_type(&content_type)?;
        if keeps_location {
            return Err(CheckError::Rejected(Reason::LocationNotRemovable));
        }
        // A bucket stores the type with the object.
        if !edits.is_empty() || content_type != copy.content_type {
            copy = self.write(ranges::edited(self.read_copy(), edits), &content_type).await?;
        }
        Ok(Content { size, duration_ms, ..copy })
    }

    async fn rewrite_image(
        &self,
        copy: Content,
        format: ImageFormat,
    ) -> Result<Content, CheckError> {
        let config = &self.file.shared.config;
        if copy.bytes > config.image_bytes_max {
            return Err(CheckError::Rejected(Reason::ImageTooLarge));
        }
        let bounds = Bounds::new(config);
        let mut prepared = self.prepare(copy.bytes, format, bounds).await?;
        if prepared.is_none() && format == ImageFormat::Jpeg {
            // A photo is not rejected merely because this node is slow.
            prepared = self.prepare(copy.bytes, format, bounds.without_decoding()).await?;
        }
        let Prepared { full, size, thumbnail } =
            prepared.ok_or(CheckError::Rejected(Reason::ImageTooLarge))?;
        let content_type = if size.is_some() { copy.content_type.as_str() } else { OPAQUE };
        self.check_type(content_type)?;
        let mut content = self.write(ranges::in_chunks(full.into()), content_type).await?;
        if let Some((thumbnail, thumbnail_type)) = size.and(thumbnail) {
            let checksums = objects::Checksums::of(&thumbnail);
            self.writer(Variant::Thumbnail, thumbnail_type).put(thumbnail.into()).await?;
            content.image = Some(ImageInfo { thumbnail_type: thumbnail_type.into(), checksums });
        }
        Ok(Content { size, ..content })
    }

    /// Returns `None` if the decoder times out or panics.
    async fn prepare(
        &self,
        bytes: u64,
        format: ImageFormat,
        bounds: Bounds,
    ) -> Result<Option<Prepared>, CheckError> {
        let images = &self.file.shared.images;
        let permit = images.acquire(self.file.tenant.clone(), self.record.owner.clone()).await;
        let original = object_store::collect_bytes(self.read_copy(), Some(bytes)).await?;
        let decoding = tokio::task::spawn_blocking(move || {
            // A blocking thread cannot be cancelled, so it keeps the permit after the timeout.
            let _permit = permit;
            inspect::image::prepare(&original, format, bounds)
        });
        let prepared = timeout(DECODE_TIMEOUT, decoding).await.ok().and_then(Result::ok);
        prepared.transpose().map_err(|TooLarge| CheckError::Rejected(Reason::ImageTooLarge))
    }

    fn read_copy(&self) -> Body {
        self.storage.read(vec![self.file.keys.object(&self.name, Variant::Full)])
    }

    fn writer(&self, variant: Variant, content_type: &str) -> Writer {
        let disposition = stored_disposition(&self.record.declared.name, content_type);
        self.storage.writer(self.file.keys.object(&self.name, variant), content_type, &disposition)
    }
}

/// Ends the stream after the chunk that reaches `bytes`. A bucket may ignore the length that a
/// presigned URL was signed with.
fn limited(body: Body, mut bytes: u64) -> Body {
    body.try_take_while(move |chunk| {
        let is_wanted = bytes > 0;
        bytes = bytes.saturating_sub(chunk.len() as u64);
        std::future::ready(Ok(is_wanted))
    })
    .boxed()
}

/// Returns the first bytes of a stream together with the complete stream.
async fn peek(body: Body) -> Result<(Bytes, Body), Refusal> {
    let (mut body, mut buffer) = (body.fuse(), Vec::new());
    while buffer.len() < HEAD_BYTES
        && let Some(chunk) = body.try_next().await?
    {
        buffer.extend_from_slice(&chunk);
    }
    let buffer = Bytes::from(buffer);
    Ok((
        buffer.slice(..buffer.len().min(HEAD_BYTES)),
        stream::iter([Ok(buffer)]).chain(body).boxed(),
    ))
}
