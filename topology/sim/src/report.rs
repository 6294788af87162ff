//! Renders an [`Outcome`] as an HTML report or as one line of JSON.
//!
//! The page is self-contained: it makes no network requests and is readable without JavaScript. All
//! text from the outcome passes through [`text::Escaped`]. This module does not decide whether a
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

/// Renders the report as a self-contained HTML page.
#[must_use]
pub fn html(outcome: &Outcome) -> String {
    page::html(outcome)
}

/// Serializes the outcome as one line of JSON without a trailing newline. Non-finite numbers become
/// `null`.
#[must_use]
pub fn json(outcome: &Outcome) -> String {
    serde_json::to_string(outcome).expect("plain structs with string keys always serialize")
}
