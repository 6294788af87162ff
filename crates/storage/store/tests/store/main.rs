//! Tests of the stores that need no server: the conformance suite on both, and the faults that each
//! must survive.

#![allow(clippy::unwrap_used)]

mod crash;
mod disk;
mod embedded;
mod encrypted;
mod forgetting;
mod healing;
mod simulated;
mod trims;
mod unread;
