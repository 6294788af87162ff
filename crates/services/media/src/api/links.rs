//! Creates all media URLs: presigned bucket URLs, or edge URLs with a ticket.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use objects::failed;
use objects::verified::FAILOVER_TIMEOUT;
use serde::Deserialize;
use service::Call;
use tasks::clock::unix_ms;
use tokio::time::timeout;
use url::Url;
use wire::client::media::{MediaPayload, MediaState, Upload, UploadPart, UploadResponse};
use wire::command::Refusal;
use wire::service::locator;

use crate::inspect::OPAQUE;
use crate::record::{Record, State, WHOLE};
use crate::shared::{File, not_found};
use crate::ticket::{Action, Ticket, Variant, holder};

/// A presigned download bypasses the service, so the object is verified for each URL. A larger one
/// is downloaded through the edge, which verifies it on the way.
const PRESIGNED_BYTES_MAX: u64 = 8 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    /// Whether the URLs point to the edge even if the file is stored in a bucket.
    #[serde(default)]
    proxy: bool,
}

pub(super) struct Links<'a> {
    file: &'a File,
    proxy: bool,
    edge_url: String,
    holder: u32,
    expires_at_ms: u64,
}

impl<'a> Links<'a> {
    pub(super) fn new(file: &'a File, call: &Call) -> Result<Self, Refusal> {
        let Parameters { proxy } = call.parameters()?;
        Ok(Self {
            file,
            proxy,
            edge_url: call.head.public_url.trim_end_matches('/').to_owned(),
            holder: holder(&call.actor()?.user),
            expires_at_ms: unix_ms() + u64::from(file.shared.config.url_ttl_s) * 1000,
        })
    }

    pub(super) async fn upload(
        &self,
        record: &Record,
        uploaded: &BTreeMap<u64, u64>,
    ) -> Result<UploadResponse, Refusal> {
        let mut parts = Vec::new();
        for (number, range) in record.parts() {
            let (offset, bytes) = (range.start, range.end - range.start);
            let url = self.url(record, Action::Write(number)).await?;
            parts.push(UploadPart {
                offset,
                bytes,
                url,
                uploaded: uploaded.get(&number) == Some(&bytes),
            });
        }
        let headers = BTreeMap::from([("content-type".to_owned(), OPAQUE.to_owned())]);
        let (url, expires_at_ms) =
            (self.url(record, Action::Write(WHOLE)).await?, self.expires_at_ms);
        let upload = Upload { method: Method::PUT.to_string(), url, headers, expires_at_ms, parts };
        Ok(UploadResponse { media_id: self.file.id.to_string(), upload })
    }

    pub(super) async fn describe(&self, record: &Record) -> Result<MediaPayload, Refusal> {
        let (state, reason) = match record.state {
            State::Uploading => (MediaState::Uploading, None),
            State::Scanning => (MediaState::Scanning, None),
            State::Ready(_) => (MediaState::Ready, None),
            State::Rejected(reason) => (MediaState::Rejected, Some(reason.code().to_owned())),
        };
        let (declared, content) = (&record.declared, record.content());
        let (width, height) = content.and_then(|content| content.size).unzip();
        let (mut url, mut thumbnail_url) = (None, None);
        if content.is_some() {
            url = Some(self.url(record, Action::Read(Variant::Full)).await?);
        }
        if content.is_some_and(|content| content.image.is_some()) {
            thumbnail_url = Some(self.url(record, Action::Read(Variant::Thumbnail)).await?);
        }
        Ok(MediaPayload {
            media_id: self.file.id.to_string(),
            state,
            name: declared.name.clone(),
            content_type: content.map_or(&declared.content_type, |it| &it.content_type).clone(),
            bytes: content.map_or(declared.bytes, |content| content.bytes),
            sha256: content.map(|content| content.checksums.sha256.clone()),
            width,
            height,
            duration_ms: content.and_then(|content| content.duration_ms),
            url,
            thumbnail_url,
            expires_at_ms: content.map(|_| self.expires_at_ms),
            reason,
        })
    }

    async fn url(&self, record: &Record, action: Action) -> Result<String, Refusal> {
        let File { shared, tenant, zone, id, .. } = self.file;
        let Some(url) = self.presigned_url(record, action).await? else {
            let ticket =
                Ticket { id: *id, action, expires_at_ms: self.expires_at_ms, holder: self.holder };
            // The URL of a replicated file names no region, so that it survives the loss of one.
            let is_single = record.content().is_none_or(|content| content.replicas.is_empty());
            let region =
                (is_single && self.file.bucket(id.region()).is_none()).then(|| id.region());
            let ticket = locator(tenant, region, &ticket.sign(&record.key));
            let ticket = shared.context.known_urls.issue(&ticket);
            return Ok(format!("{}/v1/blobs/{ticket}", self.edge_url));
        };
        shared.context.egress.check_host(*zone, url.host_str().unwrap_or_default())?;
        Ok(url.into())
    }

    /// Returns the bucket's own URL, or `None` if the client must go through the edge.
    async fn presigned_url(&self, record: &Record, action: Action) -> Result<Option<Url>, Refusal> {
        let regions = self.file.regions(record.content());
        let bucket = regions.first().and_then(|it| self.file.bucket(*it)).filter(|_| !self.proxy);
        let Some(bucket) = bucket else { return Ok(None) };
        // An upload URL is returned only by a request that checks the bucket's format.
        let Some(signer) = bucket.unchecked().url_signer() else { return Ok(None) };
        let File { shared, keys, .. } = self.file;
        let ttl = Duration::from_secs(shared.config.url_ttl_s.into());
        match action {
            Action::Write(part) => {
                let bytes = record.part_bytes(part).ok_or_else(not_found)?;
                signer.sign_put(&keys.part(part), bytes, ttl).await.map_err(failed)
            }
            Action::Read(variant) => {
                let content = record.content().ok_or_else(not_found)?;
                let key = keys.object(&content.attempt, variant);
                let checksums = content.checksums_of(variant).ok_or_else(not_found)?.clone();
                if checksums.bytes > PRESIGNED_BYTES_MAX {
                    return Ok(None);
                }
                let storage = bucket.unchecked();
                let check = async {
                    let bytes = checksums.bytes;
                    let verified = storage.verify(key.clone(), checksums);
                    let (size, ()) = tokio::try_join!(storage.size(&key), verified)?;
                    Ok::<_, Refusal>(size == bytes)
                };
                // A download through the edge is verified, and can use another replica.
                if timeout(FAILOVER_TIMEOUT, Box::pin(check)).await != Ok(Ok(true)) {
                    return Ok(None);
                }
                signer.sign_get(&key, ttl).await.map(Some).map_err(failed)
            }
        }
    }
}
