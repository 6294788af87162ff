//! Streams a ZIP archive that ends with its manifest. Compression and hashing run on a blocking
//! thread. Memory grows only with the number of entries.

use std::io::{self, BufWriter, Write};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::write::DeflateEncoder;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rawzip::{CompressionMethod, ZipArchiveWriter};
use serde_json::{Value, json};
use service::{Body, CHUNK_BYTES};
use sha2::{Digest as _, Sha256};
use tasks::clock::unix_ms;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use wire::ErrorCode;
use wire::command::Refusal;

/// The chunks that wait on each side of the thread. A full queue pauses its sender.
const QUEUED_CHUNKS_MAX: usize = 4;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// An archive that is being written. Dropping it makes the output stream fail.
pub(super) struct Zip {
    commands: mpsc::Sender<Command>,
    thread: JoinHandle<Result<(), Refusal>>,
}

enum Command {
    Begin(String),
    Append(Bytes),
    Finish(Value),
}

/// Returns an empty archive and its output, which must be read concurrently.
pub(super) fn start() -> (Zip, Body) {
    let (commands, received) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let (chunks, mut output) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let thread = tokio::task::spawn_blocking(move || {
        let mut output = Output { chunks };
        let written = write(received, &mut output).map_err(failed);
        // The reader may be gone.
        let report = |error: &Refusal| drop(output.chunks.blocking_send(Err(error.clone())));
        written.inspect_err(report)
    });
    (Zip { commands, thread }, stream::poll_fn(move |context| output.poll_recv(context)).boxed())
}

impl Zip {
    pub(super) async fn add(&self, path: &str, mut content: Body) -> Result<(), Refusal> {
        self.commands.send(Command::Begin(path.to_owned())).await.map_err(failed)?;
        while let Some(chunk) = content.try_next().await? {
            self.append(chunk).await?;
        }
        Ok(())
    }

    /// Extends the entry that was added last.
    pub(super) async fn append(&self, chunk: Bytes) -> Result<(), Refusal> {
        self.commands.send(Command::Append(chunk)).await.map_err(failed)
    }

    /// Adds `files` to the manifest and writes it.
    pub(super) async fn finish(self, manifest: Value) -> Result<(), Refusal> {
        self.commands.send(Command::Finish(manifest)).await.map_err(failed)?;
        self.thread.await.map_err(failed)?
    }
}

fn write(mut commands: mpsc::Receiver<Command>, output: &mut Output) -> Result<(), Error> {
    let mut archive = ZipArchiveWriter::new(BufWriter::with_capacity(CHUNK_BYTES, output));
    let mut commands = std::iter::from_fn(|| commands.blocking_recv()).peekable();
    let mut files = Vec::new();
    let mut manifest = loop {
        let path = match commands.next() {
            Some(Command::Begin(path)) => path,
            Some(Command::Finish(manifest)) => break manifest,
            Some(Command::Append(_)) | None => return Err("the archive is incomplete".into()),
        };
        let chunks = std::iter::from_fn(|| {
            let next = commands.next_if(|command| matches!(command, Command::Append(_)));
            if let Some(Command::Append(chunk)) = next { Some(chunk) } else { None }
        });
        files.push(write_entry(&mut archive, &path, chunks)?);
    };
    manifest["files"] = files.into();
    write_entry(&mut archive, "manifest.json", std::iter::once(format!("{manifest:#}\n").into()))?;
    Ok(archive.finish()?.flush()?)
}

/// Writes one entry and returns its description for the manifest.
fn write_entry(
    archive: &mut ZipArchiveWriter<impl Write>,
    path: &str,
    chunks: impl Iterator<Item = Bytes>,
) -> Result<Value, Error> {
    let now = rawzip::time::UtcDateTime::from_unix((unix_ms() / 1000).cast_signed());
    let entry = archive.new_file(path).compression_method(CompressionMethod::DEFLATE);
    let (mut entry, config) = entry.last_modified(now).start()?;
    // Most attachments are already compressed.
    let level = if path.starts_with("files/") { Compression::none() } else { Compression::fast() };
    let (mut writer, mut hash) =
        (config.wrap(DeflateEncoder::new(&mut entry, level)), Sha256::new());
    for chunk in chunks {
        hash.update(&chunk);
        writer.write_all(&chunk)?;
    }
    let (encoder, descriptor) = writer.finish()?;
    encoder.finish()?;
    let bytes = descriptor.uncompressed_size();
    entry.finish(descriptor)?;
    Ok(json!({"path": path, "bytes": bytes, "sha256": HEXLOWER.encode(&hash.finalize())}))
}

struct Output {
    chunks: mpsc::Sender<Result<Bytes, Refusal>>,
}

impl Write for Output {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        self.chunks.blocking_send(Ok(Bytes::copy_from_slice(chunk))).map_err(io::Error::other)?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn failed(reason: impl std::fmt::Display) -> Refusal {
    Refusal::new(ErrorCode::Internal, format!("failed to build the takeout: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_endless_entry_is_streamed_and_an_abandoned_archive_fails() {
        let (zip, mut output) = start();
        let endless = stream::repeat(Ok(Bytes::from(vec![7; CHUNK_BYTES]))).boxed();
        tokio::select! {
            _ = zip.add("files/endless", endless) => panic!("the entry has no end"),
            first = output.try_next() => assert!(first.unwrap().unwrap().starts_with(b"PK")),
        }
        drop(zip);
        let rest: Vec<_> = output.collect().await;
        assert!(rest.len() <= 4 * QUEUED_CHUNKS_MAX && rest.last().unwrap().is_err());
    }
}
