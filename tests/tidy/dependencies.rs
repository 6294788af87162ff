use std::collections::BTreeSet;

use cargo_metadata::DependencyKind::Normal;

use super::finding::{Finding, assert_no_findings};
use super::tree::{Member, files, members, read, workspace_dependencies};

const PAGE: &str = "docs/internals/dependencies.md";

/// Parses the table rows that start with a name in backticks. Returns the line number, the name and
/// the remaining cells of each row.
fn documented() -> Vec<(usize, String, Vec<String>)> {
    let text = read(PAGE).unwrap_or_default();
    let row = |(index, line): (usize, &str)| {
        let mut cells = line
            .trim()
            .strip_prefix('|')?
            .trim_end_matches('|')
            .split('|')
            .map(|cell| cell.trim().to_owned());
        let name = cells.next()?.strip_prefix('`')?.strip_suffix('`')?.to_owned();
        Some((index + 1, name, cells.collect()))
    };
    text.lines().enumerate().filter_map(row).collect()
}

fn external_deps() -> BTreeSet<String> {
    let crates = workspace_dependencies().into_iter().filter(|(_, is_internal)| !is_internal);
    crates.map(|(name, _)| name).chain(npm_packages()).collect()
}

/// Returns the npm dependencies, excluding workspace packages and `@types` packages.
fn npm_packages() -> Vec<String> {
    let mut names = Vec::new();
    for file in files().iter().filter(|file| file.ends_with("package.json")) {
        let manifest: serde_json::Value = serde_json::from_str(&read(file).unwrap_or_default())
            .expect("package.json is valid JSON");
        let tables = ["dependencies", "devDependencies"].map(|key| manifest[key].as_object());
        names.extend(tables.into_iter().flatten().flat_map(|table| table.keys().cloned()));
    }
    names.retain(|name| !name.starts_with("@hearth/") && !name.starts_with("@types/"));
    names
}

#[test]
fn every_external_dependency_is_documented_in_one_row() {
    let explained = documented();
    let external = external_deps();
    let mut findings = Vec::new();
    for name in &external {
        if !explained.iter().any(|(_, explained, _)| explained == name) {
            findings.push(Finding::new(PAGE, format!("`{name}` has no row")));
        }
    }
    let mut seen = BTreeSet::new();
    for (line, name, cells) in &explained {
        let problem = if !external.contains(name) {
            Some("is not a dependency of this workspace")
        } else if !seen.insert(name) {
            Some("is listed twice")
        } else if cells.len() != 2 || cells.iter().any(String::is_empty) {
            Some("needs two cells: its purpose, and why it was chosen")
        } else {
            None
        };
        findings.extend(
            problem.map(|problem| Finding::on_line(PAGE, *line, format!("`{name}` {problem}"))),
        );
    }
    assert_no_findings(
        "docs/internals/dependencies.md lists exactly the external crates and npm packages \
         in use",
        "add a row `| name | purpose | why it was chosen |` for each dependency, with the \
         name in backticks, and remove the rows of dropped dependencies",
        findings,
    );
}

#[test]
fn every_workspace_dependency_is_used_by_some_crate() {
    let members = members();
    let used: BTreeSet<&str> =
        members.iter().flat_map(|member| &member.deps).map(|dep| dep.name.as_str()).collect();
    let unused =
        workspace_dependencies().into_iter().filter(|(name, _)| !used.contains(name.as_str()));
    assert_no_findings(
        "the root manifest lists only dependencies that some crate uses",
        "remove it from [workspace.dependencies] and from docs/internals/dependencies.md",
        unused
            .map(|(name, _)| Finding::new("Cargo.toml", format!("no crate depends on `{name}`")))
            .collect(),
    );
}

#[test]
fn every_dependency_of_a_crate_is_used_in_its_source() {
    let files = files();
    let mut findings = Vec::new();
    for member in members() {
        let texts = |prefix: &str| -> Vec<String> {
            member
                .sources(&files)
                .iter()
                .filter(|file| file.starts_with(prefix))
                .filter_map(|file| read(file))
                .collect()
        };
        let (mut product, all) = (texts(&format!("{}/src/", member.dir)), texts(&member.dir));
        // The Rust driver of the conformance suite is a binary, although it lives with the other
        // drivers.
        product.extend(texts(&format!("{}/conformance/drivers/", member.dir)));
        for dep in &member.deps {
            let sources = if dep.kind == Normal { &product } else { &all };
            if !sources.iter().any(|text| mentions_crate(text, &dep.name.replace('-', "_"))) {
                findings
                    .push(Finding::new(member.manifest(), format!("`{}` is never used", dep.name)));
            }
        }
    }
    assert_no_findings(
        "a crate depends only on what it uses",
        "remove the dependency from the manifest, or make it a dev-dependency if only tests \
         use it",
        findings,
    );
}

/// Returns whether source text refers to a crate, as in `name::…`, `use name;` or `use name as …`.
fn mentions_crate(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(offset, _)| {
        let before = text[..offset].chars().next_back();
        let after = &text[offset + name.len()..];
        let inside_a_word = before.is_some_and(|c| c.is_alphanumeric() || c == '_');
        let imported = text[..offset].ends_with("use ")
            && (after.starts_with(';') || after.starts_with(" as "));
        !inside_a_word && (after.starts_with("::") || imported)
    })
}

#[test]
fn crates_take_their_versions_from_the_workspace() {
    let mut findings = Vec::new();
    for member in members() {
        let manifest = read(&member.manifest()).expect("a member has a manifest");
        let manifest: toml::Table = manifest.parse().expect("the manifest is valid TOML");
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            findings.extend(own_versions(&member, manifest.get(section)));
        }
        let inherits = manifest.get("lints").and_then(|lints| lints.get("workspace"))
            == Some(&toml::Value::Boolean(true));
        if !inherits {
            findings.push(Finding::new(member.manifest(), "does not inherit the workspace lints"));
        }
    }
    assert_no_findings(
        "versions, features and lints are set once, in the root manifest",
        "write `name = { workspace = true }`, and `[lints] workspace = true`",
        findings,
    );
}

fn own_versions(member: &Member, section: Option<&toml::Value>) -> Vec<Finding> {
    let entries = section.and_then(toml::Value::as_table).into_iter().flatten();
    let own = entries.filter(|(_, value)| {
        value.get("version").is_some() || value.get("path").is_some() || value.is_str()
    });
    own.map(|(name, _)| {
        Finding::new(member.manifest(), format!("`{name}` does not use the workspace version"))
    })
    .collect()
}

#[test]
fn only_paths_and_imports_count_as_uses_of_a_crate() {
    assert!(
        mentions_crate("use rand::Rng;", "rand")
            && mentions_crate("use mesh;", "mesh")
            && mentions_crate("x(serde_json::json!(1))", "serde_json")
    );
    assert!(
        !mentions_crate("let brand::x = 1; // rand", "rand")
            && !mentions_crate("use mesh_of::x;", "mesh")
    );
}
