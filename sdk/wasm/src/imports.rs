//! Safe wrappers of the functions that JavaScript provides. None of them calls back into the module.

use serde::Serialize;

use crate::transfer::{input, output};

mod raw {
    #[link(wasm_import_module = "hearth")]
    unsafe extern "C" {
        pub(super) safe fn now() -> f64;
        pub(super) fn random(start: *mut u8, length: usize);
        pub(super) fn matches(start: *const u8, length: usize) -> u32;
    }
}

pub(crate) fn now_ms() -> u64 {
    raw::now() as u64
}

pub(crate) fn input_text() -> String {
    String::from_utf8(input()).expect("`TextEncoder` writes UTF-8")
}

pub(crate) fn output_json(kind: &str, value: &impl Serialize) {
    output(kind, to_json(value).as_bytes());
}

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data in memory always serializes")
}

/// Applies the query of the running search. JavaScript already has the Unicode tables for that.
pub(crate) fn matches(text: &str) -> bool {
    // SAFETY: JavaScript copies the range before it returns.
    unsafe { raw::matches(text.as_ptr(), text.len()) != 0 }
}

/// The [custom backend](https://docs.rs/getrandom/0.4/getrandom/#custom-backend) of `getrandom`. If
/// `crypto.getRandomValues` fails, it throws, which ends the instance.
#[unsafe(no_mangle)]
unsafe extern "Rust" fn __getrandom_v03_custom(
    start: *mut u8,
    length: usize,
) -> Result<(), getrandom::Error> {
    // SAFETY: `getrandom` passes a writable range, and JavaScript fills exactly that.
    unsafe { raw::random(start, length) };
    Ok(())
}
