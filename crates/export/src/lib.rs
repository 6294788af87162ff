//! The export service.
