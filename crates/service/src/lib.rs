//! The service service.
