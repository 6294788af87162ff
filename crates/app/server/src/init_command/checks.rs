//! Finds the settings that are valid in their file, but with which a node would not start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use config::{ConfigError, Located};
use store_cql::schema::check_setting;
use toml::Value;

use super::database::SECTION;
use super::plan::{DatabaseKind, Host, Plan, Role};
use crate::node_process::config::{Common, EdgeConfig};
use crate::node_process::redis;

/// The values of a node's file, by `section.key`.
pub(super) type Values = BTreeMap<String, Located<Value>>;

/// A socket on which a node listens.
pub(super) struct Listener {
    role: Role,
    key: &'static str,
    address: SocketAddr,
    /// The line of the plan that sets it, unless it is derived from the host.
    line: Option<usize>,
}

/// Returns the sockets of a node. `settings` are the plan's values for it.
pub(super) fn listeners(
    role: Role,
    mesh_port: u16,
    common: &Common,
    edge: Option<&EdgeConfig>,
    settings: &Values,
) -> Vec<Listener> {
    let sockets = [
        ("mesh.bind", common.mesh.bind.or(Some((Ipv4Addr::UNSPECIFIED, mesh_port).into()))),
        ("admin.bind", Some(common.admin.bind)),
        ("edge.bind", edge.map(|it| it.edge.bind)),
        ("edge.mqtt_bind", edge.and_then(|it| it.edge.mqtt_bind)),
    ];
    let listener = |(key, address): (&'static str, Option<SocketAddr>)| {
        Some(Listener { role, key, address: address?, line: settings.get(key).map(|it| it.line) })
    };
    sockets.into_iter().filter_map(listener).collect()
}

/// Returns an error for each pair of a host's listeners that need the same port.
pub(super) fn shared_ports(host: &Located<Host>, listeners: &[Listener]) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for (n, a) in listeners.iter().enumerate() {
        for b in &listeners[n + 1..] {
            // Only the mesh uses UDP.
            let is_same_protocol = (a.key == "mesh.bind") == (b.key == "mesh.bind");
            let (port, ips) = (a.address.port(), [a.address.ip(), b.address.ip()]);
            let overlaps = ips[0] == ips[1] || ips.iter().any(|ip| ip.is_unspecified());
            if is_same_protocol && overlaps && port == b.address.port() && port != 0 {
                errors.push(ConfigError {
                    line: a.line.max(b.line).unwrap_or(host.line),
                    problem: format!(
                        "{} of the {} and {} of the {} use port {port} on one host",
                        a.key, a.role, b.key, b.role
                    ),
                    hint: "choose another port, or give each role its own host".into(),
                });
            }
        }
    }
    errors
}

/// Checks an edge's Redis servers against the zones of its region.
pub(super) fn redis_zones(
    plan: &Plan,
    host: &Located<Host>,
    edge: &EdgeConfig,
    settings: &Values,
) -> Option<ConfigError> {
    let region = plan.world.region_by_name(&host.region)?.id;
    let problem = format!("{:#}", redis::check(&edge.redis, &plan.world, region).err()?);
    let line = settings.get("redis.zones").map_or(host.line, |it| it.line);
    let hint = "give each host the servers of its own region, under [host.settings.redis]".into();
    Some(ConfigError { line, problem, hint })
}

/// Checks the settings of a database server as `hearth admin schema check` will.
pub(super) fn database(plan: &Plan, host: &Host) -> Vec<ConfigError> {
    let settings = [&plan.settings, &host.settings].map(|it| it.get(SECTION));
    let settings: BTreeMap<_, _> = settings.into_iter().flatten().flatten().collect();
    let is_scylladb = plan.database.kind == DatabaseKind::ScyllaDb;
    let servers = plan.hosts.iter().filter(|it| it.has(Role::Database));
    let local = servers.filter(|it| *it.region == *host.region);
    let racks = local.map(|it| it.rack.as_str()).collect::<BTreeSet<_>>().len();
    let mut errors = Vec::new();
    for (name, Located { value, line }) in settings {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let (datacenter, copies) = (host.region.as_str(), plan.database.replication_factor);
        let issue = check_setting(is_scylladb, name, &value, datacenter, racks, copies);
        errors.extend(issue.map(|it| ConfigError {
            line: *line,
            problem: it.problem,
            hint: it.hint,
        }));
    }
    errors
}
