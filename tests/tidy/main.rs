//! Repository lints: checks of structure, dependencies and documentation that the compiler does not
//! perform.
//!
//! Each module checks one kind of rule. A failure shows the rule, every violation, and a hint for
//! fixing it.

/// Rule violations and their report.
mod finding;
/// The files and crates of the workspace.
mod tree;

/// `cargo hearth` shares the build of the tests, and the release build is fully optimised.
mod builds;
/// Dependency cycles between the files of a crate.
mod cycles;
/// Every external dependency is used and documented.
mod dependencies;
/// Allowed dependencies between crates, and the owners of each external library.
mod layers;
/// Comments and pages use standard engineering English.
mod prose;
/// Crate headers, size limits, banned imports and test names.
mod sources;
/// Text that no file may contain.
mod text;
/// Every ignored test belongs to a suite of `.ci/run` or `tests/soak`.
mod tiers;

/// The README and the docs refer only to things that exist.
mod docs;
/// The guides stay short, and full of examples.
mod guides;
/// Every metric is documented.
mod metrics;
/// The specifications of the public protocol match the code.
mod protocol;
