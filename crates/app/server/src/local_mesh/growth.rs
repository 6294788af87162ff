//! Gives files and legal holds their second copy after a zone has grown. The store fills its new
//! replicas when it opens, but only the running services can copy files.

use std::fs;

use anyhow::Context as _;
use control_api::out;
use serde_json::Value;

use super::LocalWorld;
use crate::assembly::Node;

/// Holds the revision of the founding record for which all files were copied.
const COPIED: &str = "files-copied";

impl LocalWorld {
    /// Copies the files if the founding record has changed. After a failure, it prints a warning
    /// and the next start tries again.
    pub(super) async fn finish_growth(&self) {
        let (path, revision) =
            (self.resources.data_dir.join(COPIED), self.resources.founding.revision);
        let copied = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok());
        if copied.unwrap_or(1) == revision || self.resources.services.media.is_none() {
            return;
        }
        let copy = async {
            self.copy_files().await?;
            anyhow::Ok(auth::private::replace(&path, revision.to_string().as_bytes())?)
        };
        if let Err(error) = copy.await {
            out::note(format_args!(
                "warning: some files may not survive the loss of a region yet: {error:#}"
            ));
        }
    }

    async fn copy_files(&self) -> anyhow::Result<()> {
        for zone in self.resources.world.zones.iter().filter(|zone| zone.regions.len() > 1) {
            let copy = |core: Node| {
                let zone = zone.clone();
                async move {
                    let services = core.services.context("the core runs no services")?;
                    Box::pin(services.copy_files(&zone)).await?;
                    Ok(Value::Null)
                }
            };
            self.on_core(|region| zone.regions.contains(&region.id), copy).await?;
        }
        Ok(())
    }
}
