//! Renders an [`Outcome`] as an HTML report or as one line of JSON.
//!
//! The page is self-contained: it makes no network requests and is readable without JavaScript. All
//! text from the outcome passes through `text::Escaped`. This module does not decide whether a
//! run passed.

mod axis;
mod basemap;
mod charts;
mod clients;
mod faults;
mod incidents;
mod labels;
mod lanes;
mod map;
mod page;
#[cfg(test)]
mod tests;
mod text;
mod timeline;
mod totals;
mod verdict;

use crate::outcome::Outcome;

/// Renders the report as a self-contained HTML page. See [`replay_command`] for `source`.
#[must_use]
pub fn html(outcome: &Outcome, source: Option<&str>) -> String {
    page::html(outcome, &replay_command(source, outcome.seed))
}

/// Returns the shell command that repeats a run. `source` is the name of a built-in scenario, the
/// path of a scenario file, or `None` for the random scenario of `seed`.
#[must_use]
pub fn replay_command(source: Option<&str>, seed: u64) -> String {
    let Some(source) = source else { return format!("hearth sim replay {seed}") };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/');
    if !source.is_empty() && source.chars().all(is_plain) {
        return format!("hearth sim run {source} --seed {seed}");
    }
    format!("hearth sim run '{}' --seed {seed}", source.replace('\'', r"'\''"))
}

/// Serializes the outcome as one line of JSON without a trailing newline. Non-finite numbers become
/// `null`.
#[must_use]
pub fn json(outcome: &Outcome) -> String {
    serde_json::to_string(outcome).expect("plain structs with string keys always serialize")
}
