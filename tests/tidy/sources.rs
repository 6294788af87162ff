use proc_macro2::{TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use super::finding::{Finding, assert_no_findings};
use super::tree::{Member, files, members, read};

/// Maximum length of a file in lines, excluding unit tests. Most files have 100 to 350 lines.
const FILE_LINES_MAX: usize = 800;
/// Maximum length of a function in lines. Most functions have 5 to 40 lines.
const FUNCTION_LINES_MAX: usize = 120;

/// A banned pair of adjacent path segments, with its exceptions and a hint on what to use instead.
struct Ban {
    path: (&'static str, &'static str),
    /// Crates or files that are exempt, each with the reason.
    allowed: &'static [(&'static str, &'static str)],
    /// The crates to which the ban applies. Empty means all crates.
    only_in: &'static [&'static str],
    hint: &'static str,
}

const SOCKETS: (&str, &str) = ("crates/runtime/net/", "the only place that opens sockets");
const COMMITTER: (&str, &str) = (
    "crates/storage/store/src/embedded/committer.rs",
    "a thread that runs for the lifetime of its replica and blocks in fdatasync",
);
const SIMULATED: (&str, &str) = (
    "topology/sim/src/net.rs",
    "the simulator's socket types, which have the same names as tokio's",
);
const SIMULATOR: (&str, &str) = (
    "topology/sim/src/",
    "not node code: each run has its own thread, which makes it deterministic",
);
const BARE_SERVER: (&str, &str) = (
    "crates/clients/bench/src/control/server.rs",
    "the control of the benchmarks, which must not use any Hearth code",
);
const BARE_REPLICAS: (&str, &str) = ("crates/clients/bench/src/control/replicas.rs", BARE_SERVER.1);
const STDIN: (&str, &str) = (
    "crates/clients/control-api/src/interrupt.rs",
    "runtime shutdown would wait forever for this blocking read",
);
const REPAIR: (&str, &str) =
    ("crates/storage/store/src/embedded.rs", "reads whole replicas, which blocks for seconds");
const PURGE: (&str, &str) = (
    "crates/storage/store/src/embedded/region_replica/transport.rs",
    "copies the replicas of all regions, which must not delay the shutdown of one region's runtime",
);
const HASHER: (&str, &str) = (
    "crates/services/accounts/src/hashing.rs",
    "lowers the priority of its thread, which cannot be raised again for other work",
);

const PURE_CRATES: &[&str] = &["wire", "conversation", "topology", "limits"];

const BANS: &[Ban] = &[
    ban(
        ("tokio", "net"),
        &[SOCKETS, SIMULATED],
        &[],
        "take a `net::Net`, so that the simulator can replace it",
    ),
    ban(
        ("net", "TcpStream"),
        &[SOCKETS, SIMULATED],
        &[],
        "take a `net::Net`, so that the simulator can replace it",
    ),
    ban(
        ("net", "TcpListener"),
        &[SOCKETS, SIMULATED, BARE_SERVER],
        &[],
        "take a `net::Listener`, so that the simulator can replace it",
    ),
    ban(
        ("net", "UdpSocket"),
        &[SOCKETS, SIMULATED],
        &[],
        "take a `net::Udp`, so that the simulator can replace it",
    ),
    ban(("futures", "select"), &[], &[], "`tokio::select!`, whose order can be seeded"),
    ban(("futures_util", "select"), &[], &[], "`tokio::select!`, whose order can be seeded"),
    ban(("futures_util", "select_biased"), &[], &[], "`tokio::select!` with `biased;`"),
    ban(("thread", "spawn"), &[], &[], "a supervised task, or `spawn_blocking` for blocking work"),
    ban(
        ("thread", "Builder"),
        &[BARE_REPLICAS, COMMITTER, HASHER, REPAIR, PURGE, SIMULATOR, STDIN],
        &[],
        "a supervised task, or `spawn_blocking` for blocking work",
    ),
    ban(("SystemTime", "now"), &[], PURE_CRATES, "let the caller pass in `now`"),
    ban(("Instant", "now"), &[], PURE_CRATES, "let the caller pass in `now`"),
];

