//! Group commit: batching of decided changes into frames, and the pipeline that appends them to the
//! log.

pub(crate) mod batch;
pub(super) mod committed;
pub(super) mod pipeline;
mod spans;
