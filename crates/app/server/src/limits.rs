//! The limits of the nodes and the store that `hearth up` runs.

use std::path::Path;

use config::LoadError;
use store::embedded::Reserve;

config::section! {
    /// The embedded store, which keeps one replica per region.
    pub(crate) struct StoreLimits {
        /// Disk space to keep free for each replica, capped at 5 % of the disk. Below it, new
        /// writes fail with `home_unavailable`.
        reserve_bytes: u64 = default("268435456") in 0..=u32::MAX,
    }
}

config::section! {
    /// The file passed to `hearth up --limits`.
    pub(crate) struct LimitsFile {
        edge: edge::Limits = nested(),
        core: core_region::Limits = nested(),
        store: StoreLimits = nested(),
    }
}

/// The resource limits of the nodes and the store that `hearth up` runs.
#[derive(Clone)]
pub(crate) struct UpLimits {
    pub(crate) edge: edge::Limits,
    pub(crate) core: core_region::Limits,
    pub(crate) reserve: Reserve,
}

impl UpLimits {
    /// Without remote clients, all of them share the loopback address, so it is exempt by default.
    pub(crate) fn read(path: Option<&Path>, has_remote_clients: bool) -> Result<Self, LoadError> {
        let Some(path) = path else {
            let edge =
                edge::Limits { limit_loopback: has_remote_clients, ..edge::Limits::default() };
            return Ok(Self {
                edge,
                core: core_region::Limits::default(),
                reserve: Reserve::default(),
            });
        };
        config::load(path, |root| {
            let LimitsFile { mut edge, core, store } = root.read()?;
            edge.limit_loopback &=
                has_remote_clients || root.table("edge")?.contains("limit_loopback");
            let reserve = Reserve { bytes: store.reserve_bytes, ..Reserve::default() };
            Some(Self { edge, core, reserve })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<UpLimits, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("limits.toml");
        std::fs::write(&path, text).unwrap();
        UpLimits::read(Some(&path), false).map_err(|error| error.to_string())
    }

    #[test]
    fn omitted_limits_use_the_edge_and_core_defaults() {
        let limits = read("").unwrap();
        assert!(!limits.edge.limit_loopback, "all local clients use loopback");
        let edge = edge::Limits { limit_loopback: true, ..limits.edge };
        assert_eq!(format!("{edge:?}"), format!("{:?}", edge::Limits::default()));
        assert_eq!(format!("{:?}", limits.core), format!("{:?}", core_region::Limits::default()));
    }

    #[test]
    fn given_limits_apply_and_invalid_ones_are_reported_with_line_and_hint() {
        assert!(read("[edge]\nlimit_loopback = true").unwrap().edge.limit_loopback);
        let limits = read("[edge]\nsessions = 7\n[core]\ncached_mib_per_core = 3\n").unwrap();
        assert_eq!((limits.edge.sessions, limits.core.cached_mib_per_core), (7, 3));
        for (text, expected) in [
            (
                "[edge]\nsessions = 0",
                "line 2: sessions = 0 is out of range; use a value from 1 to 4294967295",
            ),
            ("[edge]\nheartbeat_s = -3", "-3 is out of range; use a value from 1 to 3600"),
            ("[edge]\nsession_ttl_s = 59", "59 is out of range; use a value from 60 to 604800"),
            ("[edge]\nstream_token_ttl_s = 60", "line 2: unknown key \"stream_token_ttl_s\""),
            ("[edge]\nsesions = 5", "did you mean \"sessions\"?"),
            ("[core]\ncached_mib_per_core = \"many\"", "example: cached_mib_per_core = 2048"),
            ("[cores]\ncached_mib_per_core = 1", "did you mean \"core\"?"),
        ] {
            let error = read(text).err().unwrap_or_default();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
