//! Buckets on S3, GCS and Azure. Every request goes through the egress client and is subject to the
//! rules of the bucket's zone.

mod length;
mod lock;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use boxed_async::boxed_async;
use http::Method;
use http_body_util::BodyExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{ClientOptions, RetryConfig};
use service::{Egress, EgressError, ServiceContext, UrlSource};
use url::Url;
use wire::{RegionId, ZoneId};

use super::{Backend, Bucket, BucketConfig, Storage, UrlSigner};
use lock::S3Lock;

/// Timeout for receiving the response headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

type OpenError = Box<dyn std::error::Error>;

pub(super) fn open_all(
    context: &ServiceContext,
    configs: &[BucketConfig],
) -> Result<HashMap<(ZoneId, RegionId), Bucket>, String> {
    let mut buckets = HashMap::new();
    for config in configs {
        let location = context
            .world
            .zone_by_name(&config.zone)
            .zip(context.world.region_by_name(&config.region));
        let Some((zone, region)) =
            location.filter(|(zone, region)| zone.regions.contains(&region.id))
        else {
            return Err(format!(
                "{config:?}: the world has no such zone, or the region is not part of it"
            ));
        };
        if !zone.regions.contains(&context.node.region) {
            continue;
        }
        let connector = Connector { egress: context.egress.clone(), zone: zone.id };
        let storage = open(config, connector).map_err(|error| format!("{config:?}: {error}"))?;
        let storage = storage.with_keys(context.store.zone_keys(zone.id));
        let bucket = Bucket::new(config.url.clone(), context.mesh_id, storage);
        if buckets.insert((zone.id, region.id), bucket).is_some() {
            return Err(format!("{config:?} is configured twice"));
        }
    }
    Ok(buckets)
}

pub(super) fn open(
    config: &BucketConfig,
    connector: impl HttpConnector,
) -> Result<Storage, OpenError> {
    let client = connector.connect(&ClientOptions::new())?;
    // A macro is needed because the builders have the same methods but no common trait.
    macro_rules! build {
        ($builder:expr, $signer:ident) => {{
            let retry = RetryConfig { max_retries: 3, ..RetryConfig::default() };
            let mut builder = $builder.with_url(&config.url).with_retry(retry);
            for (key, value) in &config.options {
                builder = builder.with_config(key.parse()?, value);
            }
            let store = Arc::new(builder.with_http_connector(connector).build()?);
            let backend = Backend::Bucket(Arc::new($signer(store.clone())));
            (Storage { objects: store.clone(), backend, lock: None, keys: None }, store)
        }};
    }
    match config.url.split_once("://") {
        Some(("s3", _)) => {
            // Objects are deleted one at a time, and some compatible servers reject `DeleteObjects`.
            let builder = AmazonS3Builder::from_env().with_disable_bulk_delete(true);
            let (storage, store) = build!(builder, S3Signer);
            Ok(Storage { lock: Some(Arc::new(S3Lock { store, client })), ..storage })
        }
        Some(("gs", _)) => Ok(build!(GoogleCloudStorageBuilder::from_env(), DownloadSigner).0),
        Some(("az", _)) => Ok(build!(MicrosoftAzureBuilder::from_env(), DownloadSigner).0),
        _ => Err("url must start with s3://, gs:// or az://".into()),
    }
}

/// Returns whether a key configures the provider of a URL.
pub(super) fn is_option(url: &str, key: &str) -> bool {
    match (url.split("://").next(), key.split('_').next()) {
        (Some("s3"), Some("aws")) => key.parse::<AmazonS3ConfigKey>().is_ok(),
        (Some("gs"), Some("google")) => key.parse::<GoogleConfigKey>().is_ok(),
        (Some("az"), Some("azure")) => key.parse::<AzureConfigKey>().is_ok(),
        _ => false,
    }
}

struct S3Signer(Arc<AmazonS3>);

#[boxed_async]
impl UrlSigner for S3Signer {
    async fn sign_get(&self, key: &Path, ttl: Duration) -> object_store::Result<Url> {
        self.0.signed_url(Method::GET, key, ttl).await
    }

    async fn sign_put(
        &self,
        key: &Path,
        bytes: u64,
        ttl: Duration,
    ) -> object_store::Result<Option<Url>> {
        let url = self.0.signed_url(Method::PUT, key, ttl).await?;
        let credential = self.0.credentials().get_credential().await?;
        Ok(length::sign(url, &credential, bytes))
    }
}

/// Signs only downloads. Uploads go through an edge, which enforces their length.
struct DownloadSigner<S>(Arc<S>);

#[boxed_async]
impl<S: Signer> UrlSigner for DownloadSigner<S> {
    async fn sign_get(&self, key: &Path, ttl: Duration) -> object_store::Result<Url> {
        self.0.signed_url(Method::GET, key, ttl).await
    }

    async fn sign_put(&self, _: &Path, _: u64, _: Duration) -> object_store::Result<Option<Url>> {
        Ok(None)
    }
}

/// Sends the requests of an `object_store` client through a zone's egress rules.
#[derive(Clone)]
pub struct Connector {
    pub egress: Egress,
    pub zone: ZoneId,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "egress of {:?}", self.zone)
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
        let sent = self.egress.stream(self.zone, UrlSource::Operator, request);
        let response = tokio::time::timeout(REQUEST_TIMEOUT, sent)
            .await
            .map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?
            .map_err(|error| match error {
                EgressError::Refused(refusal) => HttpError::new(HttpErrorKind::Unknown, refusal),
                // `object_store` retries errors of this kind.
                EgressError::Failed(reason) => {
                    HttpError::new_boxed(HttpErrorKind::Request, reason.into())
                }
            })?;
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
