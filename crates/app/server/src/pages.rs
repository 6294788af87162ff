//! The web apps embedded in the binary. `build.rs` lists their files.

use std::sync::LazyLock;

use static_files::Bundle;

/// Returns the chat client from `edge/web`, which every edge serves. Edges in one process share its
/// compressed files.
pub(crate) fn chat() -> Bundle {
    static CHAT: LazyLock<Bundle> =
        LazyLock::new(|| Bundle::new(include!(concat!(env!("OUT_DIR"), "/chat.rs"))));
    CHAT.clone()
}

/// Returns the console from `crates/cluster/admin/console`, which every admin listener serves.
pub(crate) fn console() -> Bundle {
    Bundle::new(include!(concat!(env!("OUT_DIR"), "/console.rs")))
}
