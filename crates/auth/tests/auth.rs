//! Tests of token verification with valid and forged tokens.

#![allow(clippy::unwrap_used)]

#[path = "auth/bots.rs"]
mod bots;
#[path = "auth/common.rs"]
mod common;
#[path = "auth/identity.rs"]
mod identity;
#[path = "auth/providers.rs"]
mod providers;
#[path = "auth/stream.rs"]
mod stream;
