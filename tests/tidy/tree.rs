use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{DependencyKind, MetadataCommand};

/// A crate of this workspace.
pub(super) struct Member {
    /// The package name without the `hearth-` prefix, such as `wire`, `core-region`, `hearth` or
    /// `stories`.
    pub(super) name: String,
    /// The crate's directory, relative to the repository root.
    pub(super) dir: String,
    pub(super) deps: Vec<Dep>,
}

/// A dependency of a crate.
pub(super) struct Dep {
    /// The name under which the dependent crate imports it.
    pub(super) name: String,
    /// Whether the dependency is a workspace crate.
    pub(super) is_internal: bool,
    pub(super) kind: DependencyKind,
}

/// Returns the root directory of the workspace.
pub(super) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this package is in tests/tidy")
}

/// Reads a file of the repository. Returns `None` if it does not exist or is not UTF-8.
pub(super) fn read(path: &str) -> Option<String> {
    fs::read_to_string(root().join(path)).ok()
}

pub(super) fn exists(path: &str) -> bool {
    root().join(path).exists()
}

/// Returns all files that `.gitignore` does not exclude, as sorted `/`-separated paths relative to
/// the repository root.
pub(super) fn files() -> Vec<String> {
    let ignored: Vec<String> =
        read(".gitignore").unwrap_or_default().lines().map(str::to_owned).collect();
    let mut files = Vec::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(dir) = pending.pop() {
        let entries = fs::read_dir(root().join(&dir)).expect("the directory is readable");
        for entry in entries.map(|entry| entry.expect("the directory entry is readable")) {
            let path = dir.join(entry.file_name());
            let text = path.to_str().expect("file names are UTF-8").replace('\\', "/");
            let ignores = |line: &String| match line.strip_prefix('/') {
                Some(from_root) => from_root == text,
                None => path.ends_with(line),
            };
            if text == ".git" || ignored.iter().any(ignores) {
                continue;
            }
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => pending.push(path),
                _ => files.push(text),
            }
        }
    }
    files.sort();
    files
}

/// Returns the crates of the workspace, sorted by name.
pub(super) fn members() -> Vec<Member> {
    let metadata = MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .no_deps()
        .exec()
        .expect("cargo metadata succeeds");
    let mut members: Vec<Member> = metadata.packages.iter().map(member).collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

fn member(package: &cargo_metadata::Package) -> Member {
    let dir = package.manifest_path.parent().expect("a manifest has a parent directory");
    let dir =
        Path::new(dir.as_str()).strip_prefix(root()).expect("a workspace member is under the root");
    let deps = package.dependencies.iter().map(|dep| Dep {
        name: dep.rename.clone().unwrap_or_else(|| dep.name.to_string()),
        is_internal: dep.path.is_some(),
        kind: dep.kind,
    });
    Member {
        name: package.name.trim_start_matches("hearth-").to_owned(),
        dir: dir.to_str().expect("directory names are UTF-8").to_owned(),
        deps: deps.collect(),
    }
}

impl Member {
    /// Returns the path of the crate's manifest, relative to the repository root.
    pub(super) fn manifest(&self) -> String {
        format!("{}/Cargo.toml", self.dir)
    }

    /// Filters `files` down to the crate's Rust sources, including tests and examples.
    pub(super) fn sources<'a>(&self, files: &'a [String]) -> Vec<&'a str> {
        let dir = format!("{}/", self.dir);
        let files = files.iter().map(String::as_str);
        files.filter(|file| file.starts_with(&dir) && file.ends_with(".rs")).collect()
    }
}

/// Returns the name of each entry in `[workspace.dependencies]`, and whether it is a workspace
/// crate.
pub(super) fn workspace_dependencies() -> Vec<(String, bool)> {
    let manifest: toml::Table = read("Cargo.toml")
        .expect("the root has a manifest")
        .parse()
        .expect("the manifest is valid TOML");
    let dependencies = manifest["workspace"]["dependencies"]
        .as_table()
        .expect("the root manifest has [workspace.dependencies]")
        .clone();
    dependencies.into_iter().map(|(name, value)| (name, value.get("path").is_some())).collect()
}
