//! Sends requests to a zone's cluster, subject to the zone's egress rules.

use std::path::Path;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode, Uri};
use serde_json::Value;
use service::{Egress, StartError, UrlSource};
use wire::ZoneId;

use crate::config::Cluster;
use crate::engine::{EngineError, unavailable};

#[derive(Clone)]
pub(super) struct Client {
    egress: Egress,
    zone: ZoneId,
    url: String,
    authorization: Option<HeaderValue>,
}

impl Client {
    pub(super) fn new(
        egress: &Egress,
        config_dir: &Path,
        zone: ZoneId,
        cluster: &Cluster,
    ) -> Result<Self, StartError> {
        let invalid = |reason: String| StartError(format!("search.opensearch: {reason}"));
        let url = cluster.url.trim_end_matches('/').to_owned();
        if !url.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https"))) {
            return Err(invalid("url must start with https:// or http://".into()));
        }
        let mut authorization = None;
        if let Some(file) = &cluster.credentials_file {
            let credentials = config::text::read(config_dir.join(file))
                .map_err(|error| invalid(format!("{}: {error}", file.display())))?;
            let basic = format!(
                "Basic {}",
                data_encoding::BASE64.encode(credentials.trim_ascii().as_bytes())
            );
            let value = HeaderValue::try_from(basic).expect("base64 is a valid header value");
            authorization.insert(value).set_sensitive(true);
        }
        Ok(Self { egress: egress.clone(), zone, url, authorization })
    }

    /// Sends a request. Returns `None` for a 404. An error contains only OpenSearch's error type,
    /// because the reason may quote a message or a query.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<Option<Value>, EngineError> {
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("{}/{path}", self.url))
            .header(CONTENT_TYPE, "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(body.into()).map_err(unavailable)?;
        let response =
            self.egress.send(self.zone, UrlSource::Operator, request).await.map_err(unavailable)?;
        let status = response.status();
        let reply: Value = serde_json::from_slice(response.body()).map_err(|_| {
            unavailable(format!("OpenSearch returned {status} with a non-JSON body"))
        })?;
        let kind = &reply["error"]["type"];
        // Another node may have created the index first.
        if status.is_success() || kind == "resource_already_exists_exception" {
            Ok(Some(reply))
        } else if status == StatusCode::NOT_FOUND {
            Ok(None)
        } else {
            Err(unavailable(format!("OpenSearch returned {status}, {kind}")))
        }
    }
}
