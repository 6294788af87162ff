//! `/v1/blobs/{ticket}`: uploads and downloads streamed through the edge. The ticket is the only
//! credential.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{GetOptions, GetRange, ObjectStoreExt as _};
use service::pools::{self, Exhausted, PoolPermit};
use service::{Body, Call, Reply};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::service::{CallHead, parse_locator};
use wire::{ErrorCode, TenantId};

use super::uploads::check_open;
use crate::inspect::{OPAQUE, disposition};
use crate::record::Record;
use crate::shared::{File, Shared, not_found};
use crate::storage::{self, failed};
use crate::ticket::{Action, Ticket, Variant};

pub(super) async fn put(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let (file, record, ticket) = authorize(shared, &call.head).await?;
    let Action::Write(part) = ticket.action else { return Err(invalid()) };
    check_open(&record)?;
    let body = require_length(call.body, record.part_bytes(part).ok_or_else(invalid)?);
    let mut body = Transfer::begin(&file, ticket)?.limit(body);
    let writer = file.storage().await?.writer(file.keys.part(part), OPAQUE, "attachment");
    let written = writer.put_stream(&mut body).await;
    if written.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::NotFound) {
        // The upload was completed or deleted in the meantime.
        check_open(&file.record().await?.ok_or_else(not_found)?)?;
    }
    written?;
    Ok(Reply::stream(200, stream::empty().boxed()))
}

pub(super) async fn get(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let range = call.header("range").and_then(parse_range);
    let (file, record, ticket) = authorize(shared, &call.head).await?;
    let Action::Read(variant) = ticket.action else { return Err(invalid()) };
    let content = record.content().ok_or_else(not_found)?;
    let (objects, key) =
        (&file.storage().await?.objects, file.keys.object(&content.attempt, variant));
    let (content_type, size) = match variant {
        Variant::Full => (&content.content_type, content.bytes),
        Variant::Thumbnail => {
            let image = content.image.as_ref().ok_or_else(not_found)?;
            (&image.thumbnail_type, objects.head(&key).await.map_err(failed)?.size)
        }
    };
    let span = range.as_ref().map_or(0..size, |range| range.as_range(size).unwrap_or_default());
    if span.is_empty() {
        let reply = Reply::stream(416, stream::empty().boxed());
        return Ok(reply.header("content-range", format!("bytes */{size}")));
    }
    // A single-chunk download needs no permit: it never waits for the client, and a page loads many
    // thumbnails concurrently.
    let is_long = span.end - span.start > service::CHUNK_BYTES as u64;
    let transfer = is_long.then(|| Transfer::begin(&file, ticket)).transpose()?;
    let options = GetOptions { range: Some(span.clone().into()), ..GetOptions::default() };
    let body = storage::stream(objects.get_opts(&key, options).await.map_err(failed)?);
    let body = match transfer {
        Some(transfer) => transfer.limit(body),
        None => body,
    };
    let reply = match range {
        Some(_) => Reply::stream(206, body)
            .header("content-range", format!("bytes {}-{}/{size}", span.start, span.end - 1)),
        None => Reply::stream(200, body),
    };
    Ok(reply
        .header("content-type", content_type.as_str())
        .header("content-length", span.end - span.start)
        .header("content-disposition", disposition(&record.declared.name, content.image.is_some()))
        .header("accept-ranges", "bytes")
        .header("cache-control", format!("private, max-age={}", shared.config.url_ttl_s))
        // The edge has the same origin as the web chat, so downloaded content must never execute.
        .header("x-content-type-options", "nosniff")
        .header("content-security-policy", "default-src 'none'; sandbox"))
}

async fn authorize(
    shared: &Arc<Shared>,
    head: &CallHead,
) -> Result<(File, Record, Ticket), Refusal> {
    let text = head.path.first().and_then(|locator| Some(parse_locator(locator)?.2));
    let (ticket, signature) = text.and_then(Ticket::parse).ok_or_else(invalid)?;
    let file = shared.file(&head.tenant, &ticket.id.to_string())?;
    let record = file.record().await?.ok_or_else(not_found)?;
    if !ticket.is_valid(&signature, &record.key, unix_ms()) {
        return Err(invalid());
    }
    Ok((file, record, ticket))
}

/// An upload or a long download in progress.
struct Transfer {
    file: File,
    holder: u32,
    permit: PoolPermit<TenantId, u32>,
}

impl Transfer {
    fn begin(file: &File, Ticket { holder, .. }: Ticket) -> Result<Self, Refusal> {
        let permit = file.shared.transfers.try_acquire(file.tenant.clone(), holder, 1);
        let permit = permit.map_err(|bound| pools::rejected("transfers", bound))?;
        Ok(Self { file: file.clone(), holder, permit })
    }

    /// Wraps a body so that it keeps to its holder's bandwidth, and fails if it is evicted.
    fn limit(self, body: Body) -> Body {
        stream::try_unfold((body, self), |(mut body, transfer)| async move {
            let chunk = tokio::select! {
                biased;
                () = transfer.permit.evicted() => Err(pools::rejected("transfers", Exhausted::Total)),
                chunk = transfer.next_chunk(&mut body) => chunk,
            };
            chunk.map(|chunk| chunk.map(|chunk| (chunk, (body, transfer))))
        })
        .boxed()
    }

    async fn next_chunk(&self, body: &mut Body) -> Result<Option<Bytes>, Refusal> {
        let Some(chunk) = body.try_next().await? else { return Ok(None) };
        let File { shared, tenant, .. } = &self.file;
        let (key, rate) = ((tenant.clone(), self.holder), shared.config.user_bytes_per_second);
        if let Some(delay) = shared.bandwidth.reserve(key, chunk.len(), rate, Instant::now()) {
            tokio::time::sleep(delay).await;
        }
        Ok(Some(chunk))
    }
}

fn invalid() -> Refusal {
    Refusal::new(ErrorCode::Forbidden, "the URL is invalid or has expired")
}

/// Wraps a body so that it fails unless its length is exactly `bytes`.
fn require_length(body: Body, bytes: u64) -> Body {
    stream::try_unfold((body, bytes), move |(mut body, remaining)| async move {
        let length_error =
            |code| Refusal::new(code, format!("this URL requires exactly {bytes} bytes"));
        let Some(chunk) = body.try_next().await? else {
            return if remaining == 0 {
                Ok(None)
            } else {
                Err(length_error(ErrorCode::BadRequest))
            };
        };
        let remaining = remaining
            .checked_sub(chunk.len() as u64)
            .ok_or_else(|| length_error(ErrorCode::TooLarge))?;
        Ok(Some((chunk, (body, remaining))))
    })
    .boxed()
}

/// Parses a single byte range (RFC 9110, section 14.1.2). `None` means that the header is ignored.
fn parse_range(header: &str) -> Option<GetRange> {
    match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", length) => length.parse().ok().map(GetRange::Suffix),
        (first, "") => first.parse().ok().map(GetRange::Offset),
        (first, last) => {
            let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last).then(|| GetRange::Bounded(first..last.saturating_add(1)))
        }
    }
}
