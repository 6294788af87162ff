use super::described::Descriptions;
use super::frames;
use crate::finding::{Finding, none};
use crate::tree::read;

const PAGE: &str = "docs/reference/protocol.md";

#[test]
fn the_page_documents_every_frame_and_every_route() {
    let page = read(PAGE).unwrap_or_default();
    let mut findings = Vec::new();
    let frames = frames::requests().into_iter().chain(frames::events().into_keys());
    for kind in frames.filter(|kind| !page.contains(&format!("`{kind}`"))) {
        findings.push(Finding::new(PAGE, format!("does not speak of `{kind}`")));
    }
    let described = Descriptions::load();
    for path in described.openapi["paths"].as_object().into_iter().flat_map(|paths| paths.keys()) {
        if !page.contains(path.as_str()) {
            findings.push(Finding::new(PAGE, format!("does not speak of {path}")));
        }
    }
    none(
        "docs/reference/protocol.md tells the whole protocol",
        "say what it is for, with an example where one helps",
        findings,
    );
}
