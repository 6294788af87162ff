//! The content of a backup's files, and its exchange with the device's storage.

use serde::{Deserialize, Serialize};

use crate::api::Position;
use crate::bytes::from_json;
use crate::contacts::{Bucket, Contacts};
use crate::content::Attachment;
use crate::device::Device;
use crate::host::{Error, Job, Notice};
use crate::messages::{Messages, Segment};
use crate::replica::{Edited, Unreadable};

pub(super) const VERSION: u32 = 2;

/// A part of the backup, or a one-time archive of release 0.2.0, which has no manifest or positions.
#[derive(Serialize, Deserialize)]
pub(super) struct Archive {
    pub(super) version: u32,
    #[serde(default)]
    pub(super) manifest: Manifest,
    pub(super) contacts: Option<Bucket>,
    pub(super) conversations: Vec<History>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// Orders the manifests, even of different groups.
    pub(super) number: u64,
    /// All parts of the backup, oldest first. The last is the one that has this manifest.
    pub(super) parts: Vec<Place>,
    /// See [`Index::gap_seq`](super::Index::gap_seq).
    pub(super) gap_seq: u64,
}

/// The message to which a part is attached. A restored server can reuse the `seq`, but not the id.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) group: String,
    pub(super) seq: u64,
    pub(super) client_msg_id: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct History {
    pub(super) id: String,
    pub(super) messages: Segment,
    unreadable: Vec<Unreadable>,
    #[serde(default)]
    edits: Vec<Edited>,
    /// The last change that the writer had applied. The server may since have lost it.
    #[serde(default)]
    at: Position,
    #[serde(default)]
    last_seq: u64,
}

impl Device {
    /// Returns the chat messages in a segment that this device can show.
    pub(super) async fn shown_messages(&self, id: &str, number: u64) -> Result<Segment, Error> {
        let (mut shown, mut contacts) = (Segment::new(), Contacts::new(&self.context));
        for (seq, mut message) in Messages::new(&self.context, id).read(number).await? {
            let quarantine = message.quarantine.take();
            let is_chat = message.content().is_ok_and(|content| !content.archive);
            if is_chat && !contacts.hides(&message.sender, quarantine.as_ref()).await? {
                shown.insert(seq, message);
            }
        }
        Ok(shown)
    }

    pub(super) async fn export(&self, id: &str, numbers: &[u64]) -> Result<History, Error> {
        let (replica, mut messages) = (self.lock(id).await?, Segment::new());
        for number in numbers {
            messages.extend(self.shown_messages(id, *number).await?);
        }
        Ok(History {
            id: id.to_owned(),
            messages,
            unreadable: replica.unreadable(),
            edits: replica.state.edits.clone(),
            at: replica.state.position(),
            last_seq: replica.state.last_seq,
        })
    }

    /// Returns `None` if the file is gone or is not authentic.
    pub(super) async fn download(&self, file: Attachment) -> Result<Option<Archive>, Error> {
        let text = match self.context.host.download(file).await {
            Err(error) if ["not_found", "rejected", "bad_request"].contains(&&*error.code) => {
                return Ok(None);
            }
            text => text?,
        };
        let archive = from_json(text.as_bytes()).filter(|it: &Archive| it.version == VERSION);
        archive
            .map(Some)
            .ok_or_else(|| Error::new("unsupported", "the backup has an unknown format"))
    }

    /// Returns the number of new messages.
    pub(super) async fn import(&self, archive: Archive) -> Result<usize, Error> {
        let theirs = archive.contacts.unwrap_or_default();
        let users: Vec<_> = theirs.keys().map(String::as_str).collect();
        let mut contacts = Contacts::new(&self.context);
        let has_news = contacts.update(&users, &|user, it| it.merge(&theirs[user])).await?;
        if has_news {
            self.context.host.schedule(Job::Account, 0);
        }
        let (mut conversations, mut messages) = (Vec::new(), 0);
        for history in archive.conversations {
            let id = history.id.clone();
            let count = self.import_history(history).await?;
            conversations.extend((count > 0).then_some(id));
            messages += count;
        }
        if has_news || messages > 0 {
            self.context.host.notify(Notice::Imported { conversations, messages });
        }
        Ok(messages)
    }

    /// Stores the messages that this device could not decrypt, and returns their number.
    async fn import_history(&self, history: History) -> Result<usize, Error> {
        let History { id, mut messages, unreadable, edits, at, mut last_seq } = history;
        let mut replica = self.lock(&id).await?;
        let is_member = replica.reach(at, at.ver == 0).await?;
        if !is_member && self.context.options.forget_left {
            return Ok(0);
        }
        if is_member && let Some(kept_ver) = replica.fork_point(at).await? {
            messages.retain(|_, message| message.ver <= kept_ver);
            last_seq = 0;
        }
        last_seq = last_seq.max(messages.keys().next_back().copied().unwrap_or_default());
        let mut count = 0;
        for (seq, message) in messages {
            // This device would still have a message that it has received, unless it was deleted.
            let has_received = replica.state.has_received(seq, message.ver);
            let known = replica.messages.get(seq).await?;
            let is_known = known.is_some();
            if known.map_or(!has_received, |known| message.improves_on(known))
                && !(is_known && replica.is_swapped(seq, &message).await?)
                && replica.take_imported_place(seq, &message)
            {
                replica.store(seq, message).await?;
                // It may have been deleted since.
                let unpruned = replica.state.unpruned_seq.get_or_insert(u64::MAX);
                *unpruned = seq.saturating_sub(1).min(*unpruned);
                count += 1;
            }
        }
        // A device that has followed the log keeps its own marks, because these may be withdrawn.
        let state = &mut replica.state;
        let has_missed = count > 0 || state.imported_ver < state.start_ver;
        if at.ver == 0 || (has_missed && at.ver > state.imported_ver) {
            state.imported_ver = state.imported_ver.max(at.ver);
            replica.import_unreadable(unreadable, last_seq);
            edits.into_iter().for_each(|edit| replica.add_edit(edit));
        } else if count == 0 {
            return Ok(0);
        }
        replica.save().await?;
        Ok(count)
    }
}
