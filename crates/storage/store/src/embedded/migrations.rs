//! Migrations of a replica's data. They run before it serves, while this process holds the lock of
//! its database.
//!
//! The file `migrations` counts the completed ones. It is replaced after each, so a crash repeats
//! at most one. A migration must therefore be idempotent, and durable when it returns.

use std::io;
use std::path::Path;

use super::engine::Engine;
use super::format::{read_number, write_number};

type Migration<D> = fn(&D) -> io::Result<()>;

/// The migrations of the current format, in order. Only append to this list.
pub(super) const ALL: &[Migration<Engine>] = &[];

/// Runs the migrations that the replica in `dir` has not completed.
pub(super) fn run<D>(dir: &Path, database: &D, migrations: &[Migration<D>]) -> io::Result<()> {
    let path = dir.join("migrations");
    let completed = read_number(&path)?.unwrap_or(0);
    for (number, migrate) in (1..).zip(migrations).filter(|(number, _)| *number > completed) {
        migrate(database)?;
        write_number(dir, &path, number)?;
        tracing::info!(dir = %dir.display(), number, "migration completed");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    type Calls = RefCell<Vec<u8>>;

    /// Records its call. The second call overall fails.
    fn migration<const N: u8>(calls: &Calls) -> io::Result<()> {
        calls.borrow_mut().push(N);
        if calls.borrow().len() == 2 { Err(io::Error::other("interrupted")) } else { Ok(()) }
    }

    #[test]
    fn only_an_interrupted_migration_is_repeated() {
        let (dir, calls) = (tempfile::tempdir().unwrap(), Calls::default());
        let all: [Migration<Calls>; 3] = [migration::<1>, migration::<2>, migration::<3>];
        run(dir.path(), &calls, &all).unwrap_err();
        for _ in 0..2 {
            run(dir.path(), &calls, &all).unwrap();
        }
        assert_eq!(calls.into_inner(), [1, 2, 2, 3]);
    }
}
