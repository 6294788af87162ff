use std::path::Path;

use cargo_metadata::DependencyKind::Normal;

use super::finding::{Finding, assert_no_findings};
use super::tree::members;

/// The folders of the workspace, from the lowest layer to the highest.
const LAYERS: &[&str] = &[
    "crates/protocol",
    "crates/runtime",
    "topology",
    "crates/cluster",
    "crates/storage",
    "edge",
    "core-region",
    "crates/services",
    "crates/clients",
    "crates/app",
    "topology/sim",
    "tests",
];

/// The workspace crates that each crate may depend on, from the lowest layer to the highest.
const ALLOWED_DEPS: &[(&str, &[&str])] = &[
    ("wire", &[]),
    ("conversation", &["wire"]),
    ("checker", &["wire"]),
    ("media-metadata", &[]),
    ("config", &[]),
    ("topology", &["config", "wire"]),
    ("boxed-async", &[]),
    ("tasks", &[]),
    ("limits", &[]),
    ("telemetry", &["limits", "tasks", "wire"]),
    ("net", &["wire"]),
    ("mesh", &["telemetry", "net", "tasks", "wire"]),
    ("shard-client", &["telemetry", "mesh", "tasks", "topology", "wire"]),
    ("encryption", &["wire"]),
    ("store", &["telemetry", "conversation", "encryption", "wire"]),
    ("store-cql", &["conversation", "encryption", "store", "tasks", "telemetry", "wire"]),
    ("cold-history", &["conversation", "limits", "store", "tasks", "wire"]),
    ("consumer", &["telemetry", "conversation", "shard-client", "store", "tasks", "wire"]),
    ("region-cache", &["limits", "tasks", "wire"]),
    ("auth", &["config", "wire"]),
    ("static-files", &[]),
    ("admin", &["telemetry", "static-files", "net", "tasks", "topology", "wire"]),
    (
        "edge",
        &[
            "telemetry",
            "static-files",
            "auth",
            "config",
            "conversation",
            "limits",
            "mesh",
            "mls-member",
            "net",
            "region-cache",
            "tasks",
            "shard-client",
            "topology",
            "wire",
        ],
    ),
    (
        "core-region",
        &[
            "cold-history",
            "telemetry",
            "consumer",
            "auth",
            "config",
            "conversation",
            "limits",
            "mesh",
            "net",
            "shard-client",
            "store",
            "tasks",
            "topology",
            "wire",
        ],
    ),
    (
        "service",
        &[
            "telemetry",
            "config",
            "conversation",
            "limits",
            "consumer",
            "mesh",
            "net",
            "tasks",
            "shard-client",
            "store",
            "topology",
            "wire",
        ],
    ),
    ("objects", &["config", "encryption", "service", "tasks", "topology", "wire"]),
    ("push", SERVICE_DEPS),
    ("search", SERVICE_DEPS),
    ("media", SERVICE_DEPS),
    ("hooks", SERVICE_DEPS),
    ("accounts", SERVICE_DEPS),
    ("moderation", SERVICE_DEPS),
    ("export", SERVICE_DEPS),
    // `export` is not a running service. It defines the record format that takeouts use.
    (
        "compliance",
        &[
            "cold-history",
            "config",
            "conversation",
            "export",
            "objects",
            "service",
            "store",
            "tasks",
            "topology",
            "wire",
        ],
    ),
    (
        "kms",
        &[
            "auth",
            "config",
            "conversation",
            "encryption",
            "objects",
            "service",
            "store",
            "topology",
            "wire",
        ],
    ),
    (
        "backup",
        &[
            "cold-history",
            "compliance",
            "conversation",
            "encryption",
            "kms",
            "media",
            "objects",
            "service",
            "store",
            "tasks",
            "topology",
            "wire",
        ],
    ),
    ("mls-member", &[]),
    ("e2ee", &["mls-member"]),
    ("client", &["conversation", "e2ee", "media-metadata", "net", "wire"]),
    ("control-api", &["auth", "client", "config", "net", "tasks", "topology", "wire"]),
    ("server", ALL_CRATES),
    ("tui", &["client", "control-api", "wire"]),
    ("workload", &["checker", "client", "wire"]),
    (
        "bench",
        &[
            "admin",
            "auth",
            "checker",
            "client",
            "control-api",
            "mesh",
            "net",
            "store",
            "tasks",
            "topology",
            "wire",
            "workload",
        ],
    ),
    ("test-cluster", &[]),
    ("tidy", &[]),
    ("api-reference", &["compliance", "hooks", "moderation", "search", "wire"]),
    ("fuzz", ALL_CRATES),
    ("hearth", ALL_CRATES),
    ("sim", ALL_CRATES),
    ("stories", ALL_CRATES),
];

