//! Carries batches from a source to a sink. A cursor moves only behind what the sink has confirmed.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::StreamExt as _;
use tasks::Backoff;

use crate::cursors::{CursorError, CursorFile};
use crate::record::Record;
use crate::sink::Sink;
use crate::source::Source;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// Batches between two writes of the cursors, at most.
const BATCHES_AT_ONCE: usize = 256;

/// Exports for ever, through outages of both sides. It may be dropped or killed at any moment.
///
/// # Errors
/// When the cursors cannot be written.
pub async fn run(
    source: &dyn Source,
    sink: &mut dyn Sink,
    mut file: CursorFile,
) -> Result<Infallible, CursorError> {
    // So that a wrong address shows at once, also while nobody writes.
    deliver(sink, &[]).await;
    let mut backoff = BACKOFF;
    loop {
        match source.open(&file.cursors).await {
            Ok(batches) => {
                tracing::info!("exporting");
                let mut chunks = batches.ready_chunks(BATCHES_AT_ONCE);
                while let Some(batches) = chunks.next().await {
                    backoff.reset();
                    let mut records = Vec::new();
                    for batch in batches {
                        records.extend(batch.records);
                        file.cursors.set(batch.shard, batch.cursor);
                    }
                    deliver(sink, &records).await;
                    file.save().await?;
                }
                tracing::warn!("the log broke off, reading again from the cursors");
            }
            Err(error) => tracing::warn!(%error, "the log cannot be read, retrying"),
        }
        backoff.pause().await;
    }
}

async fn deliver(sink: &mut dyn Sink, records: &[Record]) {
    let mut backoff = BACKOFF;
    while let Err(error) = sink.write(records).await {
        tracing::warn!(%error, records = records.len(), "the sink did not confirm, retrying");
        backoff.pause().await;
    }
}
