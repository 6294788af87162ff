//! Utilities for running async tasks.
//!
//! | Module | Purpose |
//! |---|---|
//! | [`tasks`] | Named, supervised tasks with panic reporting and an ordered, time-limited shutdown |
//! | [`backoff`] | Growing, jittered delays between attempts |
//! | [`retry`] | Retries an operation with backoff until it succeeds |
//! | [`batching`] | Switches a busy task from single events to periodic batches |
//! | [`coalesce`] | Lets concurrent callers share one run of an operation |
//! | [`thread_pool`] | Runs fallible work on a blocking thread |
//! | [`clock`] | The wall clock |
//! | [`signals`] | Shutdown and reload signals from the operating system |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod backoff;
pub mod batching;
pub mod clock;
pub mod coalesce;
pub mod retry;
pub mod signals;
pub mod tasks;
pub mod thread_pool;

pub use backoff::Backoff;
pub use batching::Batching;
pub use coalesce::Coalescer;
pub use signals::{Signal, Signals};
pub use tasks::{Stopped, Tasks};
pub use thread_pool::blocking;
