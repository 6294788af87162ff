//! Import cycles inside a crate, between its top-level modules and between its files.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::Visit as _;

use super::finding::{Finding, assert_no_findings};
use super::sources::{Paths, product_sources};
use super::tree::{Member, files, members};

/// The maximum number of files in one cycle, in any crate.
const CYCLE_FILES_MAX: usize = 3;

/// The path of a module: `a::b` is `["a", "b"]`, and the crate root is `[]`.
type Module = Vec<String>;
/// The parsed files of a crate.
type Crate = BTreeMap<Module, syn::File>;
type Graph = BTreeMap<Module, BTreeSet<Module>>;

#[test]
fn top_level_modules_form_no_cycle() {
    let files = files();
    let mut findings = Vec::new();
    for member in members() {
        let graph = top_level_graph(&parse(&member, &files));
        findings.extend(cycles(&graph).iter().map(|cycle| finding(&member, &graph, cycle)));
    }
    assert_no_findings("the top-level modules of a crate form no cycle", HINT, findings);
}

#[test]
fn no_cycle_spans_more_than_three_files() {
    let files = files();
    let mut findings = Vec::new();
    for member in members() {
        let graph = file_graph(&parse(&member, &files));
        let large = cycles(&graph).into_iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX);
        findings.extend(large.map(|cycle| finding(&member, &graph, &cycle)));
    }
    assert_no_findings(
        "no cycle spans more than three files, not counting parent and child",
        HINT,
        findings,
    );
}

const HINT: &str =
    "move the shared type into a lower module, or let the lower module define a trait";

/// Lists the edges within a cycle.
fn finding(member: &Member, graph: &Graph, cycle: &BTreeSet<&Module>) -> Finding {
    let edges = |from: &&Module| {
        let targets = graph[*from].iter().filter(|to| cycle.contains(to));
        let targets: Vec<String> = targets.map(|to| to.join("::")).collect();
        format!("\n      {} -> {}", from.join("::"), targets.join(", "))
    };
    let edges: String = cycle.iter().map(edges).collect();
    Finding::new(format!("{}/src", member.dir), format!("a cycle of {}:{edges}", cycle.len()))
}

/// Parses the product code of a crate, without its additional binaries.
fn parse(member: &Member, files: &[String]) -> Crate {
    let src_dir = format!("{}/src/", member.dir);
    let has_library = files.contains(&format!("{src_dir}lib.rs"));
    let module_of = |file: &str| match file.strip_prefix(&src_dir)?.strip_suffix(".rs")? {
        "main" if has_library => None,
        "lib" | "main" => Some(Vec::new()),
        path if path.starts_with("bin/") => None,
        path => Some(path.split('/').map(str::to_owned).collect()),
    };
    let sources = product_sources(member, files).into_iter();
    sources.filter_map(|source| Some((module_of(&source.file)?, source.syntax))).collect()
}

/// Returns the dependencies between top-level modules, including those through the root's imports.
fn top_level_graph(sources: &Crate) -> Graph {
    let mut imports = BTreeMap::new();
    for item in sources.get(&Vec::new()).into_iter().flat_map(|root| &root.items) {
        if let syn::Item::Use(item) = item {
            collect_imports(&item.tree, None, &mut imports);
        }
    }
    let is_module = |name: &&String| sources.contains_key(&vec![(*name).clone()]);
    let origins = |name: &String| match Some(name).filter(is_module) {
        Some(module) => vec![module.clone()],
        None => imports.get(name).or(imports.get("*")).cloned().unwrap_or_default(),
    };
    let mut graph = Graph::new();
    for (module, syntax) in sources {
        let Some(top) = module.first() else { continue };
        let paths = referenced(module, syntax);
        let targets: Vec<String> =
            paths.iter().filter_map(|path| path.first()).flat_map(origins).collect();
        let targets = targets.iter().filter(is_module).filter(|target| *target != top);
        graph.entry(vec![top.clone()]).or_default().extend(targets.map(|to| vec![to.clone()]));
    }
    graph
}

/// Maps each name that a `use` in the crate root binds to the first segment of its path. Glob
/// imports are stored under `*`.
fn collect_imports(
    tree: &syn::UseTree,
    first: Option<&syn::Ident>,
    imports: &mut BTreeMap<String, Vec<String>>,
) {
    let (name, first) = match tree {
        syn::UseTree::Path(path) => {
            let segment = Some(&path.ident).filter(|it| *it != "crate" && *it != "self");
            return collect_imports(&path.tree, first.or(segment), imports);
        }
        syn::UseTree::Group(group) => {
            return group.items.iter().for_each(|tree| collect_imports(tree, first, imports));
        }
        syn::UseTree::Name(name) => (name.ident.to_string(), first),
        syn::UseTree::Rename(it) => (it.rename.to_string(), first.or(Some(&it.ident))),
        syn::UseTree::Glob(_) => ("*".to_owned(), first),
    };
    imports.entry(name).or_default().extend(first.map(ToString::to_string));
}

