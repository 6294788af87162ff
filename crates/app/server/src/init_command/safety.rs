//! Finds what a plan lacks for production: TLS, backups, and the service that removes deleted data.

use std::path::Path;

use config::ConfigError;
use toml::{Table, Value};
use url::{Host as UrlHost, Url};

use super::plan::{Host, Plan, Role};

/// The only folder in which `hearth@.service` lets a node write backups.
const BACKUP_FOLDER: &str = "/var/backups/hearth";

/// Returns the gaps of a plan. One whose edges only this machine can reach is a trial, and has none.
pub(super) fn gaps(plan: &Plan) -> Vec<ConfigError> {
    let urls = plan.hosts.iter().filter_map(|host| host.url.as_ref());
    let public: Vec<_> = urls.filter(|url| !is_loopback(url)).collect();
    let mut gaps = Vec::new();
    if public.is_empty() {
        return gaps;
    }
    let is_plain = |url: &str| Url::parse(url).is_ok_and(|url| url.scheme() == "http");
    if let Some(url) = public.iter().find(|url| is_plain(url) && !plan.plain_http) {
        let problem = format!("clients would send their passwords to {} without TLS", url.value);
        let hint = "use https:// with edge.tls_cert or a proxy, or set plain_http = true".into();
        gaps.push(ConfigError { line: url.line, problem, hint });
    }
    let Some(files) = services_files(plan) else { return gaps };
    let mut add = |name: &str, problem: String, hint: String| {
        gaps.push(ConfigError { line: plan.line_of_name(name), problem, hint });
    };
    for region in plan.world.core_regions().map(|region| &region.name) {
        if !files
            .iter()
            .any(|(host, file)| *host.region == *region && file.contains_key("compliance"))
        {
            let problem = format!(
                "no node in {region} runs the compliance service, so deleted data would stay on disk"
            );
            add(region, problem, "add the role \"worker\" to one of its hosts".into());
        }
    }
    for zone in &plan.world.zones {
        let name = &zone.name;
        let regions: Vec<_> = zone.regions.iter().map(|&id| plan.world.region_name(id)).collect();
        let in_zone = files.iter().filter(|(host, _)| regions.contains(&host.region.value));
        let in_zone: Vec<&Table> = in_zone.map(|(_, file)| file).collect();
        let has_destination = |file: &&&Table| of_zone(file.get("backup"), name).next().is_some();
        let shipping: Vec<_> = in_zone.iter().filter(has_destination).collect();
        let is_waived = |file: &&Table| file.get("no_backups") == Some(&Value::Boolean(true));
        if shipping.is_empty() && !in_zone.iter().any(is_waived) {
            let hint = format!(
                "add [[services.backup]] with zone = \"{name}\" and to = \"s3://BUCKET\", or set \
                 no_backups = true under [services]"
            );
            add(name, format!("zone {name} has no destination for its backups"), hint);
        }
        let entries = shipping.iter().flat_map(|file| of_zone(file.get("backup"), name));
        let mut destinations = entries.filter_map(|entry| entry.get("to")?.as_str());
        if let Some(to) = destinations.find(|to| is_read_only(to)) {
            let problem = format!("the nodes could not write the backups of zone {name} to {to}");
            let hint = format!("use s3://BUCKET, or a folder in {BACKUP_FOLDER} that they share");
            add(to, problem, hint);
        }
        // One node makes the backup, and it cannot read the folders of the others.
        let lacking = shipping.iter().find_map(|file| missing_bucket(file, name, &regions));
        if let Some((service, region)) = lacking.filter(|_| in_zone.len() > 1) {
            let problem =
                format!("the backups of zone {name} would lack the {service} files of {region}");
            add(
                name,
                problem,
                format!("add [[services.{service}.bucket]] for each of its regions"),
            );
        }
    }
    gaps
}

/// Returns whether a destination is a folder outside [`BACKUP_FOLDER`].
fn is_read_only(destination: &str) -> bool {
    let (scheme, path) = destination.split_once("://").unwrap_or(("file", destination));
    scheme == "file" && !Path::new(path).starts_with(BACKUP_FOLDER)
}

fn is_loopback(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| match url.host() {
        Some(UrlHost::Domain(name)) => name == "localhost",
        Some(UrlHost::Ipv4(ip)) => ip.is_loopback(),
        Some(UrlHost::Ipv6(ip)) => ip.is_loopback(),
        None => false,
    })
}

/// Returns the services file of each node that has one, or `None` if one is only on its machine.
fn services_files(plan: &Plan) -> Option<Vec<(&Host, Table)>> {
    let mut files = Vec::new();
    for host in plan.hosts.iter().map(|host| &host.value) {
        let settings = [&host.settings, &plan.settings];
        let named = settings.into_iter().find_map(|it| it.get("services")?.get("file")?.as_str());
        for role in host.nodes().filter(|role| *role != Role::Edge) {
            if let Some(file) = named {
                let text =
                    config::text::read(config::resolve_path(&plan.path, file.as_ref())).ok()?;
                files.push((host, text.parse().ok()?));
            } else if role == Role::Worker {
                files.push((host, plan.worker_services()));
            }
        }
    }
    Some(files)
}

/// Returns the sections of an array that belong to a zone.
fn of_zone<'a>(array: Option<&'a Value>, zone: &'a str) -> impl Iterator<Item = &'a Value> {
    let sections = array.and_then(Value::as_array).into_iter().flatten();
    sections.filter(move |it| it.get("zone").and_then(Value::as_str) == Some(zone))
}

/// Returns a service that keeps the files of a region in a folder, and that region.
fn missing_bucket<'a>(
    file: &Table,
    zone: &str,
    regions: &'a [String],
) -> Option<(&'static str, &'a str)> {
    ["media", "compliance"].into_iter().find_map(|service| {
        let buckets = file.get(service)?.get("bucket");
        let known: Vec<_> =
            of_zone(buckets, zone).filter_map(|it| it.get("region")?.as_str()).collect();
        Some((service, regions.iter().map(String::as_str).find(|region| !known.contains(region))?))
    })
}
