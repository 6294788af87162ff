//! The web pages that the program carries. `build.rs` lists their files.

use std::sync::LazyLock;

use static_files::Bundle;

/// `edge/web`, served by every edge. Those of one process share its compressed files.
pub(crate) fn chat() -> Bundle {
    static CHAT: LazyLock<Bundle> =
        LazyLock::new(|| Bundle::new(include!(concat!(env!("OUT_DIR"), "/chat.rs"))));
    CHAT.clone()
}

/// `crates/admin/console`, served by every admin listener.
pub(crate) fn console() -> Bundle {
    Bundle::new(include!(concat!(env!("OUT_DIR"), "/console.rs")))
}
