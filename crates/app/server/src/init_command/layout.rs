//! The facts about the database cluster that determine where its data is. A run compares them with
//! those of the previous run.

use std::collections::BTreeMap;

use config::ConfigError;
use serde::{Deserialize, Serialize};

use super::plan::{DatabaseKind, FORCE_HINT, Host, Plan, Role};

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    kind: DatabaseKind,
    replication_factor: usize,
    servers: BTreeMap<String, Server>,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Server {
    /// The datacenter and the rack.
    location: String,
    address: String,
}

impl Server {
    fn of(host: &Host) -> Self {
        let location = format!("{}/{}", *host.region, host.rack);
        Self { location, address: host.address.value.clone() }
    }
}

impl Layout {
    pub(super) fn of(plan: &Plan) -> Self {
        let hosts = plan.hosts.iter().filter(|host| host.has(Role::Database));
        Self {
            kind: plan.database.kind,
            replication_factor: plan.database.replication_factor,
            servers: hosts.map(|host| (host.name.to_string(), Server::of(host))).collect(),
        }
    }

    /// Returns the changes in a plan that a cluster with data cannot follow by itself.
    pub(super) fn check_change(&self, plan: &Plan) -> Vec<ConfigError> {
        let mut errors = Vec::new();
        let mut reject = |line, problem: &str, advice: &str| {
            let hint = format!("{advice}, or {FORCE_HINT}");
            errors.push(ConfigError { line, problem: problem.to_owned(), hint });
        };
        let hosts: Vec<_> = plan.hosts.iter().filter(|host| host.has(Role::Database)).collect();
        if hosts.is_empty() && self.servers.is_empty() {
            return errors;
        }
        if !hosts.iter().any(|host| self.servers.contains_key(host.name.as_str())) {
            let line = hosts.first().map_or(plan.line_containing("store"), |host| host.name.line);
            let advice = "add new servers in one run and remove the old ones in a later run, or \
                          restore a backup into the other cluster";
            reject(line, "the plan keeps no server of the cluster that has the data", advice);
        } else if plan.database.kind != self.kind {
            let advice = "restore a backup into a new deployment";
            reject(plan.line_containing("type"), "the database type has changed", advice);
        } else if plan.database.replication_factor != self.replication_factor {
            let problem = "replication_factor has changed, which needs manual steps";
            let advice = "pass --force and follow docs/guides/database.md#replication-factor";
            reject(plan.line_containing("replication_factor"), problem, advice);
        }
        for host in hosts {
            let (name, now) = (&host.name, Server::of(host));
            if let Some(before) = self.servers.get(name.as_str()) {
                if before.location != now.location {
                    let problem = format!("a database server cannot leave {}", before.location);
                    reject(name.line, &problem, "replace it with a new host");
                }
            } else if let Some((old, _)) =
                self.servers.iter().find(|it| it.1.address == now.address)
            {
                let problem = format!("a new database server has the address of \"{old}\"");
                reject(name.line, &problem, "keep that name, or use a new address");
            }
        }
        errors
    }
}
