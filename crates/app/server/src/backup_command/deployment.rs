//! Backs up and restores the zones of a deployment from one of their regions.

use anyhow::ensure;
use backup::{Backup, Summary};

use crate::backup_zone::{self, BackupRequest, Purpose};
use crate::founding;
pub(super) use crate::node_process::backups::Deployment;

impl Deployment {
    pub(super) async fn back_up(&self, request: BackupRequest) -> anyhow::Result<Summary> {
        let (zone, warnings) = Box::pin(self.source(&request.zone)).await?;
        request.execute(&zone, warnings, &self.settings()).await
    }

    pub(super) async fn restore(
        &self,
        backups: &[Backup],
        options: &backup::RestoreOptions,
    ) -> anyhow::Result<backup::Repeated> {
        let founding = founding::of_backups(backups, &self.world)?;
        for backup in backups {
            let folders = |region| self.folders(region, Purpose::Restore);
            let zone = self.own_zone(&backup.manifest().zone)?;
            Box::pin(backup_zone::check_target(
                &self.world,
                founding.mesh_id,
                zone,
                &self.services,
                folders,
            ))
            .await?;
        }
        if let Some(target) = self.record().check().await? {
            founding::ensure_same_mesh(&target, &founding)?;
        }
        if self.cluster.store().await.is_err() {
            crate::schema_command::apply(&self.cluster.schema()).await?;
        }
        let mut zones = Vec::new();
        for backup in backups {
            zones.push((
                Box::pin(self.zone(&backup.manifest().zone, &founding, Purpose::Restore)).await?.0,
                backup,
            ));
        }
        ensure!(
            Box::pin(backup::needs_restore(&zones, options)).await?,
            "the target is not empty: this backup was already restored to it"
        );
        self.record().save(Some(&founding)).await?;
        Box::pin(backup::restore(&zones, options)).await
    }
}
