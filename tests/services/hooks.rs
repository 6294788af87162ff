//! Stories of hooks.
