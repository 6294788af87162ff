//! The settings of the database servers, and the matching `[store]` section of the nodes.

use std::collections::BTreeMap;

use toml::Value;

use super::output::Output;
use super::plan::{DatabaseKind, Host, Plan, Role};

/// The section of the plan's settings that applies to the servers.
pub(super) const SECTION: &str = "database";
/// The name in every server's certificate. Nodes learn the servers' addresses from the cluster, so
/// they cannot verify a host name.
pub(super) const TLS_NAME: &str = "hearth-database";
/// The statements that replicate and create the roles, relative to the output directory.
pub(super) const REPLICATION_FILE: &str = "secrets/replication.cql";
pub(super) const SETUP_FILE: &str = "secrets/setup.cql";
const USER: &str = "hearth";
const CQL_PORT: u16 = 9042;

/// The hosts with the role `database`.
pub(super) struct Cluster<'a> {
    plan: &'a Plan,
    /// Each server with the number of the run that added it, oldest first.
    servers: Vec<(u32, &'a Host)>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(plan: &'a Plan, output: &mut Output) -> Self {
        let hosts = plan.hosts.iter().filter(|host| host.has(Role::Database));
        let mut servers: Vec<_> =
            hosts.map(|host| (output.add_server(host.name.as_str()), &host.value)).collect();
        servers.sort_by_key(|(run, host)| (*run, host.name.as_str()));
        Self { plan, servers }
    }

    /// Returns whether the plan uses a cluster that it does not describe.
    pub(super) fn is_external(&self) -> bool {
        self.servers.is_empty()
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = &'a Host> {
        self.servers.iter().map(|(_, host)| *host)
    }

    /// Returns the name of the server's directory, both in /etc and in its host's folder.
    pub(super) fn dir(&self) -> &'static str {
        match self.plan.database.kind {
            DatabaseKind::Cassandra => "cassandra",
            DatabaseKind::ScyllaDb => "scylla",
        }
    }

    /// Returns the oldest servers of each datacenter, which stay the same when one is added.
    fn seeds(&self) -> BTreeMap<&'a str, Vec<&'a Host>> {
        let mut seeds: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for host in self.servers() {
            let of_region = seeds.entry(host.region.as_str()).or_default();
            if of_region.len() < self.plan.database.replication_factor {
                of_region.push(host);
            }
        }
        seeds
    }

    pub(super) fn store_settings(&self) -> [(&'static str, Value); 5] {
        let seeds = self.seeds();
        let points = seeds.values().flatten().map(|host| host.address_with(CQL_PORT));
        let datacenters: BTreeMap<_, _> = seeds.keys().map(|region| (*region, *region)).collect();
        [
            ("store.contact_points", points.collect::<Vec<_>>().into()),
            ("store.datacenters", datacenters.into()),
            ("store.replication_factor", (self.plan.database.replication_factor as i64).into()),
            ("store.tls_name", TLS_NAME.into()),
            ("store.user", USER.into()),
        ]
    }

    pub(super) fn add_settings(&self, output: &mut Output) {
        let dir = self.dir();
        // Cassandra starts with one replica of its roles, and cannot create a role elsewhere.
        if self.plan.database.kind == DatabaseKind::Cassandra && !self.is_external() {
            let seeds = self.seeds();
            let factors = seeds.iter().map(|(region, it)| format!(", '{region}': {}", it.len()));
            let statement = format!(
                "ALTER KEYSPACE system_auth WITH replication = {{'class': 'NetworkTopologyStrategy'{}}};\n",
                factors.collect::<String>()
            );
            output.add(REPLICATION_FILE.to_owned(), statement);
        }
        for &(run, host) in &self.servers {
            // A server that is its own seed joins without copying any data, which is safe only
            // while the cluster is empty.
            let is_founder = run == self.servers[0].0;
            let seeds = self.seeds().into_values().flatten();
            let seeds = seeds.filter(|seed| is_founder || *seed.name != *host.name);
            let seeds: Vec<_> = seeds.map(|seed| seed.address.as_str()).collect();
            output.add(host.path(&format!("{dir}/{dir}.yaml")), self.yaml(host, &seeds));
            let location = format!("dc={}\nrack={}\n", *host.region, host.rack);
            output.add(host.path(&format!("{dir}/cassandra-rackdc.properties")), location);
        }
    }

    fn yaml(&self, host: &Host, seeds: &[&str]) -> String {
        let template = match self.plan.database.kind {
            DatabaseKind::Cassandra => include_str!("../../../../../deploy/init/cassandra.yaml"),
            DatabaseKind::ScyllaDb => include_str!("../../../../../deploy/init/scylla.yaml"),
        };
        let defaults = template
            .replace("@ADDRESS@", &host.address)
            .replace("@SEEDS@", &seeds.join(","))
            .replace("@REPLICAS@", &self.plan.database.replication_factor.to_string());
        let settings = [&self.plan.settings, &host.settings].map(|it| it.get(SECTION));
        let settings: BTreeMap<_, _> = settings.into_iter().flatten().flatten().collect();
        // Each paragraph of a template is one key.
        let is_replaced = |paragraph: &str| {
            let mut keys = paragraph.lines().filter_map(|line| line.split_once(':'));
            keys.any(|(key, _)| settings.keys().any(|setting| *setting == key))
        };
        let kept = defaults.trim_end().split("\n\n").filter(|it| !is_replaced(it));
        // JSON values are valid YAML.
        let added =
            settings.iter().map(|(key, it)| format!("{key}: {}", serde_json::json!(it.value)));
        kept.map(str::to_owned).chain(added).collect::<Vec<_>>().join("\n\n") + "\n"
    }

    /// Returns the idempotent statements with which a superuser creates the roles.
    pub(super) fn setup(&self, password: &str, admin_password: &str) -> String {
        let mut statements = vec![
            format!(
                "CREATE ROLE IF NOT EXISTS {USER} WITH LOGIN = true AND PASSWORD = '{password}'"
            ),
            format!("GRANT CREATE ON ALL KEYSPACES TO {USER}"),
        ];
        let readable = match self.plan.database.kind {
            DatabaseKind::Cassandra => ["KEYSPACE system_views", "KEYSPACE system_distributed"],
            DatabaseKind::ScyllaDb => {
                // Recent versions have no default superuser.
                let create =
                    "CREATE ROLE IF NOT EXISTS cassandra WITH SUPERUSER = true AND LOGIN = true";
                statements.push(create.to_owned());
                ["system.config", "system.versions"]
            }
        };
        statements.extend(readable.map(|what| format!("GRANT SELECT ON {what} TO {USER}")));
        statements.push(format!("ALTER ROLE cassandra WITH PASSWORD = '{admin_password}'"));
        statements.join(";\n") + ";\n"
    }
}
