//! The hooks service.
