//! Checks that the OpenAPI and AsyncAPI documents and the protocol page describe exactly the routes
//! and frames of the code. `tests/api` generates the schemas and checks the examples.

mod described;
mod frames;
mod page;
mod routes;

use std::collections::{BTreeMap, BTreeSet};

use self::described::{Descriptions, name_of};
use super::finding::{Finding, none};

const HINT: &str = "correct the description; if it is right, the code broke compatibility: released names, fields and meanings must not change";

#[test]
fn every_frame_is_described_with_its_payload() {
    let described = Descriptions::load();
    let mut findings = Vec::new();
    let requests: BTreeMap<_, _> =
        frames::requests().into_iter().map(|kind| (kind, None)).collect();
    for (operation, envelope, frames) in [
        ("receiveFromClient", "ClientEnvelope", requests),
        ("sendToClient", "Envelope", frames::events()),
    ] {
        let mut say = |what: String| {
            findings.push(Finding::new(described::ASYNCAPI, format!("{operation}: {what}")))
        };
        let said: BTreeSet<String> = described.messages(operation);
        let has: BTreeSet<String> = frames.keys().cloned().collect();
        said.difference(&has).for_each(|kind| say(format!("`{kind}` does not exist")));
        has.difference(&said).for_each(|kind| say(format!("`{kind}` is missing")));
        for (kind, payload) in frames.iter().filter(|(kind, _)| said.contains(*kind)) {
            let message = &described.asyncapi["components"]["messages"][kind];
            let [base, own] = [0, 1].map(|part| &message["payload"]["allOf"][part]);
            if message["name"] != **kind || own["properties"]["type"]["const"] != **kind {
                say(format!("`{kind}` is called otherwise in its message"));
            }
            if name_of(base) != Some(envelope) {
                say(format!("`{kind}` stands in a {envelope}"));
            }
            if payload.is_some() && name_of(&own["properties"]["payload"]) != payload.as_deref() {
                say(format!("`{kind}` has a {}", payload.as_deref().unwrap_or_default()));
            }
        }
    }
    none("the descriptions have the frames that the code has, and no others", HINT, findings);
}

#[test]
fn every_route_is_described() {
    let described = Descriptions::load().routes();
    let offered = routes::offered();
    let mut findings: Vec<Finding> = Vec::new();
    for (route, file) in &offered {
        if !described.contains(route) {
            findings.push(Finding::new(file, format!("{route} is not in {}", described::OPENAPI)));
        }
    }
    for route in described.iter().filter(|route| !offered.contains_key(*route)) {
        findings.push(Finding::new(described::OPENAPI, format!("{route} is in no router")));
    }
    none("the description has the routes that the nodes have, and no others", HINT, findings);
}

#[test]
fn every_reference_in_a_description_resolves() {
    let described = Descriptions::load();
    let mut findings = Vec::new();
    for (file, reference) in described.references() {
        if described.resolve(file, &reference).is_none() {
            findings.push(Finding::new(file, format!("{reference} leads nowhere")));
        }
    }
    none("references lead somewhere", "correct the reference, or describe what it names", findings);
}
