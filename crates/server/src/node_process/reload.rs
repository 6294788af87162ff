//! Reloads the settings that can change at runtime: the node's certificate and CAs, the admitted
//! nodes and their addresses, the tenants and the keys of their identity providers, the certificate
//! presented to clients, and the store credentials.
//!
//! The rest of the world is fixed until a restart, because nodes with different topologies would
//! disagree about shard ownership. A change to it is rejected, and the previous world stays in
//! effect.

use std::path::Path;
use std::sync::Arc;

use admin::ReloadOutcome;
use anyhow::{Context as _, bail};
use tokio::runtime::Handle;
use topology::World;

use super::config::Role;
use super::{Process, store_credentials, tls};
use crate::assembly::Component;

impl Process {
    /// Reloads all parts independently, so that an error in one does not block the others.
    pub(super) fn reload_all(&self) -> ReloadOutcome {
        let mut reloaded = ReloadOutcome::default();
        let mut record = |what: anyhow::Result<Vec<String>>| match what {
            Ok(applied) => reloaded.taken.extend(applied),
            Err(why) => reloaded.refused.push(format!("{why:#}").replace('\n', " ")),
        };
        record(self.renew());
        record(self.renew_edge());
        record(self.renew_store());
        record(self.reload_world());
        record(self.reload_addresses());
        for what in &reloaded.taken {
            tracing::info!(what, "reloaded");
        }
        for why in &reloaded.refused {
            tracing::error!(why, "reload failed, keeping the previous configuration");
        }
        reloaded
    }

    fn renew(&self) -> anyhow::Result<Vec<String>> {
        let context = &self.shared.context;
        let cert = &context.common.mesh.cert;
        let identity = context.identity()?;
        self.node()?.mesh.renew(identity).with_context(|| format!("[mesh] {}", cert.display()))?;
        self.publish_mesh_metrics();
        Ok(vec![format!("{}: new mesh connections use this certificate", cert.display())])
    }

    fn renew_edge(&self) -> anyhow::Result<Vec<String>> {
        let Role::Edge(config) = &self.shared.role else { return Ok(Vec::new()) };
        let Some(tls) = tls::read(&config.edge, &self.shared.context)? else {
            return Ok(Vec::new());
        };
        if let Component::Edge(edge) = &self.node()?.component {
            edge.renew_tls(tls);
        }
        let cert = config.edge.tls_cert.as_deref().unwrap_or(Path::new("")).display();
        Ok(vec![format!("{cert}: new client connections use this certificate")])
    }

    /// Reloads the store credentials. Blocks until the cluster has accepted them.
    fn renew_store(&self) -> anyhow::Result<Vec<String>> {
        let (Role::Core(config) | Role::Worker(config)) = &self.shared.role else {
            return Ok(Vec::new());
        };
        let store = self.shared.store.get().context("the node is still starting")?;
        let access = store_credentials::read(&config.store)?;
        if access.login.is_none() && access.tls.is_none() {
            return Ok(Vec::new());
        }
        Handle::current().block_on(store.renew(&access))?;
        Ok(vec!["[store]: new connections use this password and certificate".to_owned()])
    }

    fn reload_world(&self) -> anyhow::Result<Vec<String>> {
        let context = &self.shared.context;
        let file = context.common.who.world.display();
        let world = context.read_world()?;
        if without_tenants(&world) != without_tenants(&context.world) {
            bail!(
                "{file}: regions, zones and links cannot change while a node is running: \
                 restart the nodes one at a time"
            );
        }
        let verifier = match &self.shared.trust {
            Some(trust) => Some(trust.verifier(&world, context)?),
            None => None,
        };
        context.world.reload_tenants(&world).with_context(|| file.to_string())?;
        let node = self.node()?;
        node.mesh.set_world(world.digests());
        self.publish_mesh_metrics();
        let mut applied = vec![format!("{file}: {} tenants", world.tenants.len())];
        if let (Component::Edge(edge), Some(verifier)) = (&node.component, verifier) {
            edge.set_tenant_limits(&world);
            edge.set_verifier(Arc::new(verifier));
            let providers = world.tenants.iter().flat_map(|tenant| &tenant.providers).count();
            applied.push(format!("{file}: the keys of {providers} identity providers"));
        }
        Ok(applied)
    }

    fn reload_addresses(&self) -> anyhow::Result<Vec<String>> {
        let context = &self.shared.context;
        let file = context.common.who.nodes.display();
        let addresses = context.addresses()?;
        if addresses.get(&context.node) != Some(&context.address) {
            bail!("{file}: this node's own entry has changed: restart it to apply the file");
        }
        let old = self.shared.addresses.borrow().clone();
        let removed = old.iter().filter(|(node, _)| addresses.get(node).is_none());
        let removed = removed.map(|(node, _)| {
            format!(
                "{file}: {} is no longer listed: its link is closed",
                context.world.name_of(node)
            )
        });
        let mut applied: Vec<_> = removed.collect();
        applied.insert(0, format!("{file}: the addresses of {} nodes", addresses.iter().count()));
        let admission = context.admission(&addresses)?;
        if !admission.revoked.is_empty() {
            applied.push(format!("{} revoked certificates", admission.revoked.len()));
        }
        self.shared.addresses.send_replace(Arc::new(addresses));
        self.node()?.mesh.set_admission(admission);
        Ok(applied)
    }
}

/// Returns the part of the world that cannot change at runtime.
fn without_tenants(world: &World) -> World {
    let mut world = World::clone(world);
    world.tenants.clear();
    world.reset_tenants();
    world
}
