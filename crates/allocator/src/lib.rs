//! Installs mimalloc as the global allocator, because glibc's arenas repeatedly grow and shrink
//! under a node's load. A program opts in with `use allocator as _;`.
//!
//! The allocation entry points are compiled in the crate that declares the allocator. Declaring it
//! here keeps them optimised even when the binary crate is not.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
