//! Forwards an HTTP request to a service. The edge checks the token, zone, rate limit and minimum
//! data rate, but neither interprets nor stores the request.

use std::sync::Arc;

use axum::extract::{FromRequestParts as _, Path, Request};
use axum::handler::Handler;
use axum::response::{IntoResponse as _, Response};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use http::request::Parts;
use shard_client::calls::{self, Body};
use telemetry::trace::{Kind, Span, Value};
use wire::command::Refusal;
use wire::service::{
    CREATION_HEADER, CallHead, Caller, ERASED_HEADER, MESSAGES_HEADER, parse_locator,
};
use wire::{ErrorCode, TenantId};

use super::creations::Attempt;
use crate::admission::Endpoint;
use crate::admission::min_rate::{MinRate, ReadProgress};
use crate::admission::pacing::RequestWeight;
use crate::admission::requests::RequestPermits;
use crate::auth::actor_of;
use crate::extract;
use crate::extract::authenticate::{
    AdmitsErased, AdmitsOfficers, authenticate_request, mark_authenticated,
};
use crate::problem::Refused;
use crate::problem::internal;
use crate::shared::Shared;

/// The request headers that are forwarded.
const HEADERS: [&str; 5] =
    ["content-length", "content-range", "content-type", "idempotency-key", "range"];

/// Maximum size of a reply that is not streamed.
const REPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Transforms the body of a service's reply.
type Rewrite = fn(&Shared, &TenantId, &[u8]) -> Result<Vec<u8>, Refusal>;

/// The handler for a route that a service implements.
#[derive(Clone, Copy)]
pub(super) struct Forward {
    service: &'static str,
    operation: &'static str,
    has_token: bool,
    is_streaming: bool,
    is_send: bool,
    needs_devices: bool,
    is_granting: bool,
    is_creating: bool,
    own_erasure: Option<OwnErasure>,
    officers: Option<AdmitsOfficers>,
    weight: RequestWeight,
    rewrite: Option<Rewrite>,
}

/// The relation of a route to its caller's own erasure.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnErasure {
    Reads,
    Creates,
}

pub(super) fn forward(service: &'static str, operation: &'static str) -> Forward {
    Forward {
        service,
        operation,
        has_token: true,
        is_streaming: false,
        is_send: false,
        needs_devices: false,
        is_granting: false,
        is_creating: false,
        own_erasure: None,
        officers: None,
        weight: RequestWeight::SERVICE_CALL,
        rewrite: None,
    }
}

impl Forward {
    /// Skips token authentication. The first path parameter is a [locator](wire::service::locator),
    /// which the service verifies.
    pub(super) fn without_token(self) -> Self {
        Self { has_token: false, ..self }
    }

    /// Streams bodies in both directions. The service limits their size.
    pub(super) fn streaming(self) -> Self {
        Self { is_streaming: true, ..self }
    }

    /// Counts the posted messages against the tenant's send rate, and forwards the beginning of an
    /// oversized body instead of rejecting it.
    pub(super) fn sending(self) -> Self {
        Self { is_send: true, ..self }
    }

    /// Paces calls more strictly, because each connects to an external server.
    pub(super) fn with_egress(self) -> Self {
        Self { weight: RequestWeight::EGRESS_CALL, ..self }
    }

    /// Admits the admins and compliance officers of an erased tenant, or the tickets of the route.
    pub(super) fn for_officers(self) -> Self {
        Self { officers: Some(AdmitsOfficers), ..self }
    }

    /// Admits erased users, without their roles. The service shows them only their own erasure.
    pub(super) fn own_erasure(self, access: OwnErasure) -> Self {
        Self { own_erasure: Some(access), ..self }
    }

    /// Passes on the devices of the user whose takeout is requested, which only edges know.
    pub(super) fn with_devices(self) -> Self {
        Self { needs_devices: true, ..self }
    }

    /// Marks a route that creates or resumes something that outlives the caller's token.
    pub(super) fn granting(self) -> Self {
        Self { is_granting: true, ..self }
    }

    /// Passes on the [ID and secret](wire::service::Creation) of what the route creates.
    pub(super) fn creating(self) -> Self {
        Self { is_creating: true, ..self }
    }

    /// Transforms the reply before it is sent to the client.
    pub(super) fn rewritten(self, rewrite: Rewrite) -> Self {
        Self { rewrite: Some(rewrite), ..self }
    }

