//! End-to-end tests of push notifications. Before asserting that a user was not notified, a test
//! waits for the push to another recipient of the same message.

#[path = "push/crashes.rs"]
mod crashes;
#[path = "push/daily_use.rs"]
mod daily_use;
#[path = "push/digests.rs"]
mod digests;
#[path = "push/providers.rs"]
mod providers;
#[path = "push/rules.rs"]
mod rules;
#[path = "push/user.rs"]
mod user;
