//! Lists what a run has changed, and derives the operator's next steps from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use serde::Serialize;
use topology::{RegionState, World};

use super::SECRETS;
use super::database::{REPLICATION_FILE, SETUP_FILE};
use super::output::Change;
use super::plan::{Host, Plan, Role};
use crate::reload::without_tenants;

const DATABASE_FILES: [&str; 2] = ["cassandra/cassandra.yaml", "scylla/scylla.yaml"];

/// The result of a run.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// The changes by folder and file.
    pub(super) folders: BTreeMap<String, BTreeMap<String, Change>>,
    pub(super) next: Vec<String>,
}

impl Report {
    pub(super) fn new(
        plan: &Plan,
        previous: Option<&World>,
        dir: &Path,
        changes: BTreeMap<String, Change>,
        is_same_cluster: bool,
    ) -> Self {
        let scripts = [
            (REPLICATION_FILE, ", then `nodetool repair --full system_auth` on each server"),
            (SETUP_FILE, ""),
        ];
        let is_new =
            |file: &str| matches!(changes.get(file), Some(Change::Added | Change::Updated));
        let scripts: Vec<_> = scripts.into_iter().filter(|(file, _)| is_new(file)).collect();
        let mut report = Self::default();
        for (path, change) in changes {
            let (folder, file) = path.split_once('/').expect("every file is in a folder");
            report.folders.entry(folder.to_owned()).or_default().insert(file.to_owned(), change);
        }
        let has_new_topology = previous.map(without_tenants) != Some(without_tenants(&plan.world));
        let core = plan.hosts.iter().find(|host| host.has(Role::Core)).expect("the plan is valid");
        let config = dir.join(core.path("core.toml"));
        let region_change = region_change(&plan.world, previous);
        if let Some(command) = &region_change {
            report.next.push(format!(
                "Follow `hearth region {command} --config {}`, which determines when to install \
                 and restart the nodes below (docs/guides/regions.md).",
                config.display()
            ));
        }
        // After a forced change, a removed server may have the only copy of the data.
        let leaving = report.hosts(Change::Removed, |file| is_same_cluster && is_server(file));
        report.add_installation(&leaving);
        for (file, repair) in &scripts {
            let file = dir.join(file);
            report.next.push(format!("Run {} with cqlsh as a superuser{repair}.", file.display()));
        }
        let has_new_zones = previous.is_none_or(|it| it.zones != plan.world.zones);
        if (has_new_zones || !scripts.is_empty()) && region_change.is_none() {
            report.next.push(format!(
                "On {}, run `hearth admin schema apply --config /etc/hearth/core.toml`, and then \
                 `check` instead of `apply`.",
                *core.name
            ));
        }
        if has_new_zones && !plan.hosts.iter().any(|host| host.has(Role::Database)) {
            let step = "Start or restart `hearth upkeep` for every database server \
                        (docs/guides/database.md#an-existing-cluster).";
            report.next.push(step.to_owned());
        }
        report.add_starts(has_new_topology);
        let unsecured = plan.hosts.iter().filter(|host| lacks_tls(plan, host));
        let proxy = "put a proxy that terminates TLS in front of the edge, and list it in the \
                     setting edge.proxies, or set edge.tls_cert: its url is https://, but it \
                     serves plain HTTP";
        report.add_step(&unsecured.map(|host| host.name.as_str().to_owned()).collect(), proxy);
        let decommission = "run `nodetool decommission` unless the server is dead, and erase the \
                            database's disks once `nodetool status` no longer lists it";
        report.add_step(&leaving, decommission);
        let agents = report.hosts(Change::Removed, |file| file == "upkeep.toml");
        let removal = "run `systemctl disable --now hearth-upkeep` and delete /etc/hearth/upkeep*";
        report.add_step(&agents, removal);
        report
    }

    fn add_installation(&mut self, leaving: &BTreeSet<String>) {
        for role in [Role::Edge, Role::Worker, Role::Core] {
            let hosts = self.hosts(Change::Removed, |file| file == format!("{role}.toml"));
            let action = format!(
                "run `systemctl disable --now hearth@{role}` and delete /etc/hearth/{role}*"
            );
            self.add_step(&hosts, &action);
        }
        let timers = self.hosts(Change::Removed, |file| file == "systemd/hearth-backup@.timer");
        self.add_step(&timers, "disable any `hearth-backup@ZONE.timer`, which the nodes replace");
        let changed = &self.hosts(Change::Added, |_| true) | &self.hosts(Change::Updated, |_| true);
        self.add_step(&changed, "copy the machine's folder there and run its install.sh as root");
        let added = self.hosts(Change::Added, is_server);
        if !added.is_empty() {
            let check = "check that the database is running. The replacement of a dead server \
                         must instead start as in docs/guides/database.md#replacing-a-server";
            self.add_step(leaving, check);
        }
        self.add_step(&added, "start the database, one server at a time");
        let is_of_server =
            |file: &str| file.starts_with("cassandra/") || file.starts_with("scylla/");
        let updated = self.hosts(Change::Updated, is_of_server);
        self.add_step(&updated, "restart the database, one server at a time");
        // On a new host, the agent starts together with the database.
        let is_of_agent = |file: &str| file.contains("upkeep");
        let agents =
            &self.hosts(Change::Added, is_of_agent) | &self.hosts(Change::Updated, is_of_agent);
        self.add_step(&(&agents - &added), "run `systemctl restart hearth-upkeep`");
    }

