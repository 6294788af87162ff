//! Reads `services.toml` and starts the enabled services on a node. This is the only module that
//! depends on all of them.

pub(crate) mod storage;

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use hooks::checks::Checks;
use mesh::Mesh;
use net::Net;
use objects::BucketConfig;
use service::Consumers;
use service::egress::ZoneHosts;
use service::{Egress, Service, ServiceContext, ServiceContextOptions, StartError};
use store::Store;
use topology::World;
use topology::world::Zone;
use wire::offers::Offers;
use wire::service::{ACCOUNTS, CHECKS, STORED_LISTS};
use wire::{RegionId, ZoneId};

config::section! {
    /// The contents of `services.toml`. A node runs the services whose sections are present.
    #[derive(Clone, Debug)]
    pub(crate) struct Services: Default {
        /// Directory for the search index, signing keys, and files that have no bucket. Defaults to
        /// `services`. Paths are relative to this file. `hearth up` uses `DATA/REGION/services`.
        dir: Option<PathBuf> = optional(r#""services""#),
        /// Declares that the zones without a `[[backup]]` need none, so that `hearth doctor` passes.
        no_backups: bool = default("false"),
        egress: service::egress::Config = nested(),
        push: Option<push::Config> = nested(),
        search: Option<search::Config> = nested(),
        media: Option<media::Config> = nested(),
        hooks: Option<hooks::Config> = nested(),
        moderation: Option<moderation::Config> = nested(),
        compliance: Option<compliance::Config> = nested(),
        backup: Vec<BackupConfig> = nested(),
    }
    internal {
        config_dir: PathBuf = PathBuf::new(),
        /// Base directory for the paths in the world file.
        world_dir: PathBuf = PathBuf::new(),
    }
}

config::section! {
    /// The destination of a zone's running backup in a deployment. One of the cores and workers with
    /// this entry writes to it at a time, so give each the buckets of all regions. `hearth up` uses
    /// `--backup-to` instead.
    #[derive(Clone, Debug)]
    pub(crate) struct BackupConfig {
        /// Name of the zone.
        zone: String = required(r#""global""#),
        /// `s3://`, `gs://` or `az://` with BUCKET/PREFIX, or a folder that these nodes share.
        /// Credentials come from the environment.
        to: String = required(r#""s3://hearth-backups/hearth""#),
    }
}

impl Services {
    /// Returns the destination of a zone's running backup.
    ///
    /// # Errors
    /// Fails if any entry is invalid.
    pub(crate) fn backup_location(
        &self,
        world: &World,
        zone: &Zone,
    ) -> anyhow::Result<Option<backup::Location>> {
        let mut found = None;
        for BackupConfig { zone: name, to } in &self.backup {
            ensure!(world.zone_by_name(name).is_some(), "[[backup]]: no zone {name:?}");
            let folder = (!to.contains("://")).then(|| self.config_dir.join(to));
            let text = folder.map_or_else(|| to.clone(), |it| it.display().to_string());
            let location: backup::Location = text.parse().context("[[backup]] to")?;
            if *name == zone.name {
                ensure!(
                    found.replace(location).is_none(),
                    "[[backup]]: zone {name} has two entries"
                );
            }
        }
        Ok(found)
    }
}

type Start = Box<
    dyn FnOnce(ServiceContext, Arc<Checks>) -> LocalBoxFuture<'static, Result<Service, StartError>>,
>;

impl Services {
    /// Reads the configuration. Without a file, no service is enabled.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub(crate) fn read(path: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = path else { return Ok(Self::default()) };
        let services: Self = config::load(path, |root| root.read())?;
        Ok(Self { config_dir: path.parent().unwrap_or(path).to_owned(), ..services })
    }

    /// Applies the defaults of `hearth up`: all services are enabled, and user-supplied URLs may
    /// point to loopback.
    pub(crate) fn with_defaults(mut self) -> Self {
        let loopback = [
            "127.0.0.0/8".parse().expect("the literal is a valid network"),
            IpAddr::from(Ipv6Addr::LOCALHOST).into(),
        ];
        self.egress.allow.get_or_insert(loopback.into());
        self.push.get_or_insert_default();
        self.search.get_or_insert_default();
        self.media.get_or_insert_default();
        self.hooks.get_or_insert_default();
        self.moderation.get_or_insert_default();
        self.compliance.get_or_insert_default();
        self
    }

    /// Applies the defaults of `hearth up --url`, where user-supplied URLs reach no private address.
    pub(crate) fn for_site(mut self, url: &str) -> Self {
        self.egress.allow.get_or_insert_default();
        let push = self.push.get_or_insert_default();
        // Otherwise an email would link to the URL that its recipient last used.
        let of_tenants = push.tenants.values_mut().filter_map(|tenant| tenant.smtp.as_mut());
        for smtp in of_tenants.chain(push.smtp.as_mut()) {
            smtp.public_url.get_or_insert_with(|| url.to_owned());
        }
        self.with_defaults()
    }

    /// Returns the configuration for one core of `hearth up`. Each region needs one search index,
    /// so only its first core runs search.
    pub(crate) fn for_local_core(
        &self,
        dir: PathBuf,
        is_first: bool,
        store_reserve_bytes: u64,
    ) -> Self {
        let mut services = self.clone();
        if let Some(compliance) = &mut services.compliance {
            compliance.ledger_parent = dir.parent().map(Path::to_owned);
        }
        services.dir = Some(dir);
        services.search = services.search.take().filter(|_| is_first);
        if let Some(media) = &mut services.media {
            media.share_disk_with(store_reserve_bytes);
        }
        services
    }

    /// Sets the directory of the world file, and validates the send checks of `region` or of all
    /// regions.
    pub(crate) fn with_checks(
        self,
        world: &World,
        world_dir: &Path,
        region: Option<RegionId>,
    ) -> anyhow::Result<Self> {
        hooks::checks::validate(world, world_dir, region)?;
        Ok(Self { world_dir: world_dir.to_owned(), ..self })
    }

    /// Advertises the enabled services to other nodes.
    pub(crate) fn advertise(&self, offers: &mut Offers) {
        self.enabled().for_each(|(name, _)| offers.add(name));
        offers.add(STORED_LISTS);
        offers.add(ACCOUNTS);
        offers.add(CHECKS);
    }

    /// Starts the enabled services and their request handlers. The caller must run the returned
    /// consumers and stop the context's tasks.
    ///
    /// # Errors
    /// Fails if a section is invalid, or the storage of the services has another format.
    pub(crate) async fn start(
        self,
        world: Arc<World>,
        mesh_id: topology::MeshId,
        founding: Arc<dyn service::FoundingRecord>,
        mesh: Mesh,
        store: Arc<dyn Store>,
        net: Arc<dyn Net>,
    ) -> anyhow::Result<(ServiceContext, Consumers)> {
        let config_dir = self.config_dir.clone();
        let egress = Egress::new(self.egress.clone(), &config_dir, &world, net.clone())
            .context("[egress]")?;
        let dir = self.data_dir();
        let mut context = ServiceContext::new(ServiceContextOptions {
            world,
            mesh_id,
            mesh,
            store,
            net,
            egress,
            dir,
            config_dir,
        });
        context.founding = Some(founding);
        Box::pin(storage::check_at_startup(&self, &context)).await?;
        let (mut consumers, mut handlers) = (Consumers::new(), HashMap::new());
        let checks = Checks::new(context.clone(), self.world_dir.clone());
        for (name, start) in self.enabled() {
            let service = start(context.clone(), checks.clone())
                .await
                .with_context(|| format!("[{name}]"))?;
            consumers = consumers.and(service.consumers);
            handlers.extend(service.handler.map(|handler| (name, handler)));
        }
        for zone in &context.world.zones {
            if let Some(keys) = context.store.zone_keys(zone.id) {
                context.tasks.spawn_until_stop("data keys", kms::follow_rotations(zone.id, keys));
            }
        }
        handlers.insert(STORED_LISTS, compliance::stored_lists(context.clone()));
        handlers.insert(ACCOUNTS, accounts::handler(context.clone()));
        handlers.insert(CHECKS, checks);
        service::server::start(&context, handlers);
        compliance::timeline::follow(&context);
        storage::report_unusable_buckets(&self, &context);
        Ok((context, consumers))
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.config_dir.join(self.dir.as_deref().unwrap_or(Path::new("services")))
    }

    /// Returns the buckets of a region, each with its service and zone.
    pub(crate) fn buckets(
        &self,
        world: &World,
        region: RegionId,
    ) -> Vec<(&'static str, ZoneId, &BucketConfig)> {
        let media = self.media.iter().flat_map(|it| &it.buckets).map(|it| ("media", it));
        let archives = self.compliance.iter().flat_map(|it| &it.buckets);
        let all = media.chain(archives.map(|it| ("compliance", it)));
        all.filter(|(_, it)| it.region == world.region_name(region))
            .filter_map(|(service, it)| Some((service, world.zone_by_name(&it.zone)?.id, it)))
            .collect()
    }

    /// Returns the named zone and its egress rule, if that allows all of `hosts`.
    pub(crate) fn exportable_zone<'a>(
        &self,
        world: &'a World,
        name: &str,
        hosts: &[String],
    ) -> anyhow::Result<(&'a Zone, ZoneHosts)> {
        let zone = world.zone_by_name(name).with_context(|| {
            let known: Vec<_> = world.zones.iter().map(|zone| zone.name.as_str()).collect();
            format!("no zone {name:?}; known zones: {}", known.join(", "))
        })?;
        let egress = self.egress_client(world)?;
        for host in hosts {
            egress
                .check_host(zone.id, host)
                .with_context(|| format!("[egress.zones] {name} does not list {host}"))?;
        }
        Ok((zone, egress.zone_hosts(zone.id)))
    }

    /// Returns a client with the configured egress rules, for use outside the services.
    pub(crate) fn egress_client(&self, world: &World) -> anyhow::Result<Egress> {
        Egress::new(self.egress.clone(), &self.config_dir, world, Arc::new(net::OsNet))
            .context("[egress]")
    }

    fn enabled(&self) -> impl Iterator<Item = (&'static str, Start)> {
        let all = [
            ("push", bind(self.push.clone(), push::start)),
            ("search", bind(self.search.clone(), search::start)),
            ("media", bind(self.media.clone(), media::start)),
            ("hooks", self.hooks.clone().map(bind_hooks)),
            ("moderation", bind(self.moderation.clone(), moderation::start)),
            ("compliance", bind(self.compliance.clone(), compliance::start)),
        ];
        all.into_iter().filter_map(|(name, start)| Some((name, start?)))
    }
}

fn bind<C: 'static, F>(config: Option<C>, start: fn(ServiceContext, C) -> F) -> Option<Start>
where
    F: Future<Output = Result<Service, StartError>> + 'static,
{
    let config = config?;
    Some(Box::new(move |context, _| start(context, config).boxed_local()))
}

fn bind_hooks(config: hooks::Config) -> Start {
    Box::new(move |context, checks| hooks::start(context, config, checks).boxed_local())
}

#[cfg(test)]
mod tests {
    use config::Section as _;

    use super::*;

    fn parse(text: &str) -> Result<Services, String> {
        config::parse(text, |root| root.read()).map_err(|errors| errors.to_string())
    }

    #[test]
    fn every_default_and_example_is_valid() {
        let example = config::example("", Services::FIELDS);
        let lines = example.lines().filter(|line| !line.starts_with("# "));
        let all_keys: Vec<_> = lines.map(|line| line.trim_start_matches('#')).collect();
        for text in [&example, &all_keys.join("\n")] {
            assert_eq!(parse(text).unwrap().enabled().count(), 6);
        }
        assert_eq!(parse("").unwrap().enabled().count(), 0);
    }

    #[test]
    fn errors_in_nested_sections_are_reported_together() {
        let text = "[push.tenants.a.fcm]\n[media]\nbytes_mx = 1\n[[media.bucket]]\nzone = 1\n";
        let errors = parse(text).unwrap_err();
        for expected in [
            "line 1: missing key \"service_account_file\" in [push.tenants.a.fcm]",
            "line 3: unknown key \"bytes_mx\" in [media]; did you mean \"bytes_max\"?",
            "line 4: missing key \"url\" in [[media.bucket]]",
            "line 5: invalid type for \"zone\"",
        ] {
            assert!(errors.contains(expected), "{errors}");
        }
    }
}
