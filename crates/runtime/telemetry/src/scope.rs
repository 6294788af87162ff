//! Separates the metrics of regions that share a process, as those of `hearth up` do.

use std::cell::Cell;

/// The number of scopes, which is the largest number of regions in a world.
pub const SCOPES_MAX: usize = 64;

thread_local! {
    static CURRENT: Cell<Option<Scope>> = const { Cell::new(None) };
}

/// The metrics of one region. Threads without a scope count their work in the default one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scope(usize);

impl Scope {
    /// Returns the scope of the region at this position in the world.
    pub fn new(index: usize) -> Self {
        Self(index.min(SCOPES_MAX - 1))
    }

    /// Returns this thread's scope, if it has one.
    pub fn current() -> Option<Self> {
        CURRENT.get()
    }

    /// Returns a number below [`SCOPES_MAX`].
    pub fn index(self) -> usize {
        self.0
    }

    /// Sets the scope for the rest of this thread's life.
    pub fn attach_thread(self) {
        CURRENT.set(Some(self));
    }

    /// Runs `work` in this scope.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self));
        let output = work();
        CURRENT.set(outer);
        output
    }
}
