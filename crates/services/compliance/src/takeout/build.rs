//! Builds one archive. The records are first gathered into objects, because the archive contains
//! them twice: as JSON lines and as HTML.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use service::{Body, random_hex};
use tasks::clock::unix_ms;
use wire::TenantId;
use wire::command::Refusal;

use super::html::{self, Page};
use super::zip::{self, Zip, failed};
use super::{Input, KEEP_MS, Output, checksums_key, hold, user};
use crate::archive::Archive;
use crate::{Shared, history};

/// Timeout for waiting on consumers. Those of a region that is away never catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Build<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) tenant: &'a TenantId,
    pub(super) archive: Archive,
    pub(super) prefix: String,
}

impl Build<'_> {
    /// Writes the archive. `manifest` has the fields that identify the takeout.
    pub(super) async fn run(&self, input: &Input, mut manifest: Value) -> Result<Output, Refusal> {
        let key = format!("{}/zip/{}", self.prefix, random_hex());
        manifest["tenant"] = json!(self.tenant);
        manifest["created_ms"] = json!(unix_ms());
        let (zip, body) = zip::start();
        let fill = async {
            match input {
                Input::User { user, devices } => {
                    Box::pin(user::write(self, &zip, &mut manifest, user, devices)).await?;
                }
                Input::Hold(id) => Box::pin(hold::write(self, &zip, &mut manifest, id)).await?,
            }
            zip.finish(manifest).await
        };
        let ((), checksums) =
            tokio::try_join!(fill, self.archive.put_with_checksums(&key, body, 0))?;
        let encoded = serde_json::to_vec(&checksums).map_err(failed)?;
        self.archive.put(&checksums_key(&key), encoded.into()).await?;
        self.archive.delete_under(&format!("{}/work", self.prefix)).await?;
        let (region, kept_until_ms) = (self.shared.context.node.region, unix_ms() + KEEP_MS);
        Ok(Output { region, key, sha256: checksums.sha256, kept_until_ms, secret: random_hex() })
    }

    /// Waits until a consumer has processed what is committed now. Returns `false` if this or an
    /// earlier attempt, whose records are reused, has timed out.
    pub(super) async fn catch_up(&self, consumer: &'static str) -> Result<bool, Refusal> {
        let marker = format!("{}/work/behind", self.prefix);
        if self.archive.get(&marker).await?.is_some() {
            return Ok(false);
        }
        let wait = Box::pin(history::wait_for_consumer(self.shared, self.tenant, consumer));
        if let Ok(Ok(())) = tokio::time::timeout(CATCH_UP_TIMEOUT, wait).await {
            return Ok(true);
        }
        self.archive.put(&marker, consumer.into()).await.map(|()| false)
    }

    pub(super) fn records_key(&self, conversation: &str) -> String {
        format!("{}/work/records/{conversation}", self.prefix)
    }

    /// Returns the keys of the records that earlier attempts have gathered.
    pub(super) async fn gathered(&self) -> Result<BTreeSet<String>, Refusal> {
        Ok(self.archive.list(&self.records_key("")).await?.into_iter().collect())
    }

    /// Adds `records.jsonl` and `index.html`. Returns the media ids of the attachments.
    pub(super) async fn add_records(
        &self,
        zip: &Zip,
        keys: Vec<String>,
        intro: &str,
        mut page: Page,
    ) -> Result<BTreeSet<String>, Refusal> {
        zip.add("records.jsonl", self.concatenate(keys.clone())).await?;
        zip.add("index.html", service::body([html::HEAD, intro].concat())).await?;
        let mut records = self.concatenate(keys);
        while let Some(chunk) = records.try_next().await? {
            zip.append(page.render(&chunk).map_err(failed)?.into()).await?;
        }
        Ok(page.attachments)
    }

    fn concatenate(&self, keys: Vec<String>) -> Body {
        let archive = self.archive.clone();
        stream::iter(keys).flat_map(move |key| archive.read(&key)).boxed()
    }
}
