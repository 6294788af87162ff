//! Reloads the settings that can change at runtime: the node's certificate and CAs, the admitted
//! nodes and their addresses, the tenants and the keys of their identity providers, the certificate
//! presented to clients, and the store credentials.
//!
//! The rest of the world is fixed until a restart, because nodes with different topologies would
//! disagree about shard ownership. A change to it is rejected, and the previous world stays in
//! effect.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use admin::ReloadOutcome;
use anyhow::{Context as _, bail};
use mesh::Admission;
use tokio::runtime::Handle;
use topology::{Founding, Jwks, MeshId};

use super::config::{Common, EdgeConfig, Role};
use super::context::{admission_of, own_address, read_revoked, read_world};
use super::{Process, store_credentials, tls};
use crate::assembly::Component;
use crate::founding::cluster::ClusterRecord;
use crate::reload::{combine, without_tenants};

/// A group of files that are applied together.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Mesh,
    EdgeTls,
    Store,
    World,
    Addresses,
    Revocations,
}

impl Part {
    pub(super) const ALL: [Self; 6] =
        [Self::Mesh, Self::EdgeTls, Self::Store, Self::World, Self::Addresses, Self::Revocations];

    /// Returns the files that a reload of this part reads.
    pub(super) fn files(self, role: &Role) -> Vec<PathBuf> {
        let Common { who, mesh, .. } = role.common();
        let configured = |files: &[&Option<PathBuf>]| -> Vec<PathBuf> {
            files.iter().copied().flatten().cloned().collect()
        };
        match (self, role) {
            (Self::Mesh, _) => vec![mesh.cert.clone(), mesh.key.clone(), mesh.ca.clone()],
            (Self::EdgeTls, Role::Edge(EdgeConfig { edge, .. })) => {
                configured(&[&edge.tls_cert, &edge.tls_key, &edge.tls_tickets])
            }
            (Self::Store, Role::Core(config) | Role::Worker(config)) => {
                let store = &config.store;
                configured(&[&store.password_file, &store.tls_ca, &store.tls_cert, &store.tls_key])
            }
            (Self::EdgeTls, Role::Core(_) | Role::Worker(_)) | (Self::Store, Role::Edge(_)) => {
                Vec::new()
            }
            (Self::World, _) => world_files(&who.world),
            (Self::Addresses, _) => vec![who.nodes.clone()],
            (Self::Revocations, _) => configured(&[&mesh.revoked]),
        }
    }
}

/// Returns the world file and the key and secret files that it names.
fn world_files(path: &Path) -> Vec<PathBuf> {
    let mut files = vec![path.to_owned()];
    let Ok(world) = read_world(path) else { return files };
    for provider in world.tenants.iter().flat_map(|tenant| &tenant.providers) {
        if let Some(Jwks::File(file)) = &provider.jwks {
            files.push(config::resolve_path(path, file));
        }
    }
    let checks = world.tenants.iter().filter_map(|tenant| tenant.check.as_ref());
    files.extend(checks.map(|check| config::resolve_path(path, &check.secret_file)));
    files
}

impl Process {
    /// Reloads all parts independently, so that an error in one does not block the others.
    pub(super) fn reload_all(&self) -> ReloadOutcome {
        combine(Part::ALL.into_iter().map(|part| self.reload_part(part)))
    }

    /// Returns what was applied, or why nothing was. Blocks.
    pub(super) fn reload_part(&self, part: Part) -> anyhow::Result<Vec<String>> {
        let _reloading = self.shared.reloading[part as usize].lock();
        match part {
            Part::Mesh => self.renew(),
            Part::EdgeTls => self.renew_edge(),
            Part::Store => self.renew_store(),
            Part::World => self.reload_world(),
            Part::Addresses => self.reload_addresses(&mut self.shared.admission.lock()),
            Part::Revocations => self.reload_revocations(&mut self.shared.admission.lock()),
        }
    }

    fn renew(&self) -> anyhow::Result<Vec<String>> {
        let context = &self.shared.context;
        let cert = &context.common.mesh.cert;
        let identity = context.identity()?;
        let mesh = &self.node()?.mesh;
        // A certificate and a CA file that do not belong together would close every link.
        let renewed = identity.verify().and_then(|()| mesh.renew(identity));
        renewed.with_context(|| format!("[mesh] {}", cert.display()))?;
        self.shared.expiries.set_mesh(mesh.certificate_expiry());
        Ok(vec![format!("{}: new mesh connections use this certificate", cert.display())])
    }

