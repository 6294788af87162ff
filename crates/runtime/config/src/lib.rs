//! The reader for all of Hearth's TOML files: nodes, worlds, services and simulator scenarios.
//!
//! Each section is declared once with [`section!`], next to the code that uses it. Parsing,
//! defaults, range checks, the [`example`] files and the [`reference()`] pages all derive from that
//! declaration.
//!
//! Reading does not stop at the first error. Every error in a file is reported together, each with
//! its line number and a hint.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod errors;
mod field;
mod render;
mod section;
mod table;
pub mod text;

use std::path::{Path, PathBuf};

pub use errors::{ConfigError, ConfigErrors, Diagnostics, LoadError, suggest};
pub use field::{Field, Kind, Layout, leaves};
pub use render::{example, reference};
pub use section::{Nested, Section};
pub use table::{Located, Table};

/// Reads a file and passes its root table to `read`. See [`parse`].
///
/// # Errors
/// Fails if the file cannot be read or is invalid.
pub fn load<T>(path: &Path, read: impl FnOnce(&Table<'_>) -> Option<T>) -> Result<T, LoadError> {
    let text = text::read(path).map_err(|error| LoadError::Io { path: path.to_owned(), error })?;
    parse(&text, read).map_err(|errors| LoadError::Invalid { path: path.to_owned(), errors })
}

/// Parses TOML and passes its root table to `read`, which may return `None` only after reporting an
/// error.
///
/// # Errors
/// Returns every reported error. After a syntax error, `read` is not called.
pub fn parse<T>(text: &str, read: impl FnOnce(&Table<'_>) -> Option<T>) -> Result<T, ConfigErrors> {
    let errors = Diagnostics::default();
    let value = table::parse(text, &errors).and_then(|root| read(&Table::root(&root, &errors)));
    errors.finish(value)
}

/// Resolves `path` relative to the directory of the configuration file that contains it.
#[must_use]
pub fn resolve_path(config_file: &Path, path: &Path) -> PathBuf {
    config_file.parent().map_or_else(|| path.to_owned(), |dir| dir.join(path))
}

#[cfg(test)]
mod tests;
