//! Reloads the certificate files, the tenants and their identity providers on SIGHUP or
//! `hearth reload`, as a deployed node does. A part that is invalid leaves its previous version in
//! effect.

use std::sync::Arc;

use admin::ReloadOutcome;
use anyhow::{Context as _, anyhow, ensure};
use control_api::discovery::{LocalMesh, world_text};
use control_api::out;
use edge::Tls;
use topology::World;

use super::site::{self, Security};
use super::{LocalWorld, scrape};
use crate::assembly::Component;
use crate::reload::{combine, without_tenants};

impl LocalWorld {
    pub(super) async fn reload_all(&self) -> ReloadOutcome {
        let _reloading = self.reloading.lock().await;
        let prepared = self.resources.world.tenants_with_accounts();
        let mut reloaded = combine([self.reload_certificate(), self.reload_world()]);
        for what in &reloaded.taken {
            out::note(format_args!("reloaded {what}"));
        }
        for setup in Box::pin(self.prepare_tenants(&prepared)).await {
            let hint = format!("to create the new tenant's first admin, open {}", setup.url);
            out::note(&hint);
            reloaded.taken.push(format!("the tenants: {hint}"));
        }
        // The discovery file does not exist early in the start.
        if let Ok(local) = LocalMesh::find(&self.resources.data_dir)
            && local.pid == std::process::id()
            && let Err(error) =
                (LocalMesh { tenants: self.tenants(), ..local }).publish(&self.resources.data_dir)
        {
            tracing::warn!(%error, "cannot update the discovery file");
        }
        reloaded
    }

    /// Makes the public edge use this configuration for new connections.
    pub(super) fn set_tls(&self, tls: Tls) {
        let Some(site) = &self.resources.site else { return };
        for node in self.regions.iter().flat_map(|region| region.edges()) {
            if let Component::Edge(edge) = &node.component {
                edge.renew_tls(tls.clone());
            }
        }
        *site.tls.lock() = Some(tls);
    }

    /// Sets or clears the error that the admins of all tenants see.
    pub(super) fn set_certificate_error(&self, error: Option<&str>) {
        for zone in &self.resources.world.zones {
            self.resources.update_backup_status(zone, |status| {
                status.certificate_error = error.map(str::to_owned);
            });
        }
    }

    fn reload_certificate(&self) -> anyhow::Result<Vec<String>> {
        match self.resources.site.as_ref().map(|site| &site.security) {
            Some(Security::Files(files)) => {
                let tls = files.read();
                let error = tls.as_ref().err().map(|error| format!("{error:#}"));
                self.set_certificate_error(error.as_deref());
                self.set_tls(tls?);
                return Ok(vec!["the certificate".to_owned()]);
            }
            Some(Security::Acme(_)) => self.acme_retry.notify_one(),
            Some(Security::Loopback | Security::Proxy(_)) | None => {}
        }
        Ok(Vec::new())
    }

    fn reload_world(&self) -> anyhow::Result<Vec<String>> {
        let resources = &self.resources;
        let saved = resources.data_dir.join("world.toml");
        let file = resources.world_file.as_ref().unwrap_or(&saved);
        let name = file.display().to_string();
        let text = world_text(file)?;
        let world = Arc::new(World::parse(&text).map_err(|errors| anyhow!("{name}: {errors}"))?);
        ensure!(
            without_tenants(&world) == without_tenants(&resources.world)
                && Some(site::public_edge(&world)?) == resources.public_edge,
            "{name}: a change of regions, zones, links or the public edge needs a restart"
        );
        hooks::checks::validate(&world, &resources.services.world_dir, None)?;
        let verifier = resources.trust.verifier(&world)?;
        resources.record.replace_world(&world, &text).context(name.clone())?;
        resources.world.reload_tenants(&world);
        *resources.verifier.lock() = Arc::clone(&verifier);
        crate::gauges::set_world(world.digests().digest);
        for node in self.regions.iter().flat_map(|region| region.running_nodes()) {
            node.mesh.set_world(world.digests());
            if let Component::Edge(edge) = &node.component {
                let scope = scrape::scope(&world, node.id.region);
                scope.run(|| edge.set_tenant_limits(&world));
                edge.set_verifier(Arc::clone(&verifier));
            }
        }
        Ok(vec![name])
    }
}
