//! Passes an HTTP request on to a service. The edge checks token, zone, rate and pace; it knows
//! nothing of what the request means, and keeps nothing of it.

use std::sync::Arc;

use axum::extract::{FromRequestParts as _, Path, Request};
use axum::handler::Handler;
use axum::response::{IntoResponse as _, Response};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use http::request::Parts;
use shard_client::calls::{self, Body};
use wire::command::Refusal;
use wire::service::{CallHead, Caller, locate};
use wire::{ErrorCode, TenantId};

use crate::admission::min_rate::{MinRate, ReadProgress};
use crate::admission::{Endpoint, residency};
use crate::auth::actor_of;
use crate::extract;
use crate::extract::authenticate::{authenticate, mark_authenticated};
use crate::problem::Refused;
use crate::problem::internal;
use crate::shared::Shared;

/// The request headers that a service sees.
const HEADERS: [&str; 5] =
    ["content-length", "content-range", "content-type", "idempotency-key", "range"];

/// The longest reply that does not stream.
const REPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Turns the body of a service's reply into the client's. None: it is malformed.
type Rewrite = fn(&Shared, &TenantId, &[u8]) -> Option<Vec<u8>>;

/// The handler of a route that a service answers.
#[derive(Clone, Copy)]
pub(super) struct Forward {
    service: &'static str,
    operation: &'static str,
    has_token: bool,
    is_streaming: bool,
    rewrite: Option<Rewrite>,
}

pub(super) fn forward(service: &'static str, operation: &'static str) -> Forward {
    Forward { service, operation, has_token: true, is_streaming: false, rewrite: None }
}

impl Forward {
    /// The first parameter of the path is a [locator](wire::service::locator), which the service
    /// checks.
    pub(super) fn without_token(self) -> Self {
        Self { has_token: false, ..self }
    }

    /// Bodies pass through as they come, and the service limits their size.
    pub(super) fn streaming(self) -> Self {
        Self { is_streaming: true, ..self }
    }

    /// The edge adds to the reply what only it can make.
    pub(super) fn rewritten(self, rewrite: Rewrite) -> Self {
        Self { rewrite: Some(rewrite), ..self }
    }

    async fn handle(self, request: Request, shared: Arc<Shared>) -> Result<Response, Refused> {
        let (mut parts, body) = request.into_parts();
        let head = self.admit(&mut parts, &shared).await?;
        let (tenant, min_rate) = (head.tenant.clone(), MinRate::for_body(&shared.env.limits));
        let body = if self.is_streaming {
            with_min_rate(body, min_rate)
        } else {
            calls::body(extract::read(Request::new(body), min_rate).await?)
        };
        let mut reply = calls::call(&shared.env.world, &shared.env.mesh, head, body).await?;
        mark_authenticated(&parts.extensions);
        let body = if self.is_streaming {
            axum::body::Body::from_stream(reply.body)
        } else {
            let body = calls::read(&mut reply.body, REPLY_BYTES_MAX).await?;
            match self.rewrite {
                Some(rewrite) => rewrite(&shared, &tenant, &body).ok_or_else(internal)?.into(),
                None => body.into(),
            }
        };
        let response = Response::builder().status(reply.status);
        let response =
            reply.headers.into_iter().fold(response, |it, (name, value)| it.header(name, value));
        response.body(body).map_err(|_| internal().into())
    }

    async fn admit(self, parts: &mut Parts, shared: &Arc<Shared>) -> Result<CallHead, Refused> {
        let path = Path::<Vec<String>>::from_request_parts(parts, shared).await;
        let Path(path) = path.map_err(|_| Refused::bad_request("a path that cannot be read"))?;
        let (tenant, region, caller) = if self.has_token {
            let claims =
                authenticate(shared, Endpoint::Api, &parts.headers, &parts.extensions).await?;
            let roles = claims.roles.iter().map(Into::into).collect();
            let caller = Caller { actor: actor_of(&claims), roles };
            (claims.tenant, None, Some(caller))
        } else {
            let located = path.first().and_then(|locator| locate(locator));
            let (tenant, region, _) = located
                .filter(|(tenant, ..)| shared.env.world.tenancy(tenant).is_some())
                .ok_or_else(|| Refused::new(ErrorCode::NotFound, "no such path"))?;
            residency::check(&shared.env, Endpoint::Api, &tenant)?;
            (tenant, region, None)
        };
        let header = |name: &str| {
            Some((name.to_owned(), parts.headers.get(name)?.to_str().ok()?.to_owned()))
        };
        Ok(CallHead {
            caller,
            region,
            path,
            query: parts.uri.query().unwrap_or_default().to_owned(),
            headers: HEADERS.into_iter().filter_map(header).collect(),
            public_url: shared.env.public_url.clone(),
            ..CallHead::new(self.service, self.operation, tenant)
        })
    }
}

impl Handler<(), Arc<Shared>> for Forward {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, shared: Arc<Shared>) -> Self::Future {
        Box::pin(async move { self.handle(request, shared).await.into_response() })
    }
}

/// Fails when the client sends too slowly.
fn with_min_rate(body: axum::body::Body, min_rate: MinRate) -> Body {
    let start = (body.into_data_stream(), ReadProgress::begin());
    let chunks = stream::try_unfold(start, move |(mut chunks, mut progress)| async move {
        match tokio::time::timeout_at(progress.deadline(min_rate), chunks.next()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(chunk))) => {
                progress.note(chunk.len());
                Ok(Some((chunk, (chunks, progress))))
            }
            Ok(Some(Err(_))) | Err(_) => {
                Err(Refusal::new(ErrorCode::BadRequest, "the body broke off, or came too slowly"))
            }
        }
    });
    chunks.boxed()
}
