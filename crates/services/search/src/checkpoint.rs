//! The metadata that an index commits together with its documents.

use std::collections::BTreeMap;

use conversation::dates;
use serde::{Deserialize, Serialize};
use topology::MeshId;
use wire::version::FORMAT;
use wire::{Position, ShardId};

use crate::engine::{EngineError, unavailable};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The [`FORMAT`] of the build that created the index.
    format: u32,
    /// The mesh whose logs the cursors refer to.
    mesh_id: MeshId,
    /// Cursors by shard name.
    cursors: BTreeMap<String, Position>,
    /// The time at which this index was started, or 0 if a wrong clock showed it. The index
    /// satisfies all earlier rebuild requests.
    pub(crate) begun_ms: u64,
    fingerprint: String,
    /// The lowest generation that may replace this index, which is the time of the rebuild request.
    pub(crate) successor: Option<u64>,
    /// The time at which replaced documents must be purged from the index files.
    pub(crate) purge_at_ms: Option<u64>,
    /// Whether the index has ever contained a message that was then edited, deleted or expired.
    pub(crate) is_tainted: bool,
}

impl Checkpoint {
    pub(crate) fn new(mesh_id: MeshId, generation: u64, fingerprint: String, now_ms: u64) -> Self {
        Self {
            format: FORMAT,
            mesh_id,
            begun_ms: dates::after(generation, now_ms),
            fingerprint,
            ..Self::default()
        }
    }

    /// Fails if a stored checkpoint has another format. Its index is then unavailable instead of
    /// damaged, so that it is not deleted. An unreadable checkpoint passes.
    pub(crate) fn check_format(text: &str) -> Result<(), EngineError> {
        let fields = serde_json::from_str::<serde_json::Map<_, _>>(text);
        if fields.is_ok_and(|fields| fields.get("format") != Some(&FORMAT.into())) {
            return Err(unavailable(format!(
                "it does not have format {FORMAT}, which this version reads. Use the version that \
                 wrote it, or have it rebuilt by deleting `search` in the services directory or \
                 the zone's indexes in OpenSearch"
            )));
        }
        Ok(())
    }

    /// Like [`Checkpoint::check_format`], and fails if the index belongs to another mesh than the
    /// given one.
    pub(crate) fn check(text: &str, own: Option<MeshId>) -> Result<(), EngineError> {
        Self::check_format(text)?;
        let found = serde_json::from_str::<Self>(text).ok().map(|it| it.mesh_id);
        let Some((found, own)) = found.zip(own).filter(|(found, own)| found != own) else {
            return Ok(());
        };
        Err(unavailable(format!(
            "it belongs to another mesh: it has mesh ID {found}, but this mesh has {own}. Give \
             this mesh its own services directory or OpenSearch prefix"
        )))
    }

    pub(crate) fn parse(text: &str) -> Result<Self, EngineError> {
        Self::check_format(text)?;
        serde_json::from_str(text)
            .map_err(|_| EngineError::Damaged("its checkpoint is unreadable".into()))
    }

    pub(crate) fn cursor(&self, shard: ShardId) -> Option<Position> {
        self.cursors.get(&shard.to_string()).copied()
    }

    /// Stores a shard's cursor. A cursor that moves backwards had followed the abandoned branch of
    /// a fork. No change undoes the edits and deletions on that branch, so the index is rebuilt.
    pub(crate) fn advance(&mut self, shard: ShardId, cursor: Position, frame_ts_ms: u64) {
        let before = self.cursors.insert(shard.to_string(), cursor);
        if before.is_some_and(|before| cursor.epoch != before.epoch && cursor.slot <= before.slot) {
            self.request_rebuild(frame_ts_ms.max(self.begun_ms + 1));
        }
    }

    /// Returns whether the index was built with these settings, and requests a rebuild if not.
    pub(crate) fn check_fingerprint(&mut self, fingerprint: &str) -> bool {
        let matches = self.fingerprint == fingerprint;
        if !matches {
            self.request_rebuild(self.begun_ms + 1);
        }
        matches
    }

    /// Forgets a start in the future, which would satisfy every request and purge until then.
    pub(crate) fn check_start(&mut self, now_ms: u64) {
        if dates::is_future(self.begun_ms, now_ms) {
            self.begun_ms = 0;
        }
    }

    pub(crate) fn request_rebuild(&mut self, requested_ms: u64) {
        if requested_ms > self.begun_ms {
            self.successor.get_or_insert(requested_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::{Epoch, Slot};

    use super::*;

    #[test]
    fn an_index_of_another_mesh_is_rejected_but_not_reported_as_damaged() {
        let text = serde_json::to_string(&Checkpoint::new(MeshId(1), 0, String::new(), 0)).unwrap();
        assert!(Checkpoint::check(&text, Some(MeshId(1))).is_ok());
        let checked = Checkpoint::check(&text, Some(MeshId(2)));
        assert!(matches!(checked, Err(EngineError::Unavailable(_))), "{checked:?}");
    }

    #[test]
    fn an_index_of_another_format_is_rejected_but_not_reported_as_damaged() {
        let current =
            serde_json::to_string(&Checkpoint::new(MeshId(1), 0, String::new(), 100)).unwrap();
        assert_eq!(Checkpoint::parse(&current).unwrap().begun_ms, 100);
        let format = format!(r#""format":{FORMAT},"#);
        for other in ["", r#""format":1,"#] {
            let parsed = Checkpoint::parse(&current.replace(&format, other));
            assert!(matches!(parsed, Err(EngineError::Unavailable(_))), "{parsed:?}");
        }
        assert!(matches!(Checkpoint::parse(&current[..20]), Err(EngineError::Damaged(_))));
    }

    #[test]
    fn a_fork_triggers_a_rebuild_and_a_takeover_does_not() {
        let shard = topology::World::default_world().all_shards()[0];
        let at = |epoch, slot| Position { epoch: Epoch(epoch), slot: Slot(slot) };
        let mut checkpoint = Checkpoint::new(MeshId(1), 0, String::new(), 100);
        for cursor in [at(1, 5), at(1, 5), at(2, 6)] {
            checkpoint.advance(shard, cursor, 200);
        }
        assert_eq!(checkpoint.successor, None);
        checkpoint.advance(shard, at(3, 6), 300);
        assert_eq!((checkpoint.successor, checkpoint.cursor(shard)), (Some(300), Some(at(3, 6))));
    }

    #[test]
    fn an_index_ignores_the_request_that_created_it_and_rebuilds_for_a_new_config() {
        // This node's clock is behind the timestamp of the rebuild request.
        let mut checkpoint = Checkpoint::new(MeshId(1), 500, "english".into(), 100);
        checkpoint.request_rebuild(500);
        assert!(checkpoint.check_fingerprint("english"));
        assert_eq!(checkpoint.successor, None);
        assert!(!checkpoint.check_fingerprint("german"));
        assert_eq!(checkpoint.successor, Some(501));
    }
}
