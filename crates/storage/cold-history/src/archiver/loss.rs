//! Replaces the objects that every region has lost, because readers of changes stop at a missing
//! message. The placeholders have the lowest stamp, so every real row hides them.

use std::sync::atomic::Ordering;

use boxed_async::boxed_async;
use conversation::moving::Location;
use conversation::projection::{ChangeContent, ColdObjectRow, MessageRow, Partition};
use store::StoreError;
use wire::Position;
use wire::change::Event;

use super::rewrite::CHANGES_PER_READ;
use super::{ArchiveError, Archiver, Bucket, Chat, failed};
use crate::catalogue;
use crate::object::{self, Content};

impl Archiver {
    /// Gives up the objects of a conversation that have no intact copy.
    ///
    /// # Errors
    /// Fails if a region's store or storage is unavailable, because it may have a copy.
    #[boxed_async]
    pub async fn accept_loss(&self, chat: &Chat) -> Result<(), ArchiveError> {
        for object in self.replicas.reconcile(chat.id, catalogue::all_keys()).await? {
            if !catalogue::is_active(&object) || self.has_copy(&object).await? {
                continue;
            }
            let first = Partition::first_of_bucket(object.first);
            let bucket = Bucket { archiver: self, chat, first };
            let placeholders = self.placeholders(&object).await?;
            let live = self.replicas.live_rows(chat.id, first).await?;
            let lost =
                placeholders.range(chat.first_seq..).filter(|it| !live.contains_key(it.0)).count();
            if !bucket.replace(&[object], placeholders).await? {
                return Err(ArchiveError::Conflict(chat.id));
            }
            self.lost_messages.fetch_add(lost as u64, Ordering::Relaxed);
            tracing::warn!(key = object::key(&object), lost, "accepted the loss of cold history");
        }
        Ok(())
    }

    /// Returns the number of messages that this archiver has given up.
    #[must_use]
    pub fn lost_messages(&self) -> u64 {
        self.lost_messages.load(Ordering::Relaxed)
    }

    async fn has_copy(&self, object: &ColdObjectRow) -> Result<bool, ArchiveError> {
        for &region in &self.regions {
            if self.target.is_intact(region, object).await.map_err(failed(object, region))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a row for each change that refers to a message in the object. Epochs depend on the
    /// conversation's moves, so this reads from the first change.
    async fn placeholders(&self, lost: &ColdObjectRow) -> Result<Content, StoreError> {
        let id = lost.conversation;
        let (mut rows, mut location, mut ver) = (Content::new(), Location::initial(id.shard), 0);
        loop {
            let page = self.store.change_entries(id, ver, CHANGES_PER_READ).await?;
            if page.is_empty() {
                return Ok(rows);
            }
            for entry in page {
                ver += 1;
                match entry.content {
                    ChangeContent::Message(seq) if seq > lost.last => return Ok(rows),
                    ChangeContent::Message(seq) if seq >= lost.first => {
                        let epoch = location.visible_epoch(entry.at.epoch);
                        let row = MessageRow::lost(id, seq, ver, epoch, lost.last_ts_ms);
                        rows.insert(seq, (Position::default(), row.change));
                    }
                    ChangeContent::Change(change) => {
                        if let Event::MovedIn(moved) = &change.event {
                            location = Location::after_move_in(moved);
                        }
                    }
                    ChangeContent::Message(_) | ChangeContent::Revised(..) => {}
                }
            }
        }
    }
}
