//! Inspects uploads. The parts that need no decoder are in `media_metadata`, which the SDKs share.

pub(crate) mod image;
mod memory;

pub(crate) use media_metadata::{HEAD_BYTES, OPAQUE, container, content_type};
