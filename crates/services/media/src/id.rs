//! Media ids, which encode the location of a file's data and of its record.

use std::fmt;

use wire::RegionId;

pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A media id: 16 bits for the region, 16 bits for the day since 1970, and 96 random bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MediaId(u128);

impl MediaId {
    pub(crate) fn new(region: RegionId, now_ms: u64, random: u128) -> Self {
        let day = u128::from(now_ms / DAY_MS) & 0xffff;
        Self((u128::from(region.0) << 112) | (day << 96) | (random >> 32))
    }

    /// Parses an id. Accepts only the canonical form that `Display` produces.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let id = Self(u128::from_str_radix(text.strip_prefix("med_")?, 16).ok()?);
        (id.to_string() == text).then_some(id)
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    pub(crate) fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// Returns the region that accepted the upload.
    pub(crate) fn region(self) -> RegionId {
        RegionId((self.0 >> 112) as u16)
    }

    /// Returns one of 16 stripes, used to spread writes.
    pub(crate) fn stripe(self) -> u8 {
        (self.0 & 0xf) as u8
    }

    /// Returns the name of the table that stores the file's record. A table has a limited number of
    /// keys, so each day has its own tables.
    pub(crate) fn table(self) -> String {
        format!("media/{:08x}/{:x}", self.0 >> 96, self.stripe())
    }
}

impl fmt::Display for MediaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "med_{:032x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_one_canonical_form_and_encodes_its_region_and_table() {
        let id = MediaId::new(RegionId(3), 5 * DAY_MS, u128::MAX);
        assert_eq!((id.region(), id.table().as_str()), (RegionId(3), "media/00030005/f"));
        let text = id.to_string();
        assert_eq!(MediaId::parse(&text), Some(id));
        for other in [text.replace('f', "F"), text.replace("_0", "_+"), text.replace("_0", "_")] {
            assert_eq!(MediaId::parse(&other), None, "{other}");
        }
    }
}
