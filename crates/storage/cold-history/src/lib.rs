//! Cold history: the message rows of old buckets, in immutable objects.
//!
//! The [`Archiver`] moves rows from the store into objects, and a [`layer()`] over the store returns
//! them as if they had not moved. Later edits, deletions and scrubs are ordinary rows, which hide
//! the cold ones. They stay in the store, as do all changes. See decision 0052.
//!
//! | module | contents |
//! |---|---|
//! | [`object`] | the format and the name of an object |
//! | [`catalogue`] | the rows that list the objects, and the zone's revision |
//! | `copies` | access to the copies of an object, which the caller implements |
//! | `cache` | the decoded objects of a node, and the bounds on loading them |
//! | `layer` | merges live and cold rows |
//! | `outline` | reads changes without any object, for owners after a failover |
//! | `archiver` | writes, replaces and repairs objects, and deletes the rows that they contain |

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod archiver;
mod cache;
pub mod catalogue;
mod copies;
mod layer;
pub mod object;
mod outline;

pub use archiver::{ArchiveError, Archiver, Chat};
pub use copies::{Source, Target};
pub use layer::layer;
pub use outline::outline;

#[cfg(test)]
mod tests;
