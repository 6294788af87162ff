//! Tests of the stores that need no server: the conformance suite on both, and the faults that each
//! must survive.

#![allow(clippy::unwrap_used)]

#[path = "store/crash.rs"]
mod crash;
#[path = "store/disk.rs"]
mod disk;
#[path = "store/embedded.rs"]
mod embedded;
#[path = "store/encrypted.rs"]
mod encrypted;
#[path = "store/healing.rs"]
mod healing;
#[path = "store/simulated.rs"]
mod simulated;
#[path = "store/trims.rs"]
mod trims;
#[path = "store/unread.rs"]
mod unread;
