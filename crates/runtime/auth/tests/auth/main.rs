//! Tests of token verification with valid and forged tokens.

#![allow(clippy::unwrap_used)]

mod accounts;
mod app;
mod bots;
mod common;
mod identity;
mod providers;
mod stream;
