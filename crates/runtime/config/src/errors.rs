//! Configuration errors, and the collector that gathers them while a file is read.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;

/// One error in a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}; {hint}")]
pub struct ConfigError {
    /// Starts at 1.
    pub line: usize,
    pub problem: String,
    /// A suggested fix.
    pub hint: String,
}

/// All errors in a file, sorted by line. Never empty. Displays one error per line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.join("\n"))]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl ConfigErrors {
    fn join(&self, separator: &str) -> String {
        self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
    }
}

/// A file could not be loaded. Displays as a single line, so that it fits a log record.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot read {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error("{}, {}", path.display(), errors.join(" | "))]
    Invalid { path: PathBuf, errors: ConfigErrors },
}

/// Collects the errors of one file.
#[derive(Debug, Default)]
pub struct Diagnostics {
    errors: RefCell<Vec<ConfigError>>,
    /// Number of values that were missing or invalid, and were replaced by a fallback.
    pub(crate) fallbacks: Cell<usize>,
}

impl Diagnostics {
    pub fn add(&self, line: usize, problem: impl Into<String>, hint: impl Into<String>) {
        let error = ConfigError { line, problem: problem.into(), hint: hint.into() };
        self.errors.borrow_mut().push(error);
    }

    pub(crate) fn finish<T>(self, value: Option<T>) -> Result<T, ConfigErrors> {
        let mut errors = self.errors.into_inner();
        errors.sort_by_key(|error| error.line);
        value.filter(|_| errors.is_empty()).ok_or(ConfigErrors(errors))
    }
}

/// Returns a "did you mean" hint if a known name is at most two edits away from `name`, in any
/// case.
pub fn suggest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let typed = crate::text::trim(name).to_lowercase();
    let (edits, closest) =
        known.into_iter().map(|known| (levenshtein(&typed, &known.to_lowercase()), known)).min()?;
    (edits <= 2 && edits < name.chars().count()).then(|| format!("did you mean \"{closest}\"?"))
}

fn levenshtein(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, from) in a.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, to) in b.iter().enumerate() {
            let replaced = diagonal + usize::from(from != *to);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}
