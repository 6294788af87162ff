//! Checks that the OpenAPI and AsyncAPI documents and the protocol page describe exactly the routes
//! and frames of the code. `tests/api` generates the schemas and checks the examples.

mod described;
mod frames;
mod page;
mod routes;

use std::collections::{BTreeMap, BTreeSet};

use self::described::{Descriptions, ref_name};
use super::finding::{Finding, assert_no_findings};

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
        let mut report = |problem: String| {
            findings.push(Finding::new(described::ASYNCAPI, format!("{operation}: {problem}")))
        };
        let documented: BTreeSet<String> = described.messages(operation);
        let implemented: BTreeSet<String> = frames.keys().cloned().collect();
        documented
            .difference(&implemented)
            .for_each(|kind| report(format!("`{kind}` does not exist")));
        implemented.difference(&documented).for_each(|kind| report(format!("`{kind}` is missing")));
        for (kind, payload) in frames.iter().filter(|(kind, _)| documented.contains(*kind)) {
            let message = &described.asyncapi["components"]["messages"][kind];
            let [base, own] = [0, 1].map(|part| &message["payload"]["allOf"][part]);
            if message["name"] != **kind || own["properties"]["type"]["const"] != **kind {
                report(format!("`{kind}` has a different name in its message"));
            }
            if ref_name(base) != Some(envelope) {
                report(format!("`{kind}` must use {envelope}"));
            }
            if payload.is_some() && ref_name(&own["properties"]["payload"]) != payload.as_deref() {
                report(format!("`{kind}` needs a {}", payload.as_deref().unwrap_or_default()));
            }
        }
    }
    assert_no_findings(
        "the descriptions have the frames that the code has, and no others",
        HINT,
        findings,
    );
}

#[test]
fn every_route_is_described() {
    let described = Descriptions::load().routes();
    let served = routes::served();
    let mut findings: Vec<Finding> = Vec::new();
    for (route, file) in &served {
        if !described.contains(route) {
            findings.push(Finding::new(file, format!("{route} is in no OpenAPI document")));
        }
    }
    for route in described.iter().filter(|route| !served.contains_key(*route)) {
        findings.push(Finding::new(described::OPENAPI, format!("{route} is in no router")));
    }
    assert_no_findings(
        "the description has the routes that the nodes have, and no others",
        HINT,
        findings,
    );
}

#[test]
fn every_reference_in_a_description_resolves() {
    let described = Descriptions::load();
    let mut findings = Vec::new();
    for (file, reference) in described.references() {
        if described.resolve(file, &reference).is_none() {
            findings.push(Finding::new(file, format!("{reference} does not resolve")));
        }
    }
    assert_no_findings(
        "references resolve",
        "correct the reference, or describe what it names",
        findings,
    );
}
