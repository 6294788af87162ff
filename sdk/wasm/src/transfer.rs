//! Copies bytes from and to JavaScript, for both modules.

mod raw {
    #[link(wasm_import_module = "hearth")]
    unsafe extern "C" {
        pub(super) safe fn input_length() -> usize;
        pub(super) fn input(start: *mut u8, length: usize);
        pub(super) fn output(kind: *const u8, kind_length: usize, start: *const u8, length: usize);
    }
}

/// Returns the argument of the exported function that is running.
pub(crate) fn input() -> Vec<u8> {
    let mut bytes = vec![0; raw::input_length()];
    // SAFETY: JavaScript writes only to this range.
    unsafe { raw::input(bytes.as_mut_ptr(), bytes.len()) };
    bytes
}

pub(crate) fn output(kind: &str, data: &[u8]) {
    // SAFETY: JavaScript copies both ranges before it returns.
    unsafe { raw::output(kind.as_ptr(), kind.len(), data.as_ptr(), data.len()) }
}
