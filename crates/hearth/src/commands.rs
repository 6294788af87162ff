//! One module for each command: it parses its options, does one thing, and answers in lines that
//! people or programs (`--json`) read.

pub(crate) mod admin;
pub(crate) mod bench;
pub(crate) mod capacity;
pub(crate) mod chat;
pub(crate) mod check;
pub(crate) mod console;
pub(crate) mod conversation;
pub(crate) mod export;
pub(crate) mod region;
pub(crate) mod replay;
pub(crate) mod sessions;
pub(crate) mod sim;
pub(crate) mod token;

/// The parser of an option that is a number within these bounds.
fn within(min: f64, max: f64) -> impl Fn(&str) -> Result<f64, String> + Clone {
    move |text| {
        let number = text.parse().ok().filter(|number| (min..=max).contains(number));
        number.ok_or_else(|| format!("a number from {min} to {max} is wanted"))
    }
}
