//! Fuzzers: programs that feed our parsers with bytes which nobody has sent yet.
//!
//! One program in `src/bin` for each parser of bytes from outside. It says what to begin with, and
//! what must hold beside "no panic": what is read and printed again is the same, what is accepted
//! keeps the limits, an error is short and has a stable code. `tests/fuzz/run` builds and runs them.
//!
//! For every parser it holds that its memory is bounded by the length of what it reads
//! ([`within_bounds`]).

#![allow(clippy::missing_panics_doc, reason = "a panic is what a fuzzer is for")]

use std::path::PathBuf;

use data_encoding::HEXLOWER;
use peak_alloc::PeakAlloc;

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

/// Makes the program of a fuzzer: the inputs to begin with, and what to do with each.
#[macro_export]
macro_rules! fuzz {
    ($seeds:expr, |$input:ident| $check:expr) => {
        libfuzzer_sys::fuzz_target!(init: $crate::plant($seeds), |input: &[u8]| {
            $crate::within_bounds(input, |$input: &[u8]| $check)
        });
    };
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

/// Puts inputs into the corpus: the first folder that the command line names.
pub fn plant<S: AsRef<[u8]>>(seeds: impl IntoIterator<Item = S>) {
    let Some(corpus) = std::env::args_os().skip(1).map(PathBuf::from).find(|path| path.is_dir())
    else {
        return;
    };
    for (n, seed) in seeds.into_iter().enumerate() {
        let file = corpus.join(format!("seed-{n}"));
        if !file.exists() {
            std::fs::write(file, seed).expect("the corpus can be written");
        }
    }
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
