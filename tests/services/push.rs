//! Stories of push. A check for silence follows a push to a witness, who got the same message.

#[path = "push/crashes.rs"]
mod crashes;
#[path = "push/providers.rs"]
mod providers;
#[path = "push/rules.rs"]
mod rules;
#[path = "push/user.rs"]
mod user;
