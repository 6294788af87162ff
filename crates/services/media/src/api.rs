//! Handles the media calls that edges forward. A call that needs another region's local folder is
//! forwarded to that region.

mod attach;
mod blobs;
mod links;
mod uploads;

use std::sync::Arc;

use async_trait::async_trait;
use service::{Call, Forget, Forgotten, Handler, Reply};
use wire::ZoneId;
use wire::command::Refusal;

use crate::shared::{File, Shared, not_found};
use crate::ticket::Variant;
use crate::{access, sweeper};
use links::Links;

pub(crate) struct Api(pub(crate) Arc<Shared>);

#[async_trait]
impl Handler for Api {
    /// A proxied transfer holds its channel until it ends.
    fn channels_max(&self) -> usize {
        320
    }

    async fn call(&self, mut call: Call) -> Result<Reply, Refusal> {
        let shared = &self.0;
        let file = |call: &Call| shared.file(&call.head.tenant, call.path(0)?);
        match call.operation() {
            "create" => uploads::create(shared, call).await,
            "resume" | "complete" | "read" if !file(&call)?.is_reachable() => {
                call.head.region = Some(file(&call)?.id.region());
                shared.context.call(call.head, call.body).await
            }
            "resume" => uploads::resume(file(&call)?, call).await,
            "complete" => uploads::complete(file(&call)?, call).await,
            "show" => show(file(&call)?, call).await,
            "read" => read(file(&call)?, call).await,
            "upload" => blobs::put(shared, call).await,
            "download" => blobs::get(shared, call).await,
            "attach" => attach::attach(shared, call).await,
            "review" => sweeper::review(&file(&call)?).await.map(|()| Reply::empty()),
            _ => Err(call.unsupported()),
        }
    }

    async fn forget(&self, request: &Forget) -> Result<Forgotten, Refusal> {
        crate::forget::forget(&self.0, request).await.map(|()| Forgotten::default())
    }

    async fn purge(&self, zone: ZoneId) -> Result<(), Refusal> {
        crate::forget::purge(&self.0, zone).await
    }
}

/// `GET /v1/media/{id}`
async fn show(file: File, call: Call) -> Result<Reply, Refusal> {
    let links = Links::new(&file, &call)?;
    let record = access::authorize_read(&file, &call.actor()?).await?;
    Ok(Reply::json(200, &links.describe(&record).await?))
}

/// Streams a file to another service, with the caller's permissions if the call has one.
async fn read(file: File, call: Call) -> Result<Reply, Refusal> {
    let record = match call.head.caller {
        Some(caller) => access::authorize_read(&file, &caller.actor).await?,
        None => file.record().await?.ok_or_else(not_found)?,
    };
    let key = file.keys.object(&record.content().ok_or_else(not_found)?.attempt, Variant::Full);
    Ok(Reply::stream(200, file.storage().await?.read(vec![key])))
}
