//! The plan: a world file with the further sections `[database]`, `[services]`, `[settings]` and
//! `[[host]]`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use config::{Diagnostics, LoadError, Located, Section, Table, section, suggest};
use serde::{Deserialize, Serialize};
use topology::{Founding, MeshId, RegionState, World};
use wire::ids::NodeName;

use super::SECRETS;
use crate::services::Services;

pub(super) const FORCE_HINT: &str = "pass --force if the deployment has never run";

const WORKER_SERVICES: &str = "dir = \"/var/lib/hearth-worker\"\n\
                               [push]\n[search]\n[media]\n[hooks]\n[moderation]\n[compliance]\n";

/// Values by section and key.
pub(crate) type Settings = BTreeMap<String, BTreeMap<String, Located<toml::Value>>>;

section! {
    /// The keys that a plan adds to a world file.
    pub(crate) struct PlanFile {
        /// Keys of the nodes' files, as `SECTION.KEY`. Each applies to every node whose role has
        /// that key, and a relative path names a file beside the plan, which is copied. The section
        /// `database` holds top-level keys of cassandra.yaml or scylla.yaml.
        settings: Settings = default("{}"),
        /// The content of services.toml for the workers, unless the setting `services.file` names
        /// another. They run every service, also one that has no section here.
        services: BTreeMap<String, toml::Value> = default("{}"),
        /// Allows edges with an http:// URL, to which clients send passwords and messages unencrypted.
        plain_http: bool = default("false"),
        database: Database = nested(),
        hosts as "host": Vec<Located<Host>> = nested(),
    }
}

