//! World files. `sections` declares the keys; `check` validates the references between sections
//! and builds the [`World`].

mod check;
mod sections;

use config::{ConfigErrors, Field, Section as _, Table};

use crate::world::{SHIPPED, World};

/// The keys of a world file.
pub const FIELDS: &[Field] = sections::WorldFile::FIELDS;

impl World {
    /// Parses and validates a world file.
    ///
    /// # Errors
    /// Returns all errors in the file, each with its line and a hint.
    pub fn parse(text: &str) -> Result<Self, ConfigErrors> {
        config::parse(text, |root| {
            Some(check::world(root.accept_single_tables().read()?, root.errors()))
        })
    }

    /// Reads the world from a file that has further keys, which the caller must check.
    #[must_use]
    pub fn read(root: &Table<'_>) -> Option<Self> {
        let file = sections::WorldFile::read(&root.accept_single_tables())?;
        Some(check::world(file, root.errors()))
    }

    /// Returns the three-region world that `hearth up` uses by default.
    #[must_use]
    pub fn default_world() -> Self {
        Self::shipped(SHIPPED[0].0).expect("the first built-in world exists")
    }

    /// Returns the built-in world with this name.
    #[must_use]
    pub fn shipped(name: &str) -> Option<Self> {
        let (_, text) = SHIPPED.iter().find(|(shipped, _)| *shipped == name)?;
        Some(Self::parse(text).expect("the built-in worlds are validated by a test"))
    }
}

#[cfg(test)]
mod tests;
