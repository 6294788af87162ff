//! Send checks: a signed POST to the tenant's application, which allows or refuses a message.
//!
//! This is the built-in service [`wire::service::CHECKS`]. It has its own share of the mesh channels
//! and runs outside the shard owners, so a slow application delays only its tenant's messages.

mod secrets;
mod verdict;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use boxed_async::boxed_async;
use bytes::Bytes;
use http::Request;
use parking_lot::Mutex;
use service::pools::{Capacity, Pool, UserPool, queue};
use service::{
    Call, EgressError, Forget, Forgotten, Handler, Reply, ServiceContext, UrlSource, bad_request,
};
use tokio::time::{Instant, timeout};
use topology::world::{CheckFailure, SendCheck};
use wire::client::check::{CheckPayload, CheckRequest};
use wire::command::{Actor, Answer, Command, Draft, MeshCommand, Refusal};
use wire::{ConversationId, ErrorCode, TenantId, ZoneId};

use crate::names;
use secrets::Secrets;
pub use secrets::validate;
use verdict::Verdict;

/// The webhook posts that wait for a check. Each holds a channel of the hooks service, so together
/// they must leave most of those free.
const POSTS: Capacity = Capacity::new(96).per_tenant(32).per_user(16);
/// Fits the largest message with every character escaped.
const PAYLOAD_BYTES_MAX: usize = 256 * 1024;
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The send checks of all tenants on one node.
pub struct Checks {
    context: ServiceContext,
    secrets: Secrets,
    posts: UserPool,
    last_warnings: Mutex<HashMap<TenantId, Instant>>,
}

impl Checks {
    /// Creates the service. The paths of secret files are relative to `world_dir`.
    #[must_use]
    pub fn new(context: ServiceContext, world_dir: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            secrets: Secrets::new(&context.world, world_dir),
            context,
            posts: queue::pool("hooks_checks", Pool::reserving(POSTS)),
            last_warnings: Mutex::default(),
        })
    }

    /// Checks all parts of an incoming webhook's post, so that a refusal leaves none of them posted.
    pub(crate) async fn check_post(
        &self,
        hook: &Actor,
        conversation: ConversationId,
        first: &Draft,
        rest: &[Draft],
    ) -> Result<(), Refusal> {
        if self.context.world.send_check(&hook.tenant).is_none() {
            return Ok(());
        }
        let permit = self.posts.try_acquire(hook.tenant.clone(), hook.user.clone(), 1);
        for draft in std::iter::once(first).chain(rest) {
            let verdict = match &permit {
                Ok(_) => {
                    self.check(&hook.tenant, conversation, CheckPayload::new(hook, draft, None))
                        .await
                }
                Err(_) => Err(unavailable()),
            };
            let Err(refusal) = verdict else { continue };
            let command = Box::new(MeshCommand::Post(draft.clone()).into());
            let dry_run = Command::DryRun { command, is_confirmed: true };
            let earlier = self.context.command(conversation, hook.clone(), dry_run).await?;
            if !matches!(earlier, Answer::Ack(_)) {
                return Err(refusal);
            }
        }
        Ok(())
    }

    async fn check(
        &self,
        tenant: &TenantId,
        conversation_id: ConversationId,
        payload: CheckPayload,
    ) -> Result<(), Refusal> {
        // The edge may have reloaded the world before this node.
        let check = self.context.world.send_check(tenant).ok_or_else(unavailable)?;
        let external_id = self.context.external_id(tenant, conversation_id).await?.map(Into::into);
        let request =
            CheckRequest { kind: "message.check".into(), conversation_id, external_id, payload };
        let started = Instant::now();
        let verdict = timeout(check.timeout, self.post(&check, request)).await;
        metrics::histogram!("hearth_hooks_check_seconds").record(started.elapsed());
        let (outcome, result) = match verdict.unwrap_or_else(|_| Err("timed out".to_owned())) {
            Ok(Verdict::Allow) => ("allowed", Ok(())),
            Ok(Verdict::Refuse(reason)) => {
                ("refused", Err(Refusal::new(ErrorCode::MessageRefused, reason)))
            }
            Err(reason) => {
                self.warn(tenant, &reason);
                match check.failure {
                    CheckFailure::Refuse => ("failed_closed", Err(unavailable())),
                    CheckFailure::Allow => ("failed_open", Ok(())),
                }
            }
        };
        metrics::counter!("hearth_hooks_checks_total", "outcome" => outcome).increment(1);
        result
    }

    /// Makes the request. The error is for the operator's log, and contains no content.
    async fn post(&self, check: &SendCheck, request: CheckRequest) -> Result<Verdict, String> {
        let zone = request.conversation_id.shard.zone;
        let body = to_json(&request);
        let id = webhook_id(request);
        let timestamp_s = tasks::clock::unix_time().as_secs();
        let secrets = self.secrets.current(&check.secret_file).await?;
        let signatures: Vec<_> =
            secrets.iter().map(|it| it.sign(&id, timestamp_s, &body)).collect();
        let request = Request::post(&check.url)
            .header("content-type", "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp_s)
            .header("webhook-signature", signatures.join(" "))
            .body(Bytes::from(body))
            .map_err(|error| error.to_string())?;
        let egress = &self.context.egress;
        let mut response = egress.stream(zone, UrlSource::Operator, request.clone()).await;
        // The application may have just closed a pooled connection.
        if matches!(response, Err(EgressError::Failed(_))) {
            response = egress.stream(zone, UrlSource::Operator, request).await;
        }
        Verdict::read(response.map_err(|error| error.to_string())?).await
    }

    fn warn(&self, tenant: &TenantId, reason: &str) {
        let mut last_warnings = self.last_warnings.lock();
        if last_warnings.get(tenant).is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            last_warnings.insert(tenant.clone(), Instant::now());
            tracing::warn!(%tenant, reason, "the send check failed");
        }
    }
}

#[boxed_async]
impl Handler for Checks {
    fn channels_max(&self) -> usize {
        768
    }

    fn calls(&self) -> Capacity {
        Capacity::new(2_048).per_tenant(256)
    }

    async fn call(&self, mut call: Call) -> Result<Reply, Refusal> {
        if call.operation() != "check" {
            return Err(call.unsupported());
        }
        let body = call.bytes_up_to(PAYLOAD_BYTES_MAX).await?;
        let payload = serde_json::from_slice(&body).map_err(bad_request)?;
        let conversation = self.context.conversation(&call.head.tenant, call.path(0)?)?;
        self.check(&call.head.tenant, conversation, payload).await.map(|()| Reply::empty())
    }

    async fn forget(&self, _: &Forget) -> Result<Forgotten, Refusal> {
        Ok(Forgotten::default())
    }

    async fn purge(&self, _: ZoneId) -> Result<(), Refusal> {
        Ok(())
    }
}

/// Returns an id that every retry shares. It covers the content, so that a verdict which the
/// application has cached cannot be reused for another text.
fn webhook_id(mut request: CheckRequest) -> String {
    // A retry may come from another session.
    request.payload.device_id = None;
    format!("chk_{}", names::hash(&to_json(&request)))
}

fn to_json(request: &CheckRequest) -> String {
    serde_json::to_string(request).expect("plain data in memory always serializes")
}

fn unavailable() -> Refusal {
    let message = "the application could not check the message; try again";
    Refusal { retry_after_ms: Some(1_000), ..Refusal::new(ErrorCode::CheckUnavailable, message) }
}