const fn ban(
    path: (&'static str, &'static str),
    allowed: &'static [(&'static str, &'static str)],
    only_in: &'static [&'static str],
    hint: &'static str,
) -> Ban {
    Ban { path, allowed, only_in, hint }
}

impl Ban {
    fn applies_to(&self, member: &Member, file: &str) -> bool {
        let in_scope = self.only_in.is_empty() || self.only_in.contains(&member.name.as_str());
        in_scope && !self.allowed.iter().any(|(prefix, _)| file.starts_with(prefix))
    }
}

/// A parsed source file of the product.
pub(super) struct Source {
    pub(super) file: String,
    text: String,
    pub(super) syntax: syn::File,
}

/// Returns the parsed source files of a crate, excluding files that contain only unit tests.
pub(super) fn product_sources(member: &Member, files: &[String]) -> Vec<Source> {
    let dir = format!("{}/src/", member.dir);
    let sources = member.sources(files).into_iter().filter(|file| file.starts_with(&dir));
    let parsed = sources.filter_map(|file| {
        let text = read(file)?;
        Some(Source { file: file.to_owned(), syntax: syn::parse_file(&text).ok()?, text })
    });
    let parsed: Vec<Source> = parsed.collect();
    let tests: Vec<String> = parsed.iter().flat_map(test_files).collect();
    let is_test = |file: &str| {
        tests
            .iter()
            .any(|test| file == format!("{test}.rs") || file.starts_with(&format!("{test}/")))
    };
    parsed.into_iter().filter(|source| !is_test(&source.file)).collect()
}

/// Returns the paths, without `.rs`, of the modules that a file declares as
/// `#[cfg(test)] mod name;`.
fn test_files(source: &Source) -> Vec<String> {
    let dir = match source.file.strip_suffix(".rs").and_then(|path| path.rsplit_once('/')) {
        Some((dir, "lib" | "main" | "mod")) => dir.to_owned(),
        _ => source.file.trim_end_matches(".rs").to_owned(),
    };
    let tests = source.syntax.items.iter().filter_map(|item| match item {
        syn::Item::Mod(module) if module.content.is_none() && is_test(&module.attrs) => {
            Some(module.ident.to_string())
        }
        _ => None,
    });
    tests.map(|name| format!("{dir}/{name}")).collect()
}

/// Returns whether an item is compiled only for tests.
fn is_test(attrs: &[syn::Attribute]) -> bool {
    attrs.iter().any(|attr| {
        let syn::Meta::List(list) = &attr.meta else { return attr.path().is_ident("test") };
        let words: Vec<String> =
            list.tokens.to_string().split(|c: char| !c.is_alphanumeric()).map(Into::into).collect();
        let has = |word: &str| words.iter().any(|found| found == word);
        list.path.is_ident("cfg") && has("test") && !has("not")
    })
}

fn lines_of(spanned: &impl Spanned) -> usize {
    let span = spanned.span();
    span.end().line + 1 - span.start().line
}

#[test]
fn every_crate_starts_with_a_doc_comment() {
    let mut findings = Vec::new();
    for member in members() {
        let roots = ["src/lib.rs", "src/main.rs"].map(|file| format!("{}/{file}", member.dir));
        for (file, text) in roots.iter().filter_map(|file| Some((file, read(file)?))) {
            if !text.starts_with("//!") {
                findings.push(Finding::new(file, "has no header"));
            }
        }
    }
    assert_no_findings(
        "a crate starts with a `//!` header",
        "describe what the crate does, where its input comes from and its output goes, and \
         what it must never do",
        findings,
    );
}

