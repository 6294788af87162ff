//! Finds the newest manifest, and imports the parts that this device does not have.

use super::Backup;
use super::archive::{Manifest, Place};
use super::index::Part;
use crate::api::{HistoryPage, Message, PAGE_MAX, Position};
use crate::content::Attachment;
use crate::host::{Error, Pending};
use crate::messages::Stored;

/// Bounds the search for a part, which normally is the newest message of its group.
const SEARCH_PAGES_MAX: usize = 25;
/// The size of a file's nonce and authentication tag.
const FILE_OVERHEAD_BYTES: u64 = 28;

/// The end of one group's log.
#[derive(Default)]
struct Head {
    manifest: Manifest,
    last_seq: u64,
    /// The newest later message that was deleted or cannot be read, or 0.
    lost_seq: u64,
}

impl Backup<'_> {
    pub(super) fn read(&mut self) -> Pending<'_, ()> {
        Box::pin(async move {
            let mut groups = self.device.context.session().archives.clone();
            groups.extend(self.status.group.clone());
            let (mut head, mut is_group_gone) = (Head::default(), false);
            self.next = None;
            for group in groups {
                self.device.context.session().archives.insert(group.clone());
                let found = self.find_head(&group).await?;
                is_group_gone |= found.is_none() && self.status.group.as_ref() == Some(&group);
                if let Some(found) = found
                    && (self.next.is_none() || found.manifest.number > head.manifest.number)
                {
                    self.next = Some((group, found.last_seq.saturating_add(1)));
                    head = found;
                }
            }
            let Head { manifest, mut lost_seq, .. } = head;
            if manifest.parts.is_empty() && !self.status.is_enabled {
                return Ok(());
            }
            let mut present = Vec::new();
            for place in manifest.parts.iter().rev() {
                if self.is_intact(place).await? || self.fetch(place).await? {
                    present.insert(0, place.clone());
                } else {
                    lost_seq = lost_seq.max(place.seq);
                }
            }
            if manifest.parts.is_empty() && is_group_gone && self.index.is_shared {
                // The parts that other devices had added are unknown.
                lost_seq = u64::MAX;
            } else if manifest.parts.is_empty() {
                lost_seq = self.status.group.as_ref().map_or(0, |_| lost_seq.max(1));
            }
            self.adopt(manifest, &present, lost_seq).await
        })
    }

    /// Makes a manifest the current one. `present` has those of its parts that exist.
    pub(super) async fn adopt(
        &mut self,
        manifest: Manifest,
        present: &[Place],
        lost_seq: u64,
    ) -> Result<(), Error> {
        let index = &mut self.index;
        let mut others = std::mem::take(&mut index.parts);
        for place in present {
            let at = others.iter().position(|part| part.place == *place);
            index.parts.extend(at.map(|at| others.remove(at)));
        }
        for part in others {
            index.unchecked.extend(part.keys());
            index.obsolete.push(part.place);
        }
        index.gap_seq = manifest.gap_seq.max(lost_seq);
        if index.gap_seq <= index.complete_seq {
            index.gap_seq = 0;
            index.complete_seq =
                manifest.parts.last().map_or(index.complete_seq, |it| it.seq).max(lost_seq);
        }
        if let Some(newest) = manifest.parts.last() {
            self.status.is_enabled = true;
            self.status.group = Some(newest.group.clone());
        }
        self.status.is_damaged = lost_seq > 0;
        self.status.has_gap = index.gap_seq > 0;
        self.status.is_unread = false;
        index.manifest =
            Manifest { number: manifest.number.max(index.manifest.number), ..manifest };
        self.save().await?;
        self.save_status().await
    }

    /// Returns `None` if the user is no longer in the group.
    async fn find_head(&mut self, group: &str) -> Result<Option<Head>, Error> {
        if !self.device.lock(group).await?.reach(Position::default(), true).await? {
            return Ok(None);
        }
        let (mut head, mut query) = (Head::default(), "limit=1".to_owned());
        for _ in 0..SEARCH_PAGES_MAX {
            let Some(page) = self.page(group, &query).await? else { return Ok(None) };
            let expired_seq = page.first_seq.saturating_sub(1);
            head.last_seq =
                head.last_seq.max(page.messages.last().map_or(expired_seq, |it| it.seq));
            for message in page.messages.iter().rev() {
                let client_msg_id = message.client_msg_id.clone().unwrap_or_default();
                if !client_msg_id.starts_with(&self.id_prefix()) {
                    continue;
                }
                let place = Place { group: group.to_owned(), seq: message.seq, client_msg_id };
                let manifest = if self.index.manifest.parts.last() == Some(&place) {
                    Some(self.index.manifest.clone()).filter(|_| !message.deleted)
                } else {
                    self.import(message, &place).await?
                };
                match manifest {
                    _ if !head.manifest.parts.is_empty() => {}
                    Some(manifest) if manifest.parts.last() == Some(&place) => {
                        head.manifest = manifest;
                        if head.manifest.gap_seq == 0 || !self.is_restoring {
                            return Ok(Some(head));
                        }
                    }
                    // Another device has posted first, so its writer tries again.
                    Some(_) => {}
                    None => head.lost_seq = head.lost_seq.max(message.seq),
                }
            }
            let Some(oldest) = page.messages.first().filter(|it| it.seq > expired_seq + 1) else {
                if head.manifest.parts.is_empty() {
                    head.lost_seq = head.lost_seq.max(expired_seq);
                }
                break;
            };
            query = format!("before={}&limit={PAGE_MAX}", oldest.seq);
        }
        Ok(Some(head))
    }

    async fn page(&self, group: &str, query: &str) -> Result<Option<HistoryPage>, Error> {
        let ver = self.device.lock(group).await?.state.position().ver;
        let path = format!("/v1/conversations/{group}/messages?{query}&at_least_ver={ver}");
        match self.device.context.get::<HistoryPage>(path).await {
            Err(error) if error.is_gone() => Ok(None),
            page => page.map(Some),
        }
    }

    /// Returns whether this device has a part, and the group's log has not removed it since.
    async fn is_intact(&self, place: &Place) -> Result<bool, Error> {
        Ok(self.index.parts.iter().any(|it| it.place == *place) && self.is_posted(place).await?)
    }

    pub(super) async fn is_posted(&self, place: &Place) -> Result<bool, Error> {
        let is_member = self.next.as_ref().is_some_and(|(group, _)| *group == place.group);
        let mut replica = self.device.lock(&place.group).await?;
        let stored = replica.messages.get(place.seq).await?;
        Ok(is_member
            && stored.is_some_and(|it| it.client_msg_id.as_ref() == Some(&place.client_msg_id)))
    }

    /// Imports an older part, and returns whether it exists.
    async fn fetch(&mut self, place: &Place) -> Result<bool, Error> {
        let query = format!("after={}&limit=1", place.seq.saturating_sub(1));
        let Some(page) = self.page(&place.group, &query).await? else { return Ok(false) };
        let Some(message) = page.messages.first().filter(|it| it.seq == place.seq) else {
            return Ok(false);
        };
        Ok(self.import(message, place).await?.is_some())
    }

    /// Imports the part of a message if it was written for this place, and returns its manifest.
    async fn import(
        &mut self,
        message: &Message,
        place: &Place,
    ) -> Result<Option<Manifest>, Error> {
        let Some(file) = message.attachments.first().filter(|_| !message.deleted) else {
            return Ok(None);
        };
        let file = Attachment {
            media_id: file.media_id.clone(),
            key: self.file_key(&place.client_msg_id),
            bytes: file.bytes.saturating_sub(FILE_OVERHEAD_BYTES),
            ..Attachment::default()
        };
        let Some(archive) = self.device.download(file).await? else { return Ok(None) };
        let manifest = archive.manifest.clone();
        if manifest.parts.last() != Some(place) {
            return Ok(Some(manifest));
        }
        let part = Part::of(&archive, place.clone());
        self.imported += self.device.import(archive).await?;
        // The record of the message disappears when the log deletes, expires or loses it.
        let mut replica = self.device.lock(&place.group).await?;
        if replica.messages.get(place.seq).await?.is_none() {
            replica.messages.insert(place.seq, Stored::new(message)).await?;
            replica.save().await?;
        }
        self.index.is_shared = true;
        self.index.unchecked.extend(part.keys());
        self.index.parts.retain(|it| it.place != *place);
        self.index.parts.push(part);
        self.save().await?;
        Ok(Some(manifest))
    }
}
