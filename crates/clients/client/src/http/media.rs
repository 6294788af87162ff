//! File uploads and downloads. Only one part is held in memory at a time, and only that part is
//! repeated after a connection failure.
//!
//! File data is transferred through signed URLs. These may point to an object store, so the user's
//! token is never sent to them.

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

use super::{CallResult, Http, HttpError, encode};

const PART_BYTES: u64 = 2 * 1024 * 1024;
const PART_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum attempts per part. Each retry uses a fresh URL, possibly at another edge.
const ATTEMPTS_MAX: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// An error from an upload or download. Unfinished uploads expire automatically.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// An API request for the file failed.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// Reading the local source or writing the local target failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// One part could not be transferred despite retries.
    #[error("the transfer failed: {0}")]
    Broken(String),
    /// The mesh does not serve the file. Contains the reason code.
    #[error("the file was rejected: {0}{hint}", hint = rejection_hint(.0))]
    Rejected(String),
}

impl Http {
    /// Fetches a file's metadata, with freshly signed URLs.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn media(&self, id: &str) -> Result<MediaPayload, HttpError> {
        self.get(&format!("/v1/media/{}", encode(id))).await
    }

    /// Uploads a file and waits, without a timeout, until it can be attached to a message. After
    /// each part, calls `progress` with the number of bytes sent and the total size.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn upload(
        &self,
        name: &str,
        mut source: impl AsyncRead + AsyncSeek + Unpin,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<MediaPayload, TransferError> {
        let bytes = source.seek(SeekFrom::End(0)).await?;
        source.rewind().await?;
        let request = CreateMedia {
            name: name.to_owned(),
            content_type: "application/octet-stream".to_owned(),
            bytes,
            sha256: None,
            part_bytes: (bytes > PART_BYTES).then_some(PART_BYTES),
        };
        let UploadResponse { media_id, mut upload } = self.post("/v1/media", &request).await?;
        let path = format!("/v1/media/{}", encode(&media_id));
        let mut sent = 0;
        for index in 0..upload.parts.len().max(1) {
            let length = upload.parts.get(index).map_or(bytes, |part| part.bytes);
            let mut part = Vec::new();
            (&mut source).take(length).read_to_end(&mut part).await?;
            let (part, mut failures) = (Bytes::from(part), 0);
            while self
                .transfer(part_request(&upload, index), part.clone(), &mut failures)
                .await?
                .is_none()
            {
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
                MediaState::Uploading | MediaState::Scanning => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Downloads a file into `target`. `progress` works as in [`Http::upload`].
    ///
    /// # Errors
    /// See [`TransferError`]. After an error, `target` may contain the beginning of the file.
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
                return Err(TransferError::Broken(
                    "the response does not match the requested range".to_owned(),
                ));
            }
            target.write_all(&part).await?;
            (received, failures) = (end, 0);
            progress(received, media.bytes);
        }
        Ok(target.flush().await?)
    }

    /// Makes one attempt to transfer a part. After a failure, waits out the backoff and returns
    /// `None` so that the caller retries.
    async fn transfer(
        &self,
        request: request::Builder,
        body: Bytes,
        failures: &mut u32,
    ) -> Result<Option<Bytes>, TransferError> {
        let reason = match timeout(PART_TIMEOUT, self.transport.send(request, body)).await {
            Ok(CallResult::Responded { status, body }) if status.is_success() => {
                return Ok(Some(body));
            }
            Ok(CallResult::Responded { status, .. }) => format!("status {status}"),
            Ok(CallResult::NoResponse(reason)) => reason,
            Err(elapsed) => elapsed.to_string(),
        };
        *failures += 1;
        if *failures >= ATTEMPTS_MAX {
            return Err(TransferError::Broken(reason));
        }
        sleep(RETRY_DELAY * *failures).await;
        Ok(None)
    }
}

fn part_request(upload: &Upload, index: usize) -> request::Builder {
    let url = upload.parts.get(index).map_or(&upload.url, |UploadPart { url, .. }| url);
    let request = Request::builder().method(upload.method.as_str()).uri(url);
    upload.headers.iter().fold(request, |request, (name, value)| request.header(name, value))
}

fn rejection_hint(reason: &str) -> &'static str {
    match reason {
        "location_not_removable" => "; to send it with its location, put it in a ZIP archive",
        _ => "",
    }
}

fn rejected(media: &MediaPayload) -> TransferError {
    TransferError::Rejected(media.reason.clone().unwrap_or_else(|| "not_ready".to_owned()))
}
