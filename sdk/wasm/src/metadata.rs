//! The root of a second module, which is loaded only when a file is attached.

mod transfer;

/// Outputs the input file without its metadata, or nothing if a location cannot be removed.
#[unsafe(no_mangle)]
pub extern "C" fn strip() {
    if let Ok(file) = media_metadata::strip(transfer::input()) {
        transfer::output("file", &file);
    }
}
