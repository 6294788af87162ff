//! Stories of the services: the real program, with real servers at the far end.

#![allow(clippy::unwrap_used)]

// The SDK's example, which a story runs, knows it by this name.
extern crate client as hearth_client;

#[path = "services/clients.rs"]
mod clients;
#[path = "services/export.rs"]
mod export;
#[path = "services/hooks.rs"]
mod hooks;
#[path = "services/media.rs"]
mod media;
#[path = "services/moderation.rs"]
mod moderation;
#[path = "services/push.rs"]
mod push;
#[path = "services/search.rs"]
mod search;