/// The allowed dependencies of a service. Services must not depend on each other.
const SERVICE_DEPS: &[&str] = &[
    "auth",
    "config",
    "conversation",
    "limits",
    "media-metadata",
    "net",
    "objects",
    "tasks",
    "service",
    "store",
    "topology",
    "wire",
];

/// The allowed dependencies of the binary and the end-to-end tests, which combine all crates.
const ALL_CRATES: &[&str] = &[
    "accounts",
    "checker",
    "cold-history",
    "consumer",
    "static-files",
    "admin",
    "auth",
    "backup",
    "bench",
    "client",
    "config",
    "control-api",
    "conversation",
    "core-region",
    "edge",
    "export",
    "hearth",
    "hooks",
    "telemetry",
    "kms",
    "limits",
    "media",
    "mesh",
    "mls-member",
    "moderation",
    "compliance",
    "net",
    "objects",
    "push",
    "region-cache",
    "search",
    "server",
    "service",
    "store",
    "store-cql",
    "tasks",
    "test-cluster",
    "topology",
    "tui",
    "wire",
    "workload",
];

/// Dependencies that are forbidden even as dev-dependencies, because they would pull in code that
/// the crate must never use.
const FORBIDDEN_DEPS: &[(&str, &str)] =
    &[("edge", "store"), ("edge", "core-region"), ("core-region", "edge")];

/// The crates that may use each external library directly. Other crates go through these owners.
const OWNERS: &[(&str, &[&str])] = &[
    ("quinn", &["mesh"]),
    ("quinn-proto", &["mesh"]),
    ("foca", &["mesh"]),
    ("fjall", &["store"]),
    ("lsm-tree", &["store"]),
    ("scylla", &["store-cql"]),
    ("redis", &["region-cache"]),
    ("tantivy", &["search"]),
    ("object_store", &["backup", "kms", "media", "objects"]),
    ("cryptoki", &["kms"]),
    ("rskafka", &["export"]),
    ("async-nats", &["export"]),
    ("hashring", &["topology"]),
    ("jsonwebtoken", &["auth"]),
    // `admin` serves the admin endpoint of every process. `server` serves the loopback port through
    // which the CLI controls a local mesh.
    ("axum", &["edge", "admin", "server"]),
    // The two ends of the WebSocket, plus a simulated client and a load generator that share no
    // code with either.
    ("tokio-tungstenite", &["edge", "client", "sim", "bench", "server"]),
    ("turmoil-net", &["sim"]),
    // Only for the traits of the SDK and of other libraries. `boxed-async` compiles faster.
    ("async-trait", &["client", "control-api", "net", "objects", "sim", "store-cql"]),
];

/// Dependencies that would bring a clock, sockets, tasks or randomness into a pure logic crate.
const IMPURE: &[&str] = &[
    "async-trait",
    "boxed-async",
    "futures-util",
    "getrandom",
    "mesh",
    "net",
    "quinn",
    "rand",
    "tasks",
    "tokio",
    "tokio-util",
    "uuid",
];

#[test]
fn no_crate_depends_on_a_folder_of_a_higher_layer() {
    let members = members();
    let layer_of = |name: &str| {
        let member = members.iter().find(|member| member.name == name)?;
        LAYERS.iter().rposition(|folder| Path::new(&member.dir).starts_with(folder))
    };
    let mut findings = Vec::new();
    for member in &members {
        let Some(layer) = layer_of(&member.name) else {
            findings.push(Finding::new(member.manifest(), "is not in the folder of a layer"));
            continue;
        };
        for dep in member.deps.iter().filter(|dep| dep.is_internal && dep.kind == Normal) {
            if layer_of(&dep.name) > Some(layer) {
                findings
                    .push(Finding::new(member.manifest(), format!("depends on `{}`", dep.name)));
            }
        }
    }
    assert_no_findings(
        "the folders show the layers",
        "move the crate to another folder; see LAYERS in tests/tidy/layers.rs",
        findings,
    );
}

