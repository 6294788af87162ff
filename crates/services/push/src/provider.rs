//! The three providers. Each turns a notification into one request, and the answer into an outcome.

pub(crate) mod apns;
pub(crate) mod client;
mod ece;
pub(crate) mod fcm;
mod jwt;
pub(crate) mod outcome;
pub(crate) mod webpush;
