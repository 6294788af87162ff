//! Generates the API reference in `docs/reference` from the Rust types: the schemas of the OpenAPI,
//! AsyncAPI and export documents, and the table of error codes.
//!
//! The tests fail if a committed file is stale. To rewrite the files, and then the TypeScript
//! types:
//!
//! ```sh
//! HEARTH_BLESS=1 cargo test --workspace --lib api_reference
//! npm run build --workspace sdk/types
//! ```
//!
//! To document a new type, derive `JsonSchema` for it, list it in `types.rs` (or in its service's
//! `add_schemas`), refer to it from a path or message, and add an example to `examples.yaml`.

mod documents;
mod errors;
mod generators;
mod normalize;
mod types;
mod unions;

#[cfg(test)]
mod api_reference;

pub use documents::{Schemas, asyncapi, export_schema, openapi};
pub use errors::error_reference;
pub use generators::for_generators;
pub use types::{round_trip, schemas};
