//! Asks a virus scanner. Only a clear "clean" passes; without a verdict the file keeps `scanning`.

use std::io;

use futures_util::TryStreamExt as _;
use serde::Deserialize;
use service::{Body, Chosen, Site};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use wire::ErrorCode;
use wire::command::Refusal;

use crate::config::ScannerConfig;
use crate::inspect::OPAQUE;
use crate::shared::File;

/// An HTTP scanner gets the file from memory. A larger file cannot be announced.
pub(crate) const HTTP_BYTES_MAX: u64 = 128 << 20;
const CLAMD_REPLY_BYTES_MAX: u64 = 1024;

/// True without a scanner.
pub(crate) async fn is_clean(file: &File, content: Body) -> Result<bool, Refusal> {
    let site = &file.shared.site;
    let verdict = match &file.shared.config.scanner {
        None => Ok(true),
        Some(ScannerConfig::Clamd { host, port }) => {
            site.egress.check_host(file.zone, host)?;
            ask_clamd(site, host, *port, content).await
        }
        Some(ScannerConfig::Http { url }) => ask_http(file, url, content).await,
    };
    verdict.map_err(|error| Refusal::new(ErrorCode::HomeUnavailable, format!("scanner: {error}")))
}

/// `INSTREAM` of clamd(8).
async fn ask_clamd(site: &Site, host: &str, port: u16, mut content: Body) -> io::Result<bool> {
    let mut connected = Err(io::ErrorKind::NotFound.into());
    for address in site.net.lookup(host, port).await? {
        if connected.is_err() {
            connected = site.net.connect(address).await;
        }
    }
    let mut stream = connected?;
    let mut sent = stream.write_all(b"zINSTREAM\0").await;
    while sent.is_ok()
        && let Some(chunk) = content.try_next().await.map_err(io::Error::other)?
    {
        // An empty chunk would end the stream; `chunks` yields none.
        let frames =
            chunk.chunks(1 << 20).map(|it| [&(it.len() as u32).to_be_bytes(), it].concat());
        let frames = frames.collect::<Vec<_>>().concat();
        sent = stream.write_all(&frames).await;
    }
    // Past its size limit clamd answers and closes while we write. Read the answer even then.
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

async fn ask_http(file: &File, url: &str, content: Body) -> io::Result<bool> {
    let body = object_store::collect_bytes(content, None).await.map_err(io::Error::other)?;
    let request = http::Request::post(url)
        .header("content-type", OPAQUE)
        .header("hearth-media-id", file.id.to_string())
        .body(body)
        .map_err(io::Error::other)?;
    let sent = file.shared.site.egress.send(file.zone, Chosen::ByOperator, request).await;
    let response = sent.map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(io::Error::other(response.status().to_string()));
    }
    Ok(serde_json::from_slice::<Verdict>(response.body())?.clean)
}
