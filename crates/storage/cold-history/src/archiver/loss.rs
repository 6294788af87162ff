//! Replaces the objects that every region has lost, because readers of changes stop at a gap.
//!
//! A lost message becomes a deleted one without an author. A lost change becomes a reference to its
//! message, or a blank. These placeholders have the lowest stamp, so every real row hides them.

use std::collections::{BTreeMap, BTreeSet};

use boxed_async::boxed_async;
use bytes::Bytes;
use conversation::dedupe::FORGOTTEN;
use conversation::projection::{
    ChangeContent, ChangeRow, ColdObjectRow, Content, Kind, MessageRow, Partition, Projection as _,
};
use wire::change::{Change, Event, Scrubbed};
use wire::limits::SEQS_PER_BUCKET;
use wire::message::{Draft, Message, Revision};
use wire::{ClientMsgId, Epoch, Position, UserId};

use super::{ArchiveError, Archiver, Bucket, Chat, failed};
use crate::object::{self, merge};
use crate::{KINDS, catalogue, copies};

impl Archiver {
    /// Gives up the objects of a conversation that have no intact copy.
    ///
    /// # Errors
    /// Fails if a region's store or storage is unavailable, because it may have a copy.
    #[boxed_async]
    pub async fn accept_loss(&self, chat: &Chat, head_ver: u64) -> Result<(), ArchiveError> {
        let (mut intact, mut lost) = (Vec::new(), Vec::new());
        let mut objects = self.replicas.reconcile(chat.id, catalogue::all_keys()).await?;
        objects.retain(catalogue::is_active);
        for object in objects {
            if self.has_copy(&object).await? {
                intact.push(object);
            } else {
                lost.push(object);
            }
        }
        let mut outline = self.outline(chat, head_ver, &intact).await?;
        outline.place_messages(&lost);
        for kind in KINDS {
            for object in &lost {
                if object.kind != kind.code() {
                    continue;
                }
                let first = Partition::first_of_bucket(object.first);
                let bucket = Bucket { archiver: self, chat, kind, first };
                if !bucket.replace(&[*object], outline.placeholders(chat, object)).await? {
                    return Err(ArchiveError::Conflict(chat.id));
                }
                tracing::warn!(key = object::key(object), "accepted the loss of cold history");
            }
        }
        Ok(())
    }

