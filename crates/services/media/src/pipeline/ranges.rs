//! Connects the blocking container parsers to object storage.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use objects::{Path, Storage};
use service::{Body, CHUNK_BYTES};
use tokio::sync::{mpsc, oneshot};
use wire::command::Refusal;

use crate::inspect::container::{Container, Edits, Plan};

/// Runs [`Container::plan`] on an object. If the future is dropped, the parser ends at its next
/// request.
pub(super) async fn plan(
    storage: &Storage,
    key: &Path,
    bytes: u64,
    container: Container,
) -> Result<Option<Plan>, Refusal> {
    let (sender, mut requests) = mpsc::channel::<(Range<u64>, oneshot::Sender<Bytes>)>(1);
    let parsing = tokio::task::spawn_blocking(move || {
        container.plan(bytes, &mut |range| {
            let (reply, response) = oneshot::channel();
            sender.blocking_send((range, reply)).ok()?;
            response.blocking_recv().ok()
        })
    });
    while let Some((range, reply)) = requests.recv().await {
        let body = storage.read_range(key, Some(range)).await?;
        let block = object_store::collect_bytes(body, None).await?;
        // The parser always waits for the reply.
        let _ = reply.send(block);
    }
    Ok(parsing.await.ok().flatten())
}

pub(super) fn edited(body: Body, edits: Edits) -> Body {
    let mut offset = 0;
    let edit = move |chunk: Bytes| {
        let mut chunk = Vec::from(chunk);
        edits.apply(offset, &mut chunk);
        offset += chunk.len() as u64;
        Bytes::from(chunk)
    };
    body.map_ok(edit).boxed()
}

/// Splits a buffer, so that writing it does not delay a store on the same disk.
pub(super) fn in_chunks(bytes: Bytes) -> Body {
    let starts = (0..bytes.len()).step_by(CHUNK_BYTES);
    stream::iter(starts.map(move |at| Ok(bytes.slice(at..bytes.len().min(at + CHUNK_BYTES)))))
        .boxed()
}
