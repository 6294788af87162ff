//! Imports the rows of a backup, whichever store they came from.

use anyhow::Context as _;
use futures_util::future::try_join_all;
use store::{ExportedRow, Store, recover_key};

use crate::manifest::Backup;
use crate::zone::{ZoneAccess, retry};

const CONCURRENT_LOOKUPS_MAX: usize = 128;

/// Imports the rows that have a key. Returns whether any are left for [`import_hashed`].
pub(crate) async fn import(zone: &ZoneAccess, backup: &Backup) -> anyhow::Result<bool> {
    let mut pages = backup.read(|manifest| &manifest.rows);
    let mut has_hashed_keys = false;
    while let Some(page) = pages.next::<Vec<ExportedRow>>().await? {
        let mut rows = Vec::new();
        for row in page {
            if row.key.is_some() {
                rows.push(row.into_row().context("the backup has rows of a newer version")?);
            } else {
                has_hashed_keys = true;
            }
        }
        if !rows.is_empty() {
            retry(|| zone.bulk.import(rows.clone())).await?;
        }
    }
    Ok(has_hashed_keys)
}

/// Imports the other rows. Their keys are in the restored changes, so the logs must be replayed.
pub(crate) async fn import_hashed(
    zone: &ZoneAccess,
    unlocked: &dyn Store,
    backup: &Backup,
) -> anyhow::Result<()> {
    let mut pages = backup.read(|manifest| &manifest.rows);
    while let Some(mut page) = pages.next::<Vec<ExportedRow>>().await? {
        page.retain(|row| row.key.is_none());
        for chunk in page.chunks(CONCURRENT_LOOKUPS_MAX) {
            let lookups = chunk.iter().map(|row| retry(move || recover_key(unlocked, row)));
            let rows: Vec<_> = try_join_all(lookups).await?.into_iter().flatten().collect();
            if !rows.is_empty() {
                retry(|| zone.bulk.import(rows.clone())).await?;
            }
        }
    }
    Ok(())
}
