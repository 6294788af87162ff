//! A media id says where the file's bytes and its record are.

use std::fmt;

use wire::RegionId;

pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// 16 bits of region, 16 of the day since 1970, and 96 random ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MediaId(u128);

impl MediaId {
    pub(crate) fn new(region: RegionId, now_ms: u64, random: u128) -> Self {
        let day = u128::from(now_ms / DAY_MS) & 0xffff;
        Self((u128::from(region.0) << 112) | (day << 96) | (random >> 32))
    }

    /// Takes only the spelling that `Display` prints.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let id = Self(u128::from_str_radix(text.strip_prefix("med_")?, 16).ok()?);
        (id.to_string() == text).then_some(id)
    }

    /// The region that took the upload.
    pub(crate) fn region(self) -> RegionId {
        RegionId((self.0 >> 112) as u16)
    }

    /// One of 16, to spread writes.
    pub(crate) fn stripe(self) -> u8 {
        (self.0 & 0xf) as u8
    }

    /// The name of its record's table. A table's keys are limited, so each day has its own tables.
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
    fn an_id_has_one_spelling_and_names_its_region_and_table() {
        let id = MediaId::new(RegionId(3), 5 * DAY_MS, u128::MAX);
        assert_eq!((id.region(), id.table().as_str()), (RegionId(3), "media/00030005/f"));
        let text = id.to_string();
        assert_eq!(MediaId::parse(&text), Some(id));
        for other in [text.replace('f', "F"), text.replace("_0", "_+"), text.replace("_0", "_")] {
            assert_eq!(MediaId::parse(&other), None, "{other}");
        }
    }
}
