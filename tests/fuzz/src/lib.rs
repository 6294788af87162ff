//! Fuzz targets for the parsers of untrusted input.
//!
//! Each [`Target`] has seed inputs and a check of properties beyond "no panic": values survive a
//! round trip, accepted values respect the limits, and errors are short and have a stable code.
//! `tests/fuzz/run` runs the targets under libFuzzer; `tests/harness.rs` replays their corpus.
//!
//! For every parser it holds that its memory is bounded by the length of what it reads
//! ([`within_bounds`]).

#![allow(clippy::missing_panics_doc, reason = "a panic is what a fuzzer is for")]

mod targets;

use std::path::Path;

use data_encoding::HEXLOWER;
use peak_alloc::PeakAlloc;

pub use targets::TARGETS;
// The simulator's source files, which that target includes, import this from the crate root.
use targets::scenarios::fault;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// A parser may take so much memory for each byte that it reads: a short JSON text becomes a string
/// of 24 bytes in a list that doubles when it is full.
const MEMORY_PER_BYTE: usize = 256;
/// And so much whatever it reads: serde makes room for a list of announced length up to 1 MiB, and
/// lists may stand in lists.
const MEMORY_FREE: usize = 4 * 1024 * 1024;

/// What a refusal may say, bytes: it goes back to whoever sent the bytes, and into logs.
pub const REFUSAL_BYTES: usize = 1_024;

/// A parser under test.
#[derive(Debug)]
pub struct Target {
    path: &'static str,
    seeds: fn() -> Vec<Vec<u8>>,
    check: fn(&[u8]),
}

impl Target {
    /// The name of the target's module.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.path.rsplit("::").next().unwrap_or_default()
    }

    /// The seed inputs, followed by those committed in `corpus/NAME.hex`.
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

/// Runs a parser, and panics if it takes too much memory.
pub fn within_bounds(input: &[u8], parse: impl FnOnce(&[u8])) {
    MEMORY.reset_peak_usage();
    let before = MEMORY.current_usage();
    parse(input);
    let taken = MEMORY.peak_usage().saturating_sub(before);
    let most = MEMORY_FREE + MEMORY_PER_BYTE * input.len();
    assert!(taken <= most, "{taken} bytes of memory for {} bytes of input", input.len());
}

/// The bytes of the samples in a file of `tests/golden`: the last word of each line.
#[must_use]
pub fn golden(file: &str) -> Vec<Vec<u8>> {
    let words = file.lines().filter_map(|line| line.split_whitespace().last());
    words
        .map(|hex| HEXLOWER.decode(hex.as_bytes()).expect("golden bytes are hexadecimal"))
        .collect()
}

/// The JSON objects that `docs/protocol.md` shows, each in a line.
pub fn documented() -> impl Iterator<Item = &'static str> {
    include_str!("../../../docs/reference/protocol.md").lines().filter(|line| line.starts_with('{'))
}

/// An input that stands for several: before each of them its length, in two bytes.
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
pub fn joined<P: AsRef<[u8]>>(parts: impl IntoIterator<Item = P>) -> Vec<u8> {
    let mut whole = Vec::new();
    for part in parts {
        let part = part.as_ref();
        let length = u16::try_from(part.len()).expect("a part is short");
        whole.extend_from_slice(&length.to_be_bytes());
        whole.extend_from_slice(part);
    }
    whole
}