    async fn handle(self, request: Request, shared: Arc<Shared>) -> Result<Response, Refused> {
        let (mut parts, body) = request.into_parts();
        let mut head = self.admit(&mut parts, &shared).await?;
        let tenant = head.tenant.clone();
        let mut attempt = None;
        let body = if self.is_streaming {
            with_min_rate(body, MinRate::for_body(&shared.env.limits))
        } else {
            let body = extract::read(Request::from_parts(parts.clone(), body), &shared).await?;
            if self.needs_devices {
                Box::pin(super::devices::add_to_takeout(&shared, &mut head, &body)).await?;
            }
            if let Some(caller) = head.caller.as_ref().filter(|_| self.is_creating) {
                let text = String::from_utf8_lossy(&body);
                let request = format!("{} {:?} {text}", self.operation, head.path);
                let begin = Attempt::begin(&shared, &caller.actor, &parts.headers, &request);
                let begun = Box::pin(begin).await?;
                let creation = serde_json::to_string(&begun.creation).map_err(|_| internal())?;
                head.headers.push((CREATION_HEADER.to_owned(), creation));
                attempt = Some(begun);
            }
            calls::body(body)
        };
        if let Some(caller) = &mut head.caller
            && shared.auth.erased.rejects_user(&tenant, &caller.actor.user)
        {
            caller.roles.clear();
            head.headers.push((ERASED_HEADER.to_owned(), "1".to_owned()));
        }
        let rates = &shared.admission.rates;
        let secret = head.path.first().filter(|_| self.is_send);
        let post = secret.map(|secret| rates.begin_post(&tenant, secret)).transpose()?;
        let leaving =
            head.caller.as_ref().filter(|_| self.own_erasure == Some(OwnErasure::Creates));
        let leaving = leaving.map(|caller| caller.actor.user.clone());
        let mut span = Span::child_of(
            telemetry::trace::current(),
            "service.call",
            Kind::Client,
            &shared.env.node,
        );
        span.set("rpc.service", Value::Text(self.service));
        span.set("rpc.method", Value::Text(self.operation));
        let mut reply = calls::call(&shared.env.world, &shared.env.mesh, head, body).await?;
        shared.app_audit.record_reply(&tenant, &mut reply.headers).await?;
        if let Some(attempt) = attempt {
            Box::pin(attempt.complete(&shared)).await?;
        }
        if reply.headers.iter().any(|(name, _)| name == ERASED_HEADER) {
            // An erasure was requested or cancelled. If this fails, the next poll applies it.
            reply.headers.retain(|(name, _)| name != ERASED_HEADER);
            _ = Box::pin(shared.auth.reload_erasures(&tenant)).await;
        } else if let Some(user) = leaving.filter(|_| reply.status == StatusCode::ACCEPTED) {
            shared.auth.erased.insert(&tenant, &user);
        }
        if post.is_some() {
            let header = reply.headers.iter().find(|(name, _)| name == MESSAGES_HEADER);
            for _ in 0..header.and_then(|(_, count)| count.parse::<u8>().ok()).unwrap_or(1) {
                rates.charge_post(&tenant);
            }
        }
        drop(post);
        mark_authenticated(&parts.extensions);
        let body = if self.is_streaming {
            axum::body::Body::from_stream(reply.body)
        } else {
            let body = calls::read(&mut reply.body, REPLY_BYTES_MAX).await?;
            match self.rewrite {
                Some(rewrite) => rewrite(&shared, &tenant, &body)?.into(),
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
        let Path(path) = path.map_err(|_| Refused::bad_request("invalid path parameter"))?;
        let mut headers = Vec::new();
        let (tenant, region, caller) = if self.has_token {
            parts.extensions.insert(self.weight);
            if let Some(officers) = self.officers {
                parts.extensions.insert(officers);
            }
            if self.own_erasure.is_some() {
                parts.extensions.insert(AdmitsErased);
            }
            let mut claims = authenticate_request(shared, parts).await?;
            if self.is_granting {
                shared.auth.apply_demotion(&mut claims);
            }
            if let Some(permits) = parts.extensions.get::<Arc<RequestPermits>>() {
                permits.mark_forwarded();
            }
            headers.push(shared.auth.issued_header(&claims));
            let roles = claims.roles.iter().map(Into::into).collect();
            let caller = Caller { actor: actor_of(&claims), roles };
            (claims.tenant, None, Some(caller))
        } else {
            let located = path.first().and_then(|locator| parse_locator(locator));
            let (tenant, region, _) = located
                .filter(|(tenant, ..)| shared.env.world.tenancy(tenant).is_some())
                .ok_or_else(|| Refused::new(ErrorCode::NotFound, "no such path"))?;
            shared.admission.residency.check(Endpoint::Api, &tenant)?;
            if let Some(permits) = parts.extensions.get::<Arc<RequestPermits>>() {
                permits.admit_anonymous()?;
            }
            let checked = shared.auth.check_erasure(&tenant, None).await;
            if self.officers.is_none() || !shared.auth.erased.is_loaded(&tenant) {
                checked?;
            }
            (tenant, region, None)
        };
        let header = |name: &str| {
            Some((name.to_owned(), parts.headers.get(name)?.to_str().ok()?.to_owned()))
        };
        headers.extend(HEADERS.into_iter().filter_map(header));
        Ok(CallHead {
            caller,
            region,
            path,
            query: parts.uri.query().unwrap_or_default().to_owned(),
            headers,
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

/// Wraps a body in a stream that fails if the client sends too slowly.
fn with_min_rate(body: axum::body::Body, min_rate: MinRate) -> Body {
    let start = (body.into_data_stream(), ReadProgress::begin());
    let chunks = stream::try_unfold(start, move |(mut chunks, mut progress)| async move {
        match tokio::time::timeout_at(progress.deadline(min_rate), chunks.next()).await {
            Ok(None) => Ok(None),
            Ok(Some(Ok(chunk))) => {
                progress.record(chunk.len());
                Ok(Some((chunk, (chunks, progress))))
            }
            Ok(Some(Err(_))) | Err(_) => Err(Refusal::new(
                ErrorCode::BadRequest,
                "the request body was truncated or timed out",
            )),
        }
    });
    chunks.boxed()
}