section! {
    /// The cluster that the hosts with the role "database" form. To use an existing cluster, list
    /// no such host, and describe it in `[settings.store]`.
    pub(crate) struct Database {
        /// "cassandra" or "scylladb".
        kind as "type": DatabaseKind = default(r#""cassandra""#),
        /// Number of replicas in each region, which needs at least as many database hosts.
        replication_factor: usize = default("3") in 1..=9,
    }
}

section! {
    /// One machine. Repeat the section for each.
    pub(crate) struct Host {
        /// Name of its folder and of its nodes, from a-z, 0-9 and -.
        name: Located<NodeName> = required(r#""eu-1""#),
        /// Name of its region, which is also its database datacenter.
        region: Located<String> = required(r#""eu-west""#),
        /// The private IP address or host name at which the other machines reach it.
        address: Located<String> = required(r#""10.1.0.11""#),
        /// Any of "core", "edge", "worker" and "database". The first node has the mesh port 7400
        /// and the admin port 9400, the second 7401 and 9401, and the third 7402 and 9402.
        roles: Located<Vec<Role>> = required(r#"["core", "edge"]"#),
        /// The URL at which clients reach its edge. Required for edges.
        url: Option<Located<String>> = optional(r#""https://eu-west.chat.example.org""#),
        /// The rack or availability zone of its database server.
        rack: NodeName = default(r#""rack1""#),
        /// Like the plan's `settings`, which they override on this host.
        settings: Settings = default("{}"),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DatabaseKind {
    Cassandra,
    ScyllaDb,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Core,
    Edge,
    Worker,
    Database,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Core => "core",
            Self::Edge => "edge",
            Self::Worker => "worker",
            Self::Database => "database",
        })
    }
}

impl Host {
    pub(super) fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// Returns the roles that are nodes of the mesh.
    pub(super) fn nodes(&self) -> impl Iterator<Item = Role> {
        self.roles.iter().copied().filter(|role| *role != Role::Database)
    }

    pub(super) fn node_name(&self, role: Role) -> String {
        format!("{}/{role}/{}", *self.region, *self.name)
    }

    /// Returns a path in this host's folder, relative to the output directory.
    pub(super) fn path(&self, file: &str) -> String {
        format!("{}/{file}", *self.name)
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.address.parse().ok()
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.ip().map_or(*self.address == "localhost", |ip| ip.is_loopback())
    }

    pub(super) fn address_with(&self, port: u16) -> String {
        topology::HostPort { host: self.address.value.clone(), port }.to_string()
    }
}

/// A valid plan.
pub(super) struct Plan {
    pub(super) path: PathBuf,
    text: String,
    pub(super) world: World,
    /// The plan without the keys of [`PlanFile`].
    pub(super) world_text: String,
    pub(super) settings: Settings,
    pub(super) services: BTreeMap<String, toml::Value>,
    pub(super) plain_http: bool,
    pub(super) database: Database,
    pub(super) hosts: Vec<Located<Host>>,
}

impl Plan {
    /// Reads a plan, whose world must be able to replace `previous` in a deployment with data.
    pub(super) fn read(path: &Path, previous: Option<&World>) -> anyhow::Result<Self> {
        let text = config::text::read(path).with_context(|| {
            format!("cannot read {} (`hearth init --example` prints a plan)", path.display())
        })?;
        let parsed = config::parse(&text, |root| {
            let fields = topology::file::FIELDS.iter().chain(PlanFile::FIELDS);
            root.reject_unknown(&fields.map(|field| field.key).collect::<Vec<_>>());
            let (world, file) = (World::read(root), PlanFile::read(root));
            let (world, file) = world.zip(file)?;
            let table = root.table("services")?;
            let services = table.read::<Services>()?;
            let mut zones = world.zones.iter();
            if let Some(error) = zones.find_map(|it| services.backup_location(&world, it).err()) {
                table.error(format!("{error:#}"), "correct `backup` under [services]");
            }
            for (index, host) in file.hosts.iter().enumerate() {
                check_host(host, &file.hosts[..index], &world, root.errors());
            }
            Some((world, file))
        });
        // These checks would repeat an earlier error in other words.
        let checked = parsed.and_then(|(world, file)| {
            config::parse(&text, |root| {
                check_regions(&file, &world, root);
                previous.inspect(|previous| check_change(previous, &world, root));
                Some((world, file))
            })
        });
        let (world, PlanFile { settings, services, plain_http, database, hosts }) =
            checked.map_err(|errors| LoadError::Invalid { path: path.to_owned(), errors })?;
        let mut table: toml::Table = text.parse()?;
        table.retain(|key, _| PlanFile::FIELDS.iter().all(|field| field.key != key));
        let world_text = table.to_string();
        Ok(Self {
            path: path.to_owned(),
            text,
            world,
            world_text,
            settings,
            services,
            plain_http,
            database,
            hosts,
        })
    }

    /// Returns the services file of a worker whose settings name none.
    pub(super) fn worker_services(&self) -> toml::Table {
        let mut file: toml::Table = WORKER_SERVICES.parse().expect("the defaults are valid");
        file.extend(self.services.clone());
        file
    }

    /// Returns the hosts that run `hearth upkeep`. The servers of a retired region need none.
    pub(super) fn upkeep_hosts(&self) -> impl Iterator<Item = &Located<Host>> {
        let has_zone = |host: &Host| {
            let region = self.world.region_by_name(&host.region);
            region.is_some_and(|region| self.world.zones_of(region.id).next().is_some())
        };
        self.hosts.iter().filter(move |host| host.has(Role::Database) && has_zone(host))
    }

    /// Returns the first line that mentions the name of a region or zone.
    pub(super) fn line_of_name(&self, name: &str) -> usize {
        let [double, single] =
            ['"', '\''].map(|it| self.line_containing(&format!("{it}{name}{it}")));
        if double > 1 { double } else { single }
    }

    /// Returns the first line that contains `text` and is not a comment.
    pub(super) fn line_containing(&self, text: &str) -> usize {
        let is_match = |line: &str| line.contains(text) && !line.starts_with('#');
        self.text.lines().position(is_match).map_or(1, |index| index + 1)
    }
}

fn check_host(host: &Host, earlier: &[Located<Host>], world: &World, errors: &Diagnostics) {
    let Host { name, region, address, roles, url, .. } = host;
    if name.as_str() == SECRETS || earlier.iter().any(|other| *other.name == **name) {
        let problem = format!("the name \"{}\" is already in use", **name);
        errors.add(name.line, problem, "give each host a unique name");
    }
    // The database servers of a retired region run until its replicas have been dropped.
    let retired = world.retired.iter().filter(|_| host.nodes().next().is_none());
    let known: Vec<_> = world.regions.iter().chain(retired).map(|it| it.name.as_str()).collect();
    if !known.contains(&region.as_str()) {
        let hint = suggest(region, known.iter().copied());
        let hint = hint.unwrap_or_else(|| format!("use one of {}", known.join(", ")));
        errors.add(region.line, format!("unknown or retired region \"{}\"", **region), hint);
    }
    if let Some((problem, hint)) = address_error(host, earlier) {
        errors.add(address.line, format!("the address {:?} {problem}", **address), hint);
    }
    if roles.is_empty() || (1..roles.len()).any(|index| roles[..index].contains(&roles[index])) {
        let hint = "example: roles = [\"core\", \"edge\"]";
        errors.add(roles.line, "a host needs one or more different roles", hint);
    }
    let is_point_of_presence = world.region_by_name(region).is_some_and(|it| it.cores == 0);
    if is_point_of_presence && roles.iter().any(|role| *role != Role::Edge) {
        let problem = format!("\"{}\" is a point of presence, which has only edges", **region);
        errors.add(roles.line, problem, "use roles = [\"edge\"], or give the region cores");
    }
    if let Some(url) = url.as_ref().filter(|_| !host.has(Role::Edge)) {
        errors.add(url.line, "only edges have a url", "remove it, or add \"edge\" to roles");
    }
}

fn address_error(host: &Host, earlier: &[Located<Host>]) -> Option<(String, &'static str)> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    // A name that ends in a number is a mistyped IP address.
    let is_name = host.address.split('.').all(is_label)
        && host.address.rsplit('.').next().is_some_and(|last| last.parse::<u64>().is_err());
    if !host.ip().map_or(is_name, |ip| !ip.is_unspecified() && !ip.is_multicast()) {
        let hint = "use the machine's IP address or host name, without a port";
        return Some(("is invalid".to_owned(), hint));
    }
    let is_same = |other: &&Located<Host>| {
        other.address.eq_ignore_ascii_case(&host.address)
            || (host.ip().is_some() && other.ip() == host.ip())
    };
    if let Some(other) = earlier.iter().find(is_same) {
        let hint = "list each machine once, with all its roles";
        return Some((format!("is also used on line {}", other.address.line), hint));
    }
    let network = |host: &Host| (host.is_loopback(), host.ip().is_some_and(|ip| ip.is_ipv6()));
    let first = earlier.first().filter(|first| network(first) != network(host))?;
    let hint = "do not mix loopback with other addresses, or IPv6 with IPv4 or host names";
    Some((format!("cannot reach that on line {}", first.address.line), hint))
}

fn check_regions(file: &PlanFile, world: &World, root: &Table<'_>) {
    let has_database = file.hosts.iter().any(|host| host.has(Role::Database));
    let replicas = file.database.replication_factor;
    for region in &world.regions {
        let name = &region.name;
        let line = line_of(root, "region", name);
        let hosts = || file.hosts.iter().filter(|host| *host.region == *name);
        let role = if region.is_point_of_presence() { Role::Edge } else { Role::Core };
        if !hosts().any(|host| host.has(role)) {
            let mut hint =
                format!("add a [[host]] with region = \"{name}\" and roles = [\"{role}\"]");
            if role == Role::Core && world.zones_of(region.id).next().is_none() {
                hint.push_str(", or set cores = 0 for a point of presence");
            }
            root.errors().add(line, format!("region \"{name}\" has no {role}"), hint);
        }
        let servers = hosts().filter(|host| host.has(Role::Database)).count();
        if has_database && role == Role::Core && servers < replicas {
            let problem = format!("region \"{name}\" has {servers} of {replicas} database hosts");
            let hint =
                "add hosts with the role \"database\", or lower [database] replication_factor";
            root.errors().add(line, problem, hint);
        }
    }
}

/// Rejects the changes that would hide stored data.
fn check_change(previous: &World, world: &World, root: &Table<'_>) {
    if let Err(mismatch) = Founding::new(MeshId::default(), previous).check(world) {
        for difference in mismatch.0 {
            let mut words = difference.split([' ', ':']);
            let (kind, name) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
            let hint = format!("{FORCE_HINT}, or if you have followed this advice");
            root.errors().add(line_of(root, kind, name), difference, hint);
        }
    }
    for region in world.regions.iter().filter(|it| previous.any_region(it.id).is_none()) {
        let extends_zone = world.zones_of(region.id).any(|zone| previous.zone(zone.id).is_some());
        if extends_zone && region.state != RegionState::Joining {
            let problem = format!("the new region \"{}\" has none of its zones' data", region.name);
            let hint =
                format!("set state = \"joining\" and run `hearth region add`, or {FORCE_HINT}");
            root.errors().add(line_of(root, "region", &region.name), problem, hint);
        }
    }
}

section! {
    /// Any section of a world file.
    struct Named {
        name: Option<String> = optional(r#""eu-west""#),
    }
}

/// Returns the line of the section with this name, or 1 if there is none.
fn line_of(root: &Table<'_>, kind: &str, name: &str) -> usize {
    let sections = root.accept_single_tables().tables(kind);
    let name_of = |section| Named::read(section)?.name;
    sections.iter().find(|it| name_of(it).as_deref() == Some(name)).map_or(1, Table::line)
}
