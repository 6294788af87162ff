//! Fuzz targets for the parsers of untrusted input.
//!
//! Each [`Target`] has seed inputs and a check of properties beyond "no panic": values survive a
//! round trip, accepted values respect the limits, and errors are short and have a stable code.
//! `tests/fuzz/run` runs the targets under libFuzzer; `tests/harness.rs` replays their corpus.
//!
//! Every target also checks that the parser's memory use is bounded by the input length
//! ([`within_bounds`]).

#![allow(clippy::missing_panics_doc, reason = "fuzz targets report failures by panicking")]

mod targets;

use std::path::Path;

use data_encoding::HEXLOWER;
use peak_alloc::PeakAlloc;

pub use targets::TARGETS;
// The simulator's source files, which that target includes, import this from the crate root.
use targets::scenarios::fault;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// Bytes of memory that a parser may use per byte of input. A very short JSON value can become a
/// 24-byte string in a vector that doubles its capacity when full.
const MEMORY_PER_BYTE: usize = 256;
/// Bytes of memory that a parser may use regardless of the input length. serde preallocates up to 1
/// MiB for a length-prefixed list, and lists can be nested.
const MEMORY_BASE: usize = 4 * 1024 * 1024;

/// Maximum length of an error message in bytes. Error messages are returned to the sender and
/// written to logs.
pub const ERROR_BYTES_MAX: usize = 1_024;

/// A parser under test.
#[derive(Debug)]
pub struct Target {
    path: &'static str,
    seeds: fn() -> Vec<Vec<u8>>,
    check: fn(&[u8]),
}

impl Target {
    /// Returns the name of the target's module.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.path.rsplit("::").next().unwrap_or_default()
    }

    /// Returns the seed inputs, followed by those committed in `corpus/NAME.hex`.
    #[must_use]
    pub fn corpus(&self) -> Vec<Vec<u8>> {
        let file =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/{}.hex", self.name()));
        [(self.seeds)(), golden(&std::fs::read_to_string(file).unwrap_or_default())].concat()
    }

    /// Panics if the parser violates a property on this input.
    pub fn run(&self, input: &[u8]) {
        within_bounds(input, self.check);
    }
}

fn to_bytes<S: AsRef<[u8]>>(seeds: impl IntoIterator<Item = S>) -> Vec<Vec<u8>> {
    seeds.into_iter().map(|seed| seed.as_ref().to_vec()).collect()
}

/// Runs a parser, and panics if it uses too much memory.
pub fn within_bounds(input: &[u8], parse: impl FnOnce(&[u8])) {
    MEMORY.reset_peak_usage();
    let before = MEMORY.current_usage();
    parse(input);
    let used = MEMORY.peak_usage().saturating_sub(before);
    let max = MEMORY_BASE + MEMORY_PER_BYTE * input.len();
    assert!(used <= max, "{used} bytes of memory for {} bytes of input", input.len());
}

/// Decodes the samples in a `tests/golden` file. The last word of each line is a sample in hex.
#[must_use]
pub fn golden(file: &str) -> Vec<Vec<u8>> {
    let words = file.lines().filter_map(|line| line.split_whitespace().last());
    words
        .map(|hex| HEXLOWER.decode(hex.as_bytes()).expect("golden bytes are hexadecimal"))
        .collect()
}

/// Returns the single-line JSON examples in `docs/reference/protocol.md` and its parts.
pub fn documented_frames() -> impl Iterator<Item = &'static str> {
    const PAGES: &str = concat!(
        include_str!("../../../docs/reference/protocol.md"),
        include_str!("../../../docs/reference/protocol/connecting.md"),
        include_str!("../../../docs/reference/protocol/messages.md"),
        include_str!("../../../docs/reference/protocol/catching-up.md"),
        include_str!("../../../docs/reference/protocol/conversations.md"),
        include_str!("../../../docs/reference/protocol/services.md"),
    );
    PAGES.lines().filter(|line| line.starts_with('{'))
}

/// Splits one input into several parts, each prefixed with a two-byte length.
pub fn parts(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_first_chunk::<2>()?;
        let length = usize::from(u16::from_be_bytes(*length)).min(rest.len());
        let (part, rest) = rest.split_at(length);
        input = rest;
        Some(part)
    })
}

/// The inverse of [`parts`].
#[must_use]
pub fn join_parts<P: AsRef<[u8]>>(parts: impl IntoIterator<Item = P>) -> Vec<u8> {
    let mut whole = Vec::new();
    for part in parts {
        let part = part.as_ref();
        let length = u16::try_from(part.len()).expect("a part is shorter than 64 KiB");
        whole.extend_from_slice(&length.to_be_bytes());
        whole.extend_from_slice(part);
    }
    whole
}
