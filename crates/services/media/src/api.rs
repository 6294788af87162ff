//! Handles the media calls that edges forward. A call that needs another region's local folder is
//! forwarded to that region.

mod attach;
mod blobs;
mod evidence;
mod links;
mod unposted;
mod uploads;

use std::sync::Arc;

use boxed_async::boxed_async;
use conversation::rights::Action;
use objects::verified::is_lost;
use service::{Call, Forget, Forgotten, Handler, Reply};
use wire::ZoneId;
use wire::command::Refusal;

use crate::record::Record;
use crate::shared::{File, Shared, not_found};
use crate::ticket::Variant;
use crate::{access, healing, removal, repair, replicas, verified};
use links::Links;

pub(crate) struct Api(pub(crate) Arc<Shared>);

#[boxed_async]
impl Handler for Api {
    /// A proxied transfer holds its channel until it ends.
    fn channels_max(&self) -> usize {
        320
    }

    async fn call(&self, call: Call) -> Result<Reply, Refusal> {
        let shared = &self.0;
        let file = |call: &Call| shared.file(&call.head.tenant, call.path(0)?);
        match call.operation() {
            "create" => uploads::create(shared, call).await,
            "resume" | "complete" => Box::pin(continue_upload(file(&call)?, call)).await,
            "show" => Box::pin(show(file(&call)?, call)).await,
            "read" => read(shared, call).await,
            "unposted" => Box::pin(unposted::list(shared, call)).await,
            "upload" => blobs::put(shared, call).await,
            "download" => blobs::get(shared, call).await,
            "attach" => attach::attach(shared, call).await,
            "keep.admin" => evidence::keep(shared, call).await,
            "repost.admin" => evidence::repost(shared, call).await,
            "release.admin" => evidence::release(shared, call).await,
            replicas::PUT => replicas::put(file(&call)?, call).await,
            verified::GET => verified::get(file(&call)?, call).await,
            verified::HEAL => Box::pin(healing::heal(&file(&call)?)).await.map(|()| Reply::empty()),
            repair::LIST => repair::list(shared, call).await,
            removal::MARK => removal::mark(&file(&call)?).await.map(|()| Reply::empty()),
            removal::REVIEW => {
                Box::pin(removal::review(&file(&call)?)).await.map(|()| Reply::empty())
            }
            _ => Err(call.unsupported()),
        }
    }

    async fn forget(&self, request: &Forget) -> Result<Forgotten, Refusal> {
        crate::forget::forget(&self.0, request).await.map(|()| Forgotten::default())
    }

    async fn forget_tenant(&self, tenant: &wire::TenantId) -> Result<(), Refusal> {
        crate::forget::forget_tenant(&self.0, tenant).await
    }

    async fn copy_files(&self, zone: ZoneId) -> Result<(), Refusal> {
        for tenant in self.0.context.world.current_tenants() {
            if tenant.zone == zone {
                Box::pin(repair::repair_tenant(&self.0, &tenant)).await?;
            }
        }
        Ok(())
    }

    async fn purge(&self, zone: ZoneId) -> Result<(), Refusal> {
        crate::forget::purge(&self.0, zone).await
    }
}

/// Only an unfinished upload needs the region that accepted it.
async fn continue_upload(file: File, mut call: Call) -> Result<Reply, Refusal> {
    let region = file.id.region();
    if !file.can_access(region) && file.record().await?.is_some_and(|it| it.content().is_none()) {
        call.head.region = Some(region);
        return file.shared.context.call(call.head, call.body).await;
    }
    match call.operation() {
        "resume" => uploads::resume(file, call).await,
        _ => uploads::complete(file, call).await,
    }
}

/// `GET /v1/media/{id}`
async fn show(file: File, call: Call) -> Result<Reply, Refusal> {
    let links = Links::new(&file, &call)?;
    let record = if call.require(Action::Moderate).is_ok()
        && let Some(kept) = file.record().await?
        && let Some(key) = kept.evidence_key()
    {
        Record { key, ..kept }
    } else {
        let roles = call.head.caller.as_ref().map(|it| it.roles.clone()).unwrap_or_default();
        access::authorize_read(&file, &call.actor()?, &roles).await?
    };
    let reader = call.actor()?;
    let references = record.references.values().filter(|_| record.owner != reader.user);
    let conversations: Vec<_> = references.map(|it| it.conversation()).collect();
    Ok(Reply::json(200, &links.describe(&record).await?).revealing(&reader, conversations))
}

/// Streams a file to another service, with the caller's permissions if the call has one. A file that
/// does not exist yields 204, because `not_found` also means that no node runs this service. One
/// that exists but has no intact copy yields 410.
async fn read(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let Ok(file) = shared.file(&call.head.tenant, call.path(0)?) else { return Ok(Reply::empty()) };
    let record = match call.head.caller {
        Some(caller) => Box::pin(access::authorize_read(&file, &caller.actor, &caller.roles)).await,
        None => file.record().await.and_then(|record| record.ok_or_else(not_found)),
    };
    let record = match record {
        Err(refusal) if is_lost(&refusal) => return Ok(Reply::empty()),
        record => record?,
    };
    let Some(content) = record.content() else { return Ok(Reply::empty()) };
    match Box::pin(verified::download(&file, content, Variant::Full, None)).await {
        Err(refusal) if is_lost(&refusal) => {}
        reply => return reply,
    }
    // The file may have been deleted in the meantime.
    let exists = file.record().await?.is_some();
    Ok(if exists { Reply::stream(410, service::body("")) } else { Reply::empty() })
}