#[test]
fn files_and_functions_stay_within_the_length_limits() {
    let files = files();
    let mut findings = Vec::new();
    for source in members().iter().flat_map(|member| product_sources(member, &files)) {
        let tests: usize =
            source.syntax.items.iter().filter(|item| is_test(attrs(item))).map(lines_of).sum();
        let lines = source.text.lines().count() - tests;
        let max = FILE_LINES_MAX;
        if lines > max {
            findings
                .push(Finding::new(&source.file, format!("{lines} lines, but the limit is {max}")));
        }
        let mut functions = Functions { file: &source.file, findings: Vec::new() };
        functions.visit_file(&source.syntax);
        findings.append(&mut functions.findings);
    }
    assert_no_findings(
        "files and functions stay within the length limits",
        "extract one of its responsibilities into a separate function or module",
        findings,
    );
}

fn attrs(item: &syn::Item) -> &[syn::Attribute] {
    match item {
        syn::Item::Mod(item) => &item.attrs,
        syn::Item::Fn(item) => &item.attrs,
        syn::Item::Impl(item) => &item.attrs,
        _ => &[],
    }
}

/// A visitor that finds functions that are too long.
struct Functions<'a> {
    file: &'a str,
    findings: Vec<Finding>,
}

impl Functions<'_> {
    fn measure(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let lines = lines_of(body);
        let max = FUNCTION_LINES_MAX;
        if lines > max {
            let message = format!("fn {}: {lines} lines, but the limit is {max}", signature.ident);
            self.findings.push(Finding::on_line(self.file, signature.span().start().line, message));
        }
    }
}

impl<'ast> Visit<'ast> for Functions<'_> {
    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        if !is_test(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_impl_item_fn(self, function);
    }

    fn visit_trait_item_fn(&mut self, function: &'ast syn::TraitItemFn) {
        if let Some(body) = &function.default {
            self.measure(&function.sig, body);
        }
        visit::visit_trait_item_fn(self, function);
    }
}

#[test]
fn node_code_uses_no_raw_sockets_or_threads_and_pure_crates_read_no_clock() {
    let files = files();
    let mut findings = Vec::new();
    for member in members()
        .iter()
        .filter(|member| !["stories", "test-cluster"].contains(&member.name.as_str()))
    {
        for source in product_sources(member, &files) {
            let mut paths = Paths::default();
            paths.visit_file(&source.syntax);
            for (line, path) in paths.found {
                let is_used = |ban: &&Ban| {
                    path.windows(2).any(|pair| pair[0] == ban.path.0 && pair[1] == ban.path.1)
                };
                for ban in
                    BANS.iter().filter(is_used).filter(|ban| ban.applies_to(member, &source.file))
                {
                    let message = format!("uses {}; instead: {}", path.join("::"), ban.hint);
                    findings.push(Finding::on_line(&source.file, line, message));
                }
            }
        }
    }
    assert_no_findings(
        "the product runs unchanged on virtual time",
        "follow the suggestion in the finding, or add an exception with a reason to BANS in \
         tests/tidy/sources.rs",
        findings,
    );
}

/// A visitor that collects every path outside tests: in imports, in code and in macro arguments.
#[derive(Default)]
pub(super) struct Paths {
    /// The line number and segments of each path.
    pub(super) found: Vec<(usize, Vec<String>)>,
}

impl Paths {
    fn flatten(&mut self, tree: &syn::UseTree, prefix: &[String]) {
        let with = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            syn::UseTree::Path(path) => self.flatten(&path.tree, &with(&path.ident)),
            syn::UseTree::Name(name) => {
                self.found.push((name.span().start().line, with(&name.ident)))
            }
            syn::UseTree::Rename(name) => {
                self.found.push((name.span().start().line, with(&name.ident)))
            }
            syn::UseTree::Glob(star) => {
                self.found.push((star.span().start().line, prefix.to_vec()))
            }
            syn::UseTree::Group(group) => {
                group.items.iter().for_each(|tree| self.flatten(tree, prefix))
            }
        }
    }

    /// Finds paths such as `a::b::c` in the tokens of a macro, which syn does not parse.
    fn scan(&mut self, tokens: TokenStream) {
        let (mut path, mut line, mut colons): (Vec<String>, usize, usize) = (Vec::new(), 0, 0);
        for token in tokens {
            match token {
                TokenTree::Ident(word) => {
                    if colons != 2 {
                        self.found.push((line, std::mem::take(&mut path)));
                    }
                    path.push(word.to_string());
                    (line, colons) = (word.span().start().line, 0);
                }
                TokenTree::Punct(punct) if punct.as_char() == ':' => colons += 1,
                TokenTree::Group(group) => self.scan(group.stream()),
                _ => colons = 0,
            }
        }
        self.found.push((line, path));
    }
}

