//! `/v1/blobs/{ticket}`: uploads and downloads streamed through the edge. The ticket is the only
//! credential.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use service::pools::{self, Exhausted, PoolPermit};
use service::{Body, Call, Reply};
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::service::{CallHead, parse_locator};
use wire::{ErrorCode, TenantId};

use super::uploads::check_open;
use crate::inspect::OPAQUE;
use crate::name::disposition;
use crate::record::Record;
use crate::shared::{File, Shared, not_found};
use crate::ticket::{Action, Ticket};
use crate::{access, verified};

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
    let range = call.header("range");
    let (file, record, ticket) = authorize(shared, &call.head).await?;
    let Action::Read(variant) = ticket.action else { return Err(invalid()) };
    let content = record.content().ok_or_else(not_found)?;
    let content_type = content.type_of(variant).ok_or_else(not_found)?;
    let mut reply = verified::download(&file, content, variant, range).await?;
    let length = reply.headers.iter().find(|(name, _)| name == "content-length");
    // A range that cannot be satisfied has no content.
    let Some(bytes) = length.and_then(|(_, it)| it.parse::<u64>().ok()) else { return Ok(reply) };
    // A single-chunk download needs no permit: it never waits for the client, and a page loads many
    // thumbnails concurrently.
    if bytes > service::CHUNK_BYTES as u64 {
        reply.body = Transfer::begin(&file, ticket)?.limit(reply.body);
    }
    Ok(reply
        .header("content-type", content_type)
        .header("content-disposition", disposition(&record.declared.name, content_type))
        .header("cache-control", format!("private, max-age={}", shared.config.url_ttl_s)))
}

async fn authorize(
    shared: &Arc<Shared>,
    head: &CallHead,
) -> Result<(File, Record, Ticket), Refusal> {
    let text = head.path.first().and_then(|locator| Some(parse_locator(locator)?.2));
    let (ticket, signature) = text.and_then(Ticket::parse).ok_or_else(invalid)?;
    let latest_ms = unix_ms() + u64::from(shared.config.url_ttl_s) * 1_000;
    if conversation::dates::is_future(ticket.expires_at_ms, latest_ms) {
        return Err(invalid());
    }
    let file = shared.file(&head.tenant, &ticket.id.to_string())?;
    let record = file.record().await?.ok_or_else(not_found)?;
    if ticket.is_valid(&signature, &record.key, unix_ms()) {
        access::check_not_hidden(&file, &record).await?;
    } else if !record.evidence_key().is_some_and(|key| ticket.is_valid(&signature, &key, unix_ms()))
    {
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
