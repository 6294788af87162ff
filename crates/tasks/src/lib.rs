//! What every driver needs around its tasks.
//!
//! | module | what |
//! |---|---|
//! | [`tasks`] | supervised tasks: named, their panics reported, stopped in order and within a bound |
//! | [`backoff`] | jittered pauses that grow between attempts |
//! | [`retry`] | an operation repeated until it succeeds, with a backoff |
//! | [`clock`] | the wall clock |
//! | [`signals`] | shutdown and reload signals from the operating system |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod backoff;
pub mod clock;
pub mod retry;
pub mod signals;
pub mod tasks;

pub use backoff::Backoff;
pub use signals::{Signal, Signals};
pub use tasks::{Stopped, Tasks};
