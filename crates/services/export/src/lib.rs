//! The log of a zone as a stream for other programs: `hearth export`.
//!
//! | module | what it does | from -> to |
//! |---|---|---|
//! | [`source`] | follows all shards of the zone, and keeps each conversation in order across a move | the store -> batches |
//! | [`record`] | says what leaves and in which form; pure | a change -> JSON |
//! | [`exporter`] | writes until the sink confirms, and only then moves the cursors | batches -> a sink |
//! | [`sink`] | Kafka, NATS JetStream, or a file | |
//! | [`cursors`] | the file that says where the next run goes on | |
//!
//! Records come at least once. The export only reads the store: no commit waits for it. Nothing of
//! user streams, directories or the tables of services ever leaves.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod cursors;
mod exporter;
mod record;
mod sink;
mod source;

pub use cursors::{CursorError, CursorFile, Cursors};
pub use exporter::run;
pub use record::Record;
pub use sink::{Access, File, Mechanism, Sink, SinkError, kafka, nats};
pub use source::{Batch, Source, SourceError, ZoneLog};
