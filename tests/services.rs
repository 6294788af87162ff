//! End-to-end tests of the services, which run the real program against real external servers.

#![allow(clippy::unwrap_used)]

// One test runs the SDK's example, which imports the crate under this name.
extern crate client as hearth_client;

#[path = "services/backup.rs"]
mod backup;
#[path = "services/clients.rs"]
mod clients;
#[path = "services/compliance.rs"]
mod compliance;
#[path = "services/e2ee.rs"]
mod e2ee;
#[path = "services/export.rs"]
mod export;
#[path = "services/history_visibility.rs"]
mod history_visibility;
#[path = "services/hooks.rs"]
mod hooks;
#[path = "services/isolation.rs"]
mod isolation;
#[path = "services/media.rs"]
mod media;
#[path = "services/moderation.rs"]
mod moderation;
#[path = "services/push.rs"]
mod push;
#[path = "services/search.rs"]
mod search;
