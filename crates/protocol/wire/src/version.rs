//! Decides which releases may share data or a mesh.
//!
//! Data directories, keyspaces, services directories, buckets and backups record the oldest release
//! that may open them, as a number: their *stamp*. An older program would skip the fields that it
//! does not know, and with them bans and other restrictions. Releases 0.2.0 and 0.3.0 wrote
//! [`FORMAT`] in the same place, and reject any other number.

/// The version of the encoding. It is frozen, because every later release must open what 0.2.0
/// wrote. A change needs an appended field or a migration instead.
pub const FORMAT: u32 = 13;

/// The stamp of everything that this program writes, as `MAJOR * 1_000_000 + MINOR * 1_000 + PATCH`.
/// Nodes link only if theirs are equal. Raise it to the next release with any change that the last
/// one would misread.
pub const STAMP: u32 = 4_000;

/// The stamp of release 0.4.0. A lower number is a format.
const FIRST_STAMP: u32 = 4_000;

/// The reason why this program must not open some data. It is displayed after the data's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// The data has this stamp of a later release.
    #[error("needs Hearth {} or later, but this is {}", release(*.0), env!("CARGO_PKG_VERSION"))]
    Later(u32),
    /// A development build wrote the data in this format.
    #[error("has format {0}, but this version reads format {FORMAT}")]
    OtherFormat(u32),
}

/// Checks the number that some data has recorded.
///
/// # Errors
/// Fails unless this release or an earlier one may open the data.
pub fn check(recorded: u32) -> Result<(), Unreadable> {
    if recorded > STAMP {
        Err(Unreadable::Later(recorded))
    } else if recorded < FIRST_STAMP && recorded != FORMAT {
        Err(Unreadable::OtherFormat(recorded))
    } else {
        Ok(())
    }
}

/// Returns the release that a stamp names, such as `0.4.0`.
#[must_use]
pub fn release(stamp: u32) -> String {
    format!("{}.{}.{}", stamp / 1_000_000, stamp / 1_000 % 1_000, stamp % 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_data_of_this_and_earlier_releases_is_readable() {
        assert_eq!([FORMAT, FIRST_STAMP, STAMP].map(check), [Ok(()); 3]);
        assert_eq!(check(FORMAT + 1), Err(Unreadable::OtherFormat(FORMAT + 1)));
        assert_eq!(check(STAMP + 1), Err(Unreadable::Later(STAMP + 1)));
        let error = check(12_034_005).unwrap_err().to_string();
        assert!(error.starts_with("needs Hearth 12.34.5 or later"), "{error}");
    }

    #[test]
    fn the_stamp_names_no_later_release_than_this_one() {
        let parts = env!("CARGO_PKG_VERSION").split(['.', '-']).take(3);
        let own = parts.fold(0, |number, part| number * 1_000 + part.parse::<u32>().unwrap());
        assert!(STAMP <= own, "{own}");
    }
}