#[test]
fn crates_depend_only_on_their_allowed_crates() {
    let mut findings = Vec::new();
    for member in members() {
        let Some((_, allowed)) = ALLOWED_DEPS.iter().find(|(name, _)| *name == member.name) else {
            findings.push(Finding::new(
                member.manifest(),
                format!("`{}` has no entry in ALLOWED_DEPS", member.name),
            ));
            continue;
        };
        for dep in member.deps.iter().filter(|dep| dep.is_internal && dep.kind == Normal) {
            // The macro adds nothing at run time, so every layer may use it.
            if dep.name != "boxed-async" && !allowed.contains(&dep.name.as_str()) {
                findings.push(Finding::new(
                    member.manifest(),
                    format!("`{}` -> `{}`", member.name, dep.name),
                ));
            }
        }
    }
    assert_no_findings(
        "workspace crates depend only on lower layers",
        "move the code to a crate that may depend on both, or pass the value in; add new \
         crates to ALLOWED_DEPS in tests/tidy/layers.rs",
        findings,
    );
}

#[test]
fn the_edge_never_depends_on_the_store_even_in_tests() {
    let mut findings = Vec::new();
    for member in members() {
        for dep in member
            .deps
            .iter()
            .filter(|dep| FORBIDDEN_DEPS.contains(&(member.name.as_str(), dep.name.as_str())))
        {
            findings.push(Finding::new(
                member.manifest(),
                format!("`{}` -> `{}` ({})", member.name, dep.name, dep.kind),
            ));
        }
    }
    assert_no_findings(
        "edges hold no durable state, and communicate with cores only over the mesh",
        "test an edge against mesh frames, and test edges and cores together in tests/",
        findings,
    );
}

#[test]
fn no_other_crate_links_the_simulator() {
    let mut findings = Vec::new();
    for member in members() {
        for dep in
            member.deps.iter().filter(|dep| ["sim", "hearth-sim"].contains(&dep.name.as_str()))
        {
            findings.push(Finding::new(
                member.manifest(),
                format!("`{}` -> `{}` ({})", member.name, dep.name, dep.kind),
            ));
        }
    }
    assert_no_findings(
        "the simulator overrides libc functions, so no other crate may link it, even in tests",
        "run the `hearth-sim` binary instead",
        findings,
    );
}

#[test]
fn each_external_library_is_used_only_by_its_owners() {
    let mut findings = Vec::new();
    for member in members().iter().filter(|member| member.name != "stories") {
        let name = member.name.as_str();
        for dep in &member.deps {
            let Some((_, owners)) = OWNERS.iter().find(|(library, _)| *library == dep.name) else {
                continue;
            };
            if !owners.contains(&name) {
                let message = format!("`{}` may only be used by {}", dep.name, owners.join(", "));
                findings.push(Finding::new(member.manifest(), message));
            }
        }
    }
    assert_no_findings(
        "each external library is used only by the crates that own it",
        "use the owning crate's API, and extend it without exposing the library's types if \
         necessary",
        findings,
    );
}

#[test]
fn pure_crates_do_not_depend_on_clocks_randomness_or_tasks() {
    let mut findings = Vec::new();
    for member in members()
        .iter()
        .filter(|member| ["wire", "conversation", "topology"].contains(&member.name.as_str()))
    {
        for dep in member
            .deps
            .iter()
            .filter(|dep| dep.kind == Normal && IMPURE.contains(&dep.name.as_str()))
        {
            findings.push(Finding::new(member.manifest(), format!("depends on `{}`", dep.name)));
        }
    }
    assert_no_findings(
        "the logic crates are pure",
        "have the caller pass in the current time, random bytes and any data that it has read",
        findings,
    );
}