    fn add_starts(&mut self, has_new_topology: bool) {
        for role in [Role::Core, Role::Worker, Role::Edge] {
            let config = format!("{role}.toml");
            let added = self.hosts(Change::Added, |file| file == config);
            self.add_step(
                &added,
                &format!("run `systemctl enable --now --no-block hearth@{role}`"),
            );
            // The node's unit starts the renewal, but only if it finds an issuer.
            let issuers = self.hosts(Change::Added, |file| file == format!("{role}-issuer.pem"));
            let renewal = format!("run `systemctl start hearth-certificate@{role}`");
            self.add_step(&(&issuers - &added), &renewal);
            // A running node reloads the certificates, the other nodes' addresses and the tenants.
            let needs_restart = |file: &str| match file.strip_prefix(&format!("{role}/")) {
                Some("world.toml") => has_new_topology,
                Some("admin.token" | "stream.pem" | "database.password" | "database-ca.pem") => {
                    true
                }
                Some(name) => is_settings(name),
                None => file == config,
            };
            let updated = self.hosts(Change::Updated, needs_restart);
            self.add_step(
                &updated,
                &format!("run `systemctl restart hearth@{role}`, one at a time"),
            );
        }
    }

    /// Returns the hosts on which a matching file has this change.
    fn hosts(&self, change: Change, is_match: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let has_match = |files: &BTreeMap<String, Change>| {
            files.iter().any(|(file, it)| *it == change && is_match(file))
        };
        let hosts =
            self.folders.iter().filter(|(name, files)| *name != SECRETS && has_match(files));
        hosts.map(|(name, _)| name.clone()).collect()
    }

    fn add_step(&mut self, hosts: &BTreeSet<String>, action: &str) {
        if !hosts.is_empty() {
            let hosts: Vec<_> = hosts.iter().map(String::as_str).collect();
            self.next.push(format!("On {}, {action}.", hosts.join(", ")));
        }
    }
}

/// Returns whether the plan has nothing that could serve the `https` URL of a host's edge.
fn lacks_tls(plan: &Plan, host: &Host) -> bool {
    let sections = [&plan.settings, &host.settings].map(|settings| settings.get("edge"));
    let mut keys = sections.into_iter().flatten().flat_map(BTreeMap::keys);
    host.url.as_ref().is_some_and(|url| url.starts_with("https://"))
        && !keys.any(|key| key == "tls_cert" || key == "proxies")
}

fn is_server(file: &str) -> bool {
    DATABASE_FILES.contains(&file)
}

fn is_settings(name: &str) -> bool {
    name.ends_with(".toml") && name != "nodes.toml"
}

/// Returns the arguments of `hearth region` if a region is being added or removed.
fn region_change(world: &World, previous: Option<&World>) -> Option<String> {
    world.regions.iter().chain(&world.retired).find_map(|region| {
        let before = previous?.any_region(region.id).map(|region| region.state);
        let verb = match (before, region.state) {
            (_, RegionState::Joining) | (Some(RegionState::Joining), RegionState::Active) => "add",
            (_, RegionState::Leaving) | (Some(RegionState::Leaving), RegionState::Retired) => {
                "remove"
            }
            (_, RegionState::Active | RegionState::Retired) => return None,
        };
        Some(format!("{verb} {}", region.name))
    })
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = Vec::new();
        for (folder, files) in &self.folders {
            let verbs = [
                (Change::Added, "added"),
                (Change::Updated, "updated"),
                (Change::Removed, "removed"),
                (Change::KeptEdit, "kept your edits to"),
            ];
            for (change, verb) in verbs {
                let names = files.iter().filter(|(_, it)| **it == change);
                let names: Vec<_> = names.map(|(name, _)| name.as_str()).collect();
                if names.contains(&"install.sh")
                    && matches!(change, Change::Added | Change::Removed)
                {
                    lines.push(format!("{folder}: {verb}"));
                } else if !names.is_empty() {
                    lines.push(format!("{folder}: {verb} {}", names.join(", ")));
                }
            }
        }
        if lines.is_empty() {
            lines.push("nothing changed".to_owned());
        }
        lines.extend((!self.next.is_empty()).then(|| "\nNext:".to_owned()));
        lines.extend((1..).zip(&self.next).map(|(number, step)| format!("{number}. {step}")));
        f.write_str(&lines.join("\n"))
    }
}
