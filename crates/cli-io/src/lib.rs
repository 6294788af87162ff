//! Input, output and signal handling for command-line programs.
//!
//! | module | purpose |
//! |---|---|
//! | [`out`] | writes text and JSON lines to stdout, and errors to stderr |
//! | [`text`] | reads UTF-8 files and sanitises untrusted text for terminals |
//! | [`interrupt`] | handles the signals that end a command early |
//! | [`runtime`] | runs an asynchronous command to completion |

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod interrupt;
pub mod out;
pub mod runtime;
pub mod text;
