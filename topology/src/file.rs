//! World files. `sections` declares the keys; `check` validates the references between sections
//! and builds the [`World`].

mod check;
mod sections;

use config::{ConfigErrors, Field, Section as _};

use crate::world::World;

/// The keys of a world file.
pub const FIELDS: &[Field] = sections::WorldFile::FIELDS;

pub(crate) fn parse(text: &str) -> Result<World, ConfigErrors> {
    config::parse(text, |root| {
        Some(check::world(root.accept_single_tables().read()?, root.errors()))
    })
}

#[cfg(test)]
mod tests;