    fn renew_edge(&self) -> anyhow::Result<Vec<String>> {
        let Role::Edge(config) = &self.shared.role else { return Ok(Vec::new()) };
        let Some(tls) = tls::read(&config.edge, &self.shared.context)? else {
            return Ok(Vec::new());
        };
        if let Component::Edge(edge) = &self.node()?.component {
            self.shared.expiries.set_edge(&tls);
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
        // An edge has no store. Its running world replaces the record.
        let mut running = Founding::new(MeshId::default(), &context.world);
        let mut place = file.to_string();
        if context.world.current_tenants().iter().any(|it| world.tenancy(&it.id).is_none()) {
            if let Some(cluster) = self.shared.store.get() {
                let record = ClusterRecord { cluster, world: &world, region: context.node.region };
                let stored = Handle::current().block_on(record.check()).context(place.clone())?;
                running.adopt_erasures(&stored.unwrap_or_default());
            } else {
                place.push_str(" (an edge must be restarted to remove an erased tenant)");
            }
        }
        running.check(&world).context(place)?;
        if without_tenants(&world) != without_tenants(&context.world) {
            bail!(
                "{file}: regions, zones and links cannot change while a node is running: \
                 restart the nodes one at a time"
            );
        }
        if !matches!(self.shared.role, Role::Edge(_)) {
            hooks::checks::validate(&world, context.world_dir(), Some(context.node.region))?;
        }
        let verifier = match &self.shared.trust {
            Some(trust) => Some(trust.verifier(&world, context)?),
            None => None,
        };
        let node = self.node()?;
        if let Some(cluster) = self.shared.store.get()
            && running.extended(&world) != running
        {
            let record = ClusterRecord { cluster, world: &world, region: context.node.region };
            Handle::current().block_on(record.save(None)).with_context(|| file.to_string())?;
        }
        context.world.reload_tenants(&world);
        node.mesh.set_world(world.digests());
        let mut applied = vec![format!("{file}: {} tenants", world.tenants.len())];
        if let (Component::Edge(edge), Some(verifier)) = (&node.component, verifier) {
            edge.set_tenant_limits(&world);
            edge.set_verifier(Arc::new(verifier));
            let providers = world.tenants.iter().flat_map(|tenant| &tenant.providers).count();
            applied.push(format!("{file}: the keys of {providers} identity providers"));
        }
        Ok(applied)
    }

    fn reload_addresses(&self, admission: &mut Admission) -> anyhow::Result<Vec<String>> {
        let (context, mesh) = (&self.shared.context, &self.node()?.mesh);
        let file = context.common.who.nodes.display();
        let addresses = context.addresses()?;
        if !own_address(&context.common, &context.node, &addresses)
            .is_ok_and(|own| own == context.address)
        {
            bail!("{file}: this node's own entry has changed: restart it to apply the file");
        }
        let old = self.shared.addresses.borrow().clone();
        let removed = old
            .iter()
            .filter(|(node, _)| addresses.get(node).is_none() && addresses.url_of(node).is_none());
        let removed = removed.map(|(node, _)| {
            format!(
                "{file}: {} is no longer listed: its link is closed",
                context.world.name_of(node)
            )
        });
        let mut applied: Vec<_> = removed.collect();
        applied.insert(0, format!("{file}: the addresses of {} nodes", addresses.iter().count()));
        *admission = admission_of(&addresses, admission.revoked.clone());
        // Admit new nodes before they are dialed.
        mesh.set_admission(admission.clone());
        self.shared.addresses.send_replace(Arc::new(addresses));
        Ok(applied)
    }

    fn reload_revocations(&self, admission: &mut Admission) -> anyhow::Result<Vec<String>> {
        let Some(file) = &self.shared.context.common.mesh.revoked else { return Ok(Vec::new()) };
        let mesh = &self.node()?.mesh;
        admission.revoked = read_revoked(file)?;
        mesh.set_admission(admission.clone());
        Ok(vec![format!("{} revoked certificates", admission.revoked.len())])
    }
}
