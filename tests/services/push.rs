//! Stories of push.
