use super::described::Descriptions;
use super::frames;
use crate::finding::{Finding, assert_no_findings};
use crate::tree::{files, read};

const PAGE: &str = "docs/reference/protocol.md";
/// The folder of the pages that continue [`PAGE`].
const PARTS: &str = "docs/reference/protocol/";

#[test]
fn the_page_documents_every_frame_and_every_route() {
    let parts = files().into_iter().filter(|file| file == PAGE || file.starts_with(PARTS));
    let page: String = parts.filter_map(|file| read(&file)).collect();
    let mut findings = Vec::new();
    let frames = frames::requests().into_iter().chain(frames::events().into_keys());
    for kind in frames.filter(|kind| !page.contains(&format!("`{kind}`"))) {
        findings.push(Finding::new(PAGE, format!("does not mention `{kind}`")));
    }
    let described = Descriptions::load();
    for (path, _) in described.paths() {
        if !page.contains(path.as_str()) {
            findings.push(Finding::new(PAGE, format!("does not mention {path}")));
        }
    }
    assert_no_findings(
        "docs/reference/protocol.md and its parts cover the whole protocol",
        "describe its purpose, with an example where one helps",
        findings,
    );
}