impl<'ast> Visit<'ast> for Paths {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        if !is_test(attrs(item)) {
            visit::visit_item(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        self.flatten(&item.tree, &[]);
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.found.push((path.span().start().line, segments));
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        self.scan(call.tokens.clone());
        visit::visit_macro(self, call);
    }
}

#[test]
fn every_exception_to_a_ban_is_still_needed() {
    let files = files();
    let sources: Vec<Source> =
        members().iter().flat_map(|member| product_sources(member, &files)).collect();
    let mut findings = Vec::new();
    for ban in BANS {
        for (prefix, reason) in ban.allowed {
            let needed =
                sources.iter().filter(|source| source.file.starts_with(prefix)).any(|source| {
                    let mut paths = Paths::default();
                    paths.visit_file(&source.syntax);
                    paths.found.iter().any(|(_, path)| {
                        path.windows(2).any(|pair| pair == [ban.path.0, ban.path.1])
                    })
                });
            if !needed && *prefix != SOCKETS.0 {
                let message =
                    format!("{}::{} is not used there ({reason})", ban.path.0, ban.path.1);
                findings.push(Finding::new(*prefix, message));
            }
        }
    }
    assert_no_findings(
        "exceptions are removed when they are no longer needed",
        "remove the exception from BANS in tests/tidy/sources.rs",
        findings,
    );
}

#[test]
fn tests_are_named_as_sentences() {
    let mut findings = Vec::new();
    for file in files().into_iter().filter(|file| file.ends_with(".rs")) {
        let Some(syntax) = read(&file).and_then(|text| syn::parse_file(&text).ok()) else {
            continue;
        };
        let mut tests = Tests { names: Vec::new() };
        tests.visit_file(&syntax);
        for (line, name) in tests.names {
            if name.starts_with("test_") || name.split('_').count() < 3 {
                findings.push(Finding::on_line(&file, line, format!("fn {name}")));
            }
        }
    }
    assert_no_findings(
        "tests are named as sentences",
        "state the behavior that the test checks, as in `a_retry_across_takeover_keeps_its_seq`",
        findings,
    );
}

/// Collects the names of test functions.
struct Tests {
    names: Vec<(usize, String)>,
}

impl<'ast> Visit<'ast> for Tests {
    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        let is_test = |attr: &syn::Attribute| {
            attr.path().segments.last().is_some_and(|last| last.ident == "test")
        };
        if function.attrs.iter().any(is_test) {
            self.names
                .push((function.sig.ident.span().start().line, function.sig.ident.to_string()));
        }
    }
}

#[test]
fn the_path_visitor_covers_imports_code_and_macros_but_skips_tests() {
    let source = "
        use std::{net::{SocketAddr, TcpStream as Wire}, time};
        fn now() -> u64 { futures_util::select! { _ = time::Instant::now() => 1, _ = f(&[thread::spawn(g)]) => 2 } }
        #[cfg(test)]
        mod tests { use tokio::net::TcpListener; }
    ";
    let mut paths = Paths::default();
    paths.visit_file(&syn::parse_file(source).expect("the source is valid Rust"));
    let banned = |ban: &&Ban| {
        paths
            .found
            .iter()
            .any(|(_, path)| path.windows(2).any(|pair| pair == [ban.path.0, ban.path.1]))
    };
    let found: Vec<_> = BANS.iter().filter(banned).map(|ban| ban.path).collect();
    assert_eq!(
        found,
        [("net", "TcpStream"), ("futures_util", "select"), ("thread", "spawn"), ("Instant", "now")],
        "paths found: {:?}",
        paths.found
    );
}
