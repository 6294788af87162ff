//! The cities in which `hearth up --city` can place its clients.

use std::time::Duration;

/// The one-way delay of a client's access network.
const ACCESS_DELAY: Duration = Duration::from_millis(2);

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(super) enum City {
    Dublin,
    Frankfurt,
    Johannesburg,
    LosAngeles,
    Mumbai,
    NewYork,
    SaoPaulo,
    Singapore,
    Sydney,
    Tokyo,
}

impl City {
    /// Returns the one-way delay between a client in this city and a region.
    pub(super) fn delay_to(self, region: &topology::world::Region) -> Duration {
        let (lat, lon) = match self {
            Self::Dublin => (53.35, -6.26),
            Self::Frankfurt => (50.11, 8.68),
            Self::Johannesburg => (-26.20, 28.05),
            Self::LosAngeles => (34.05, -118.24),
            Self::Mumbai => (19.08, 72.88),
            Self::NewYork => (40.71, -74.01),
            Self::SaoPaulo => (-23.55, -46.63),
            Self::Singapore => (1.35, 103.82),
            Self::Sydney => (-33.87, 151.21),
            Self::Tokyo => (35.68, 139.69),
        };
        ACCESS_DELAY + region.delay_from(lat, lon)
    }
}
