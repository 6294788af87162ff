//! Stories of moderation.
