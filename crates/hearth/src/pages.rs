//! The web pages that the program carries. `build.rs` lists their files.

use assets::Bundle;

/// `edge/web`, served by every edge.
pub(crate) fn chat() -> Bundle {
    Bundle::new(include!(concat!(env!("OUT_DIR"), "/chat.rs")))
}

/// `crates/node/console`, served by every admin listener.
pub(crate) fn console() -> Bundle {
    Bundle::new(include!(concat!(env!("OUT_DIR"), "/console.rs")))
}
