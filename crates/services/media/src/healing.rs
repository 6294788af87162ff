//! Verifies this region's copy of a file, and replaces a damaged or missing one with intact blocks
//! from any region.

use objects::verified::drain;
use wire::command::Refusal;

use crate::name::stored_disposition;
use crate::record::Content;
use crate::shared::{File, not_found};
use crate::ticket::Variant;
use crate::{removal, verified};

/// Handles [`verified::HEAL`]. The outcome is logged and counted.
pub(crate) async fn heal(file: &File) -> Result<(), Refusal> {
    let Some(record) = file.record().await? else { return Ok(()) };
    let Some(content) = record.content() else { return Ok(()) };
    for variant in [Variant::Thumbnail, Variant::Full] {
        if content.type_of(variant).is_none() || verify(file, content, variant).await.is_ok() {
            continue;
        }
        let replaced = Box::pin(replace(file, &record.declared.name, content, variant)).await;
        // The file may have been deleted in the meantime.
        if file.record().await?.is_none() {
            return Box::pin(removal::review(file)).await;
        }
        let outcome = if replaced.is_ok() { "repaired" } else { "failed" };
        metrics::counter!("hearth_media_damaged_total", "outcome" => outcome).increment(1);
        match replaced {
            Ok(()) => tracing::warn!(media = %file.id, "replaced a damaged copy of a file"),
            Err(error) => {
                tracing::error!(%error, media = %file.id, "cannot replace a damaged copy of a file");
            }
        }
    }
    Ok(())
}

async fn verify(file: &File, content: &Content, variant: Variant) -> Result<(), Refusal> {
    let here = vec![file.shared.context.node.region];
    drain(verified::read(file, content, variant, here).await?).await
}

async fn replace(
    file: &File,
    name: &str,
    content: &Content,
    variant: Variant,
) -> Result<(), Refusal> {
    let mut body = verified::read(file, content, variant, file.regions(Some(content))).await?;
    // The marker lets the sweeper find this copy if a crash follows a concurrent deletion.
    removal::mark(file).await?;
    let key = file.keys.object(&content.attempt, variant);
    let content_type = content.type_of(variant).ok_or_else(not_found)?;
    let storage = file.own_storage().await?;
    storage
        .writer(key, content_type, &stored_disposition(name, content_type))
        .put_stream(&mut body)
        .await
}
