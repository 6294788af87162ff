//! Files, up and down, with one part in memory at a time. A broken line costs one part.
//!
//! The bytes go to signed URLs. These may be a bucket's, so they never get the user's token.

use std::io::{self, SeekFrom};
use std::time::Duration;

use ::http::{Method, Request, header, request};
use bytes::Bytes;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncSeek, AsyncSeekExt as _, AsyncWrite, AsyncWriteExt as _,
};
use tokio::time::{sleep, timeout};
use wire::client::media::{
    CreateMedia, MediaPayload, MediaState, Upload, UploadPart, UploadResponse,
};

use super::{Answer, Http, HttpError, encode};

const PART_BYTES: u64 = 2 * 1024 * 1024;
const PART_TIMEOUT: Duration = Duration::from_secs(300);
/// Of one part. Each further attempt has a fresh URL, perhaps at another edge.
const ATTEMPTS_MAX: u32 = 5;
const PAUSE: Duration = Duration::from_millis(500);

/// Why a file did not arrive. An unfinished upload expires by itself.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A request about the file failed.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The local source or target failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// One part failed again and again.
    #[error("the transfer broke off: {0}")]
    Broken(String),
    /// The mesh does not serve the file, for the reason with this code.
    #[error("the file is rejected: {0}")]
    Rejected(String),
}

impl Http {
    /// A file's description, with fresh URLs.
    ///
    /// # Errors
    /// [`HttpError`].
    pub async fn media(&self, id: &str) -> Result<MediaPayload, HttpError> {
        self.get(&format!("/v1/media/{}", encode(id))).await
    }

    /// Uploads a file, and waits without a deadline until a message may attach it. After each part,
    /// `progress` gets the bytes sent and all bytes.
    ///
    /// # Errors
    /// [`TransferError`].
    pub async fn upload(
        &self,
        name: &str,
        mut source: impl AsyncRead + AsyncSeek + Unpin,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<MediaPayload, TransferError> {
        let bytes = source.seek(SeekFrom::End(0)).await?;
        source.rewind().await?;
        let new = CreateMedia {
            name: name.to_owned(),
            content_type: "application/octet-stream".to_owned(),
            bytes,
            sha256: None,
            part_bytes: (bytes > PART_BYTES).then_some(PART_BYTES),
        };
        let UploadResponse { media_id, mut upload } = self.post("/v1/media", &new).await?;
        let path = format!("/v1/media/{}", encode(&media_id));
        let mut sent = 0;
        for index in 0..upload.parts.len().max(1) {
            let length = upload.parts.get(index).map_or(bytes, |part| part.bytes);
            let mut part = Vec::new();
            (&mut source).take(length).read_to_end(&mut part).await?;
            let (part, mut failures) = (Bytes::from(part), 0);
            while self.transfer(put(&upload, index), part.clone(), &mut failures).await?.is_none() {
                upload = self.get::<UploadResponse>(&format!("{path}/upload")).await?.upload;
            }
            sent += length;
            progress(sent, bytes);
        }
        loop {
            let media: MediaPayload =
                self.request(Method::POST, &format!("{path}/complete"), None).await?;
            match media.state {
                MediaState::Ready => return Ok(media),
                MediaState::Rejected => return Err(rejected(&media)),
                MediaState::Uploading | MediaState::Scanning => sleep(PAUSE).await,
            }
        }
    }

    /// Writes a file to `target`. `progress` is as in [`Http::upload`].
    ///
    /// # Errors
    /// [`TransferError`]. The target then has the file's beginning.
    pub async fn download(
        &self,
        id: &str,
        mut target: impl AsyncWrite + Unpin,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<(), TransferError> {
        let mut media = self.media(id).await?;
        let (mut received, mut failures) = (0, 0);
        while received < media.bytes {
            let end = media.bytes.min(received + PART_BYTES);
            let url = media.url.as_ref().ok_or_else(|| rejected(&media))?;
            let get =
                Request::get(url).header(header::RANGE, format!("bytes={received}-{}", end - 1));
            let Some(part) = self.transfer(get, Bytes::new(), &mut failures).await? else {
                media = self.media(id).await?;
                continue;
            };
            if part.len() as u64 != end - received {
                return Err(TransferError::Broken("the answer is not the range".to_owned()));
            }
            target.write_all(&part).await?;
            (received, failures) = (end, 0);
            progress(received, media.bytes);
        }
        Ok(target.flush().await?)
    }

    /// One attempt. None: it failed, and the next one is due now.
    async fn transfer(
        &self,
        request: request::Builder,
        body: Bytes,
        failures: &mut u32,
    ) -> Result<Option<Bytes>, TransferError> {
        let why = match timeout(PART_TIMEOUT, self.transport.send(request, body)).await {
            Ok(Answer::Said { status, body }) if status.is_success() => return Ok(Some(body)),
            Ok(Answer::Said { status, .. }) => format!("status {status}"),
            Ok(Answer::Nobody(why)) => why,
            Err(elapsed) => elapsed.to_string(),
        };
        *failures += 1;
        if *failures >= ATTEMPTS_MAX {
            return Err(TransferError::Broken(why));
        }
        sleep(PAUSE * *failures).await;
        Ok(None)
    }
}

fn put(upload: &Upload, index: usize) -> request::Builder {
    let url = upload.parts.get(index).map_or(&upload.url, |UploadPart { url, .. }| url);
    let request = Request::builder().method(upload.method.as_str()).uri(url);
    upload.headers.iter().fold(request, |request, (name, value)| request.header(name, value))
}

fn rejected(media: &MediaPayload) -> TransferError {
    TransferError::Rejected(media.reason.clone().unwrap_or_else(|| "not_ready".to_owned()))
}
