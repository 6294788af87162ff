//! Sends files to a virus scanner. Only an explicit "clean" result passes. Without a result, the
//! file stays in `scanning`.

use std::io;

use futures_util::TryStreamExt as _;
use serde::Deserialize;
use service::{Body, ServiceContext, UrlSource};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use wire::ErrorCode;
use wire::command::Refusal;

use crate::config::ScannerConfig;
use crate::inspect::OPAQUE;
use crate::shared::File;

/// Maximum file size with an HTTP scanner, which is sent the file from memory. Larger uploads are
/// rejected at creation.
pub(crate) const HTTP_BYTES_MAX: u64 = 128 << 20;
const CLAMD_REPLY_BYTES_MAX: u64 = 1024;

/// Scans the file. Returns `true` if no scanner is configured.
pub(crate) async fn is_clean(file: &File, content: Body) -> Result<bool, Refusal> {
    let context = &file.shared.context;
    let verdict = match &file.shared.config.scanner {
        None => Ok(true),
        Some(ScannerConfig::Clamd { host, port }) => {
            context.egress.check_host(file.zone, host)?;
            scan_with_clamd(context, host, *port, content).await
        }
        Some(ScannerConfig::Http { url }) => scan_with_http(file, url, content).await,
    };
    verdict.map_err(|error| Refusal::new(ErrorCode::HomeUnavailable, format!("scanner: {error}")))
}

/// Scans the content with the `INSTREAM` command of clamd(8).
async fn scan_with_clamd(
    context: &ServiceContext,
    host: &str,
    port: u16,
    mut content: Body,
) -> io::Result<bool> {
    let addresses = context.net.lookup(host, port).await?;
    let mut stream = context.net.connect_any(&addresses).await?;
    let mut sent = stream.write_all(b"zINSTREAM\0").await;
    while sent.is_ok()
        && let Some(chunk) = content.try_next().await.map_err(io::Error::other)?
    {
        // An empty chunk would end the stream, but `chunks` never yields one.
        let frames =
            chunk.chunks(1 << 20).map(|it| [&(it.len() as u32).to_be_bytes(), it].concat());
        let frames = frames.collect::<Vec<_>>().concat();
        sent = stream.write_all(&frames).await;
    }
    // Above its size limit, clamd responds and closes the connection while we are still writing, so
    // read the response even after a write error.
    let sent = sent.and(stream.write_all(&[0; 4]).await);
    let mut reply = Vec::new();
    BufReader::new(stream.take(CLAMD_REPLY_BYTES_MAX)).read_until(0, &mut reply).await?;
    if reply.ends_with(b" FOUND\0") || reply.starts_with(b"INSTREAM size limit exceeded") {
        return Ok(false);
    }
    sent?;
    if reply != b"stream: OK\0" {
        return Err(io::Error::other(String::from_utf8_lossy(&reply).into_owned()));
    }
    Ok(true)
}

#[derive(Deserialize)]
struct Verdict {
    clean: bool,
}

async fn scan_with_http(file: &File, url: &str, content: Body) -> io::Result<bool> {
    let body = object_store::collect_bytes(content, None).await.map_err(io::Error::other)?;
    let request = http::Request::post(url)
        .header("content-type", OPAQUE)
        .header("hearth-media-id", file.id.to_string())
        .body(body)
        .map_err(io::Error::other)?;
    let sent = file.shared.context.egress.send(file.zone, UrlSource::Operator, request).await;
    let response = sent.map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(io::Error::other(response.status().to_string()));
    }
    Ok(serde_json::from_slice::<Verdict>(response.body())?.clean)
}
