//! The moderation service.