/// Returns the dependencies between files, except those between an ancestor and its descendant.
fn file_graph(sources: &Crate) -> Graph {
    let file_of = |path: Module| {
        let mut prefixes = (0..=path.len()).rev().map(|len| &path[..len]);
        prefixes.find(|prefix| sources.contains_key(*prefix)).map(<[_]>::to_vec)
    };
    let edges = |(module, syntax): (&Module, _)| {
        let targets = referenced(module, syntax).into_iter().filter_map(file_of);
        let targets = targets.filter(|to| !to.starts_with(module) && !module.starts_with(to));
        (module.clone(), targets.collect())
    };
    sources.iter().map(edges).collect()
}

/// Returns the crate-internal paths in a file's imports, code and macro calls, relative to the
/// root.
fn referenced(module: &[String], syntax: &syn::File) -> Vec<Module> {
    let mut paths = Paths::default();
    paths.visit_file(syntax);
    paths.found.iter().filter_map(|(_, path)| absolute(module, path)).collect()
}

/// Resolves a path that starts with `crate`, `self` or `super`.
fn absolute(module: &[String], path: &[String]) -> Option<Module> {
    let levels_up = path.iter().take_while(|word| *word == "super").count();
    let (start, rest) = match path.first()?.as_str() {
        "crate" => (&module[..0], &path[1..]),
        "self" => (module, &path[1..]),
        "super" => (&module[..module.len().checked_sub(levels_up)?], &path[levels_up..]),
        _ => return None,
    };
    Some([start, rest].concat())
}

/// Returns the strongly connected components with more than one module.
fn cycles(graph: &Graph) -> BTreeSet<BTreeSet<&Module>> {
    let reached: BTreeMap<&Module, BTreeSet<&Module>> =
        graph.keys().map(|module| (module, reachable(graph, module))).collect();
    let mut cycles = BTreeSet::new();
    for (module, others) in &reached {
        let reaches_back =
            |other: &&&Module| reached.get(**other).is_some_and(|targets| targets.contains(module));
        let cycle: BTreeSet<&Module> = others.iter().filter(reaches_back).copied().collect();
        if cycle.len() > 1 {
            cycles.insert(cycle);
        }
    }
    cycles
}

fn reachable<'a>(graph: &'a Graph, from: &'a Module) -> BTreeSet<&'a Module> {
    let (mut reached, mut pending) = (BTreeSet::new(), vec![from]);
    while let Some(module) = pending.pop() {
        for next in graph.get(module).into_iter().flatten() {
            if reached.insert(next) {
                pending.push(next);
            }
        }
    }
    reached
}

fn split(path: &str) -> Module {
    path.split("::").filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

#[test]
fn a_cycle_is_found_through_imports_code_macros_and_reexports_but_not_through_tests() {
    for (back_edge, expected) in [
        ("", &[][..]),
        ("#[cfg(test)] mod tests { use crate::a::A; }", &[]),
        ("use crate::Config;", &[]),
        ("use crate::b::B;", &[2]),
        ("use crate::a::A;", &[3]),
        ("fn f() { super::super::a::g(); }", &[3]),
        ("fn f() { assert!(crate::a::g()); }", &[3]),
        ("use crate::A;", &[3]),
        ("fn f(_: crate::Alias) {}", &[3]),
    ] {
        let sources = [
            ("", "pub use a::{A, Other as Alias}; pub struct Config;"),
            ("a", "use crate::b::B;"),
            ("b", "use super::c::C;"),
            ("c", ""),
            ("c::inner", back_edge),
        ];
        let parsed = |(module, text)| (split(module), syn::parse_file(text).expect("valid Rust"));
        let graph = top_level_graph(&sources.map(parsed).into());
        let sizes: Vec<usize> = cycles(&graph).iter().map(BTreeSet::len).collect();
        assert_eq!(sizes, expected, "{back_edge}");
    }
}

#[test]
fn paths_are_resolved_relative_to_their_module() {
    let module = split("route::link");
    let from = |path: &str| absolute(&module, &split(path)).map(|path| path.join("::"));
    assert_eq!(from("crate::session::Session").as_deref(), Some("session::Session"));
    assert_eq!(from("super::pending::Pending").as_deref(), Some("route::pending::Pending"));
    assert_eq!(from("super::super::shared").as_deref(), Some("shared"));
    assert_eq!(from("tokio::sync::watch"), None);
}
