use bytes::Bytes;
use http::request::Builder;
use http::{Response, Uri};
use service::{Chosen, Egress, EgressError};
use wire::ZoneId;

use super::outcome::Failure;

/// Sends requests under the egress rules of one zone.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) egress: &'a Egress,
    pub(crate) zone: ZoneId,
}

impl Client<'_> {
    pub(super) async fn send(
        self,
        chosen: Chosen,
        head: Builder,
        body: impl Into<Bytes>,
    ) -> Result<Response<Bytes>, Failure> {
        let request = head.body(body.into()).map_err(|_| Failure::Rejected)?;
        self.egress.send(self.zone, chosen, request).await.map_err(|error| match error {
            EgressError::Refused(_) => Failure::Forbidden,
            EgressError::Failed(_) => Failure::Unavailable { retry_after: None },
        })
    }
}

/// Checks a server's URL from the config. The result has no trailing slash.
pub(super) fn base_url(url: &str) -> Result<String, String> {
    let is_absolute = url.parse::<Uri>().is_ok_and(|uri| uri.scheme().is_some());
    if is_absolute {
        Ok(url.trim_end_matches('/').to_owned())
    } else {
        Err(format!("{url} is no URL"))
    }
}
