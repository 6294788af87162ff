//! A key in AWS KMS, used through its `Encrypt` and `Decrypt` actions. Credentials and request
//! signing are those of the S3 client.

use std::fmt;

use boxed_async::boxed_async;
use data_encoding::BASE64;
use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use objects::Connector;
use serde_json::{Value, json};
use service::UrlSource;

use super::{KmsKey, ProviderError};

pub(super) struct AwsKey {
    key_id: String,
    region: String,
    endpoint: String,
    credentials: AwsCredentialProvider,
    connector: Connector,
}

impl AwsKey {
    pub(super) fn new(
        key_id: String,
        region: String,
        endpoint: Option<String>,
        connector: Connector,
    ) -> Result<Self, ProviderError> {
        let endpoint = endpoint.unwrap_or_else(|| format!("https://kms.{region}.amazonaws.com/"));
        if endpoint.parse::<http::Uri>()?.scheme().is_none() {
            return Err(format!("the endpoint {endpoint} must start with https://").into());
        }
        // `object_store` exposes its credential chain only through a bucket client.
        let client = AmazonS3Builder::from_env()
            .with_bucket_name("unused")
            .with_region(&region)
            .with_retry(RetryConfig { max_retries: 1, ..RetryConfig::default() })
            .with_http_connector(connector.clone())
            .build()?;
        Ok(Self { key_id, region, endpoint, credentials: client.credentials().clone(), connector })
    }

    /// Sends `bytes` in the field `input`, and returns the field `output` of the response.
    async fn call(
        &self,
        [action, input, output]: [&str; 3],
        context: &str,
        bytes: &[u8],
    ) -> Result<Vec<u8>, ProviderError> {
        let mut body = json!({"KeyId": self.key_id, "EncryptionContext": {"hearth": context}});
        body[input] = BASE64.encode(bytes).into();
        let body = body.to_string();
        let credential = self.credentials.get_credential().await?;
        let mut request = http::Request::post(&self.endpoint)
            .header("content-type", "application/x-amz-json-1.1")
            .header("x-amz-target", format!("TrentService.{action}"))
            .body(HttpRequestBody::from(body.clone()))?;
        AwsAuthorizer::new(&credential, "kms", &self.region).try_authorize(&mut request, None)?;
        let Connector { egress, zone } = &self.connector;
        let response =
            egress.send(*zone, UrlSource::Operator, request.map(|_| body.into())).await?;
        let reply: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let text = |name: &str| reply[name].as_str().unwrap_or_default();
        if !response.status().is_success() {
            let reason = format!("{} {} {}", response.status(), text("__type"), text("message"));
            return Err(reason.trim_end().into());
        }
        Ok(BASE64.decode(text(output).as_bytes())?)
    }
}

#[boxed_async]
impl KmsKey for AwsKey {
    async fn wrap_key(&self, context: &str, key: &[u8]) -> Result<Vec<u8>, ProviderError> {
        self.call(["Encrypt", "Plaintext", "CiphertextBlob"], context, key).await
    }

    async fn unwrap_key(&self, context: &str, wrapped: &[u8]) -> Result<Vec<u8>, ProviderError> {
        self.call(["Decrypt", "CiphertextBlob", "Plaintext"], context, wrapped).await
    }
}

impl fmt::Display for AwsKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AWS KMS key {} in {}", self.key_id, self.region)
    }
}
