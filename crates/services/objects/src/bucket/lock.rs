//! Versions and [S3 Object Lock]. `object_store` has no API for locks or versions, so this module uses it only
//! to sign the requests.
//!
//! [S3 Object Lock]: https://docs.aws.amazon.com/AmazonS3/latest/userguide/object-lock.html

use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use data_encoding::BASE64;
use http::{HeaderName, Method, StatusCode};
use object_store::aws::AmazonS3;
use object_store::client::{HttpClient, HttpResponse};
use object_store::signer::{SignedUrlOptions, Signer as _};
use ring::digest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use wire::command::Refusal;

use super::REQUEST_TIMEOUT;
use crate::{ObjectLock, Path, failed, unavailable};

const NAMESPACE: &str = r#"xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#;
/// A request that changes a lock must have a checksum.
const CHECKSUM: HeaderName = HeaderName::from_static("x-amz-checksum-sha256");

pub(super) struct S3Lock {
    pub(super) store: Arc<AmazonS3>,
    pub(super) client: HttpClient,
}

/// One page of a `ListObjectVersions` response.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Versions {
    #[serde(default)]
    version: Vec<Version>,
    #[serde(default)]
    delete_marker: Vec<Version>,
    is_truncated: bool,
    #[serde(default)]
    next_key_marker: String,
    #[serde(default)]
    next_version_id_marker: String,
}

/// A `GetBucketVersioning` response. A bucket that was never versioned has no status.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Versioning {
    #[serde(default)]
    status: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    key: String,
    version_id: String,
    is_latest: Option<bool>,
}

#[boxed_async]
impl ObjectLock for S3Lock {
    async fn hold(&self, key: &Path) -> Result<(), Refusal> {
        self.send(Method::PUT, key, &[("legal-hold", "")], legal_hold("ON")).await.map(drop)
    }

    async fn retain(&self, key: &Path, period: Duration) -> Result<(), Refusal> {
        let until = Duration::from_millis(tasks::clock::unix_ms()) + period;
        let until = jiff::Timestamp::from_second(until.as_secs().cast_signed());
        let until = until.map_err(|error| unavailable(&error))?;
        let body = format!(
            "<Retention {NAMESPACE}><Mode>COMPLIANCE</Mode>\
             <RetainUntilDate>{until}</RetainUntilDate></Retention>"
        );
        self.send(Method::PUT, key, &[("retention", "")], body).await.map(drop)
    }

    async fn destroy(&self, prefix: &Path) -> Result<(), Refusal> {
        let prefix = format!("{prefix}/");
        loop {
            let page: Versions = self.get(&[("versions", ""), ("prefix", &prefix)]).await?;
            // Servers backed by a file system also list directories.
            for version in page.version.iter().filter(|it| !it.key.ends_with('/')) {
                let query = [("legal-hold", ""), ("versionId", version.version_id.as_str())];
                self.send(Method::PUT, &version.path()?, &query, legal_hold("OFF")).await?;
                self.delete(version).await?;
            }
            for marker in &page.delete_marker {
                self.delete(marker).await?;
            }
            if !page.is_truncated {
                return Ok(());
            }
        }
    }

    async fn destroy_earlier_versions(&self, prefix: &Path) -> Result<(), Refusal> {
        if !self.is_versioned().await? {
            return Ok(());
        }
        let prefix = format!("{prefix}/");
        let query = [("versions", ""), ("prefix", prefix.as_str())];
        let mut page: Versions = self.get(&query).await?;
        loop {
            // The next page is read first, because it starts at a version of this one.
            let mut next = None;
            if page.is_truncated {
                let markers = [
                    ("key-marker", page.next_key_marker.as_str()),
                    ("version-id-marker", page.next_version_id_marker.as_str()),
                ];
                next = Some(self.get(&[query, markers].concat()).await?);
            }
            // Delete markers have no content, and deleting one could bring an object back.
            for version in page.version.iter().filter(|it| it.is_latest == Some(false)) {
                self.delete(version).await?;
            }
            let Some(next) = next else { return Ok(()) };
            page = next;
        }
    }
}

impl S3Lock {
    /// Returns whether versioning has ever been enabled. Some servers do not implement it.
    async fn is_versioned(&self) -> Result<bool, Refusal> {
        let query = [("versioning", "")];
        let response = self.request(Method::GET, &Path::default(), &query, String::new()).await?;
        if response.status() == StatusCode::NOT_IMPLEMENTED {
            return Ok(false);
        }
        let versioning: Versioning = parse(&successful_body(response, &query).await?)?;
        Ok(!versioning.status.is_empty())
    }

    /// Requests information about the bucket.
    async fn get<T: DeserializeOwned>(&self, query: &[(&str, &str)]) -> Result<T, Refusal> {
        parse(&self.send(Method::GET, &Path::default(), query, String::new()).await?)
    }

    async fn delete(&self, version: &Version) -> Result<(), Refusal> {
        let query = [("versionId", version.version_id.as_str())];
        self.send(Method::DELETE, &version.path()?, &query, String::new()).await.map(drop)
    }

    async fn send(
        &self,
        method: Method,
        key: &Path,
        query: &[(&str, &str)],
        body: String,
    ) -> Result<Bytes, Refusal> {
        successful_body(self.request(method, key, query, body).await?, query).await
    }

    async fn request(
        &self,
        method: Method,
        key: &Path,
        query: &[(&str, &str)],
        body: String,
    ) -> Result<HttpResponse, Refusal> {
        let mut options = SignedUrlOptions::new().with_query(query.iter().copied());
        if !body.is_empty() {
            let hash = BASE64.encode(digest::digest(&digest::SHA256, body.as_bytes()).as_ref());
            options = options.with_signed_header(CHECKSUM, hash.parse().expect("Base64 is ASCII"));
        }
        let url = self.store.signed_url_opts(method.clone(), key, REQUEST_TIMEOUT, &options);
        let url = url.await.map_err(failed)?;
        let request = http::Request::builder().method(method).uri(url.as_str()).body(body.into());
        let mut request = request.map_err(|error| unavailable(&error))?;
        *request.headers_mut() = options.signed_headers;
        self.client.execute(request).await.map_err(|error| unavailable(&error))
    }
}

async fn successful_body(response: HttpResponse, query: &[(&str, &str)]) -> Result<Bytes, Refusal> {
    let status = response.status();
    if !status.is_success() {
        let message = format!(
            "the bucket answered a request for {} with {status}; check its permissions, \
             and that no version is locked by a default retention",
            query.first().map_or("", |(name, _)| name)
        );
        return Err(Refusal { message: message.clone(), ..unavailable(&message) });
    }
    response.into_body().bytes().await.map_err(|error| unavailable(&error))
}

fn parse<T: DeserializeOwned>(xml: &[u8]) -> Result<T, Refusal> {
    quick_xml::de::from_reader(xml).map_err(|error| unavailable(&error))
}

impl Version {
    fn path(&self) -> Result<Path, Refusal> {
        Path::parse(&self.key).map_err(|error| unavailable(&error))
    }
}

fn legal_hold(status: &str) -> String {
    format!("<LegalHold {NAMESPACE}><Status>{status}</Status></LegalHold>")
}
