//! Stories of export.