    async fn has_copy(&self, object: &ColdObjectRow) -> Result<bool, ArchiveError> {
        for &region in &self.regions {
            if self.target.is_intact(region, object).await.map_err(failed(object, region))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn outline(
        &self,
        chat: &Chat,
        head_ver: u64,
        intact: &[ColdObjectRow],
    ) -> Result<Outline, ArchiveError> {
        let mut outline = Outline::default();
        for first in (1..=head_ver).step_by(SEQS_PER_BUCKET as usize) {
            for kind in KINDS {
                let mut rows = self.replicas.live_rows(chat.id, kind, first).await?;
                for object in intact {
                    if object.kind == kind.code()
                        && Partition::first_of_bucket(object.first) == first
                    {
                        merge(&mut rows, copies::load(&*self.target, object).await?);
                    }
                }
                for (number, (_, value)) in rows {
                    outline.add(kind, number, &value).ok_or(ArchiveError::Encoding(chat.id))?;
                }
            }
        }
        Ok(outline)
    }
}

/// The order of a conversation, as far as its remaining rows show it.
#[derive(Default)]
struct Outline {
    ver_by_seq: BTreeMap<u64, u64>,
    seq_by_ver: BTreeMap<u64, u64>,
    /// The position of each remaining change, by `ver`.
    positions: BTreeMap<u64, Position>,
    /// The known epochs and timestamps, by `ver`.
    times: BTreeMap<u64, (Epoch, u64)>,
}

impl Outline {
    fn add(&mut self, kind: Kind, number: u64, value: &[u8]) -> Option<()> {
        if kind == Kind::Message {
            let sent = MessageRow::read(value)?;
            self.ver_by_seq.insert(number, sent.ver);
            self.times.insert(sent.ver, (sent.epoch, sent.ts_ms));
            return Some(());
        }
        let entry = ChangeRow::read(value)?;
        self.positions.insert(number, entry.at);
        let seq = match entry.content {
            ChangeContent::Message(seq) => Some(seq),
            ChangeContent::Change(change) | ChangeContent::Revised(_, change) => {
                self.times.insert(number, (change.epoch, change.ts_ms));
                change.event.expired_seq()
            }
        };
        self.ver_by_seq.extend(seq.map(|seq| (seq, number)));
        Some(())
    }

    /// Gives each message that was lost together with its change the last free `ver` before the next.
    fn place_messages(&mut self, lost: &[ColdObjectRow]) {
        let changes = lost.iter().filter(|it| it.kind == Kind::Change.code());
        let mut free: BTreeSet<u64> = changes.flat_map(|it| it.first..=it.last).collect();
        free.retain(|ver| !self.positions.contains_key(ver));
        for ver in self.ver_by_seq.values() {
            free.remove(ver);
        }
        let last_seq = self.ver_by_seq.keys().next_back().copied().unwrap_or(0);
        let mut next_ver = u64::MAX;
        for seq in (1..=last_seq).rev() {
            let known = self.ver_by_seq.get(&seq);
            if let Some(&ver) = known.or_else(|| free.range(..next_ver).next_back()) {
                self.ver_by_seq.insert(seq, ver);
                self.seq_by_ver.insert(ver, seq);
                next_ver = ver;
            }
        }
    }

    fn placeholders(&self, chat: &Chat, lost: &ColdObjectRow) -> object::Content {
        let row = |number| {
            let value = if lost.kind == Kind::Message.code() {
                self.message(chat, number)?
            } else {
                self.change(chat, number)
            };
            Some((number, (Position::default(), value)))
        };
        (lost.first..=lost.last).filter_map(row).collect()
    }

    fn message(&self, chat: &Chat, seq: u64) -> Option<Bytes> {
        let ver = *self.ver_by_seq.get(&seq)?;
        let (_, ts_ms) = nearest(&self.times, ver);
        let revision =
            Revision { by: UserId::erased(), ts_ms, deleted: true, sent_fingerprint: FORGOTTEN };
        let message = Message {
            seq,
            sender: UserId::erased(),
            device: None,
            draft: Draft::text(ClientMsgId::new(format!("lost-{seq}")).ok()?, ""),
            recovered: false,
            reply_no: None,
            withheld_from: None,
            revision: Some(revision),
            unknown: Default::default(),
        };
        Some(self.encode(chat, ver, Event::Message(message)))
    }

    fn change(&self, chat: &Chat, ver: u64) -> Bytes {
        let content = match self.seq_by_ver.get(&ver) {
            Some(&seq) if seq >= chat.first_seq => Content::Message(seq),
            Some(&seq) => Content::Change(self.encode(chat, ver, Event::expired_message(seq))),
            None => Content::Change(self.encode(chat, ver, Event::Scrubbed(Scrubbed::default()))),
        };
        ChangeRow { conversation: chat.id, ver, at: nearest(&self.positions, ver), content }.value()
    }

    fn encode(&self, chat: &Chat, ver: u64, event: Event) -> Bytes {
        let (epoch, ts_ms) = nearest(&self.times, ver);
        Change { conversation: chat.id, ver, epoch, ts_ms, event }.to_bytes().into()
    }
}

/// Returns the last value up to `ver`, or else the first one.
fn nearest<T: Copy + Default>(known: &BTreeMap<u64, T>, ver: u64) -> T {
    let found = known.range(..=ver).next_back().or_else(|| known.first_key_value());
    found.map(|(_, value)| *value).unwrap_or_default()
}
