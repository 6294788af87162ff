//! The decrypted messages of a conversation, in files of consecutive `seq`s, and local search.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wire::ConversationId;
use wire::client::mls::Base64;

use super::content::{Content, Plaintext, Undecryptable};
use super::keys::{self, Lock};
use super::{Device, DeviceError};
use crate::http::Hit;

/// A file is rewritten for every change, which also erases deleted and replaced text.
const SEQS_PER_FILE: u64 = 64;

/// The latest version of a message that this device has tried to decrypt.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) sender: String,
    /// The sending device according to MLS. Absent for an imported message.
    pub(super) device_id: Option<String>,
    pub(super) ts_ms: u64,
    /// The `ver` at which the message was sent, or 0 if it was imported.
    pub(super) ver: u64,
    /// The time of the edit that produced this version, or 0 for the original.
    pub(super) edited_ms: u64,
    /// The hash of the ciphertext, which can be decrypted only once.
    pub(super) digest: Base64,
    pub(super) plaintext: Result<Plaintext, Undecryptable>,
}

impl Stored {
    pub(super) fn content(&self) -> Result<Content, Undecryptable> {
        let plaintext = self.plaintext.as_ref().map_err(|reason| *reason)?;
        plaintext.parse().ok_or(Undecryptable::Damaged)
    }
}

type Segment = BTreeMap<u64, Stored>;

/// A view of the stored messages, with changes that have not been written yet.
pub(super) struct Messages {
    dir: PathBuf,
    /// The loaded files by number, and whether each has changed.
    segments: BTreeMap<u64, (Segment, bool)>,
}

impl Messages {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), segments: BTreeMap::new() }
    }

    fn read(&self, number: u64) -> io::Result<Segment> {
        Ok(keys::read(&self.dir.join(file_name(number)))?.unwrap_or_default())
    }

    fn segment(&mut self, number: u64) -> io::Result<&mut (Segment, bool)> {
        if !self.segments.contains_key(&number) {
            self.segments.insert(number, (self.read(number)?, false));
        }
        Ok(self.segments.entry(number).or_default())
    }

    /// Returns the numbers of all files, in ascending order.
    fn numbers(&self) -> io::Result<Vec<u64>> {
        let names = keys::file_names(&self.dir)?;
        let written = names.iter().filter_map(|name| name.strip_prefix("messages-")?.parse().ok());
        let mut numbers: Vec<u64> = written.chain(self.segments.keys().copied()).collect();
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers)
    }

    pub(super) fn get(&mut self, seq: u64) -> io::Result<Option<&Stored>> {
        Ok(self.segment(seq / SEQS_PER_FILE)?.0.get(&seq))
    }

    pub(super) fn insert(&mut self, seq: u64, message: Stored) -> io::Result<()> {
        let (segment, is_changed) = self.segment(seq / SEQS_PER_FILE)?;
        segment.insert(seq, message);
        *is_changed = true;
        Ok(())
    }

    pub(super) fn remove(&mut self, seq: u64) -> io::Result<()> {
        let (segment, is_changed) = self.segment(seq / SEQS_PER_FILE)?;
        *is_changed |= segment.remove(&seq).is_some();
        Ok(())
    }

    /// Removes the messages before `first_seq`.
    pub(super) fn expire(&mut self, first_seq: u64) -> io::Result<()> {
        for number in self.numbers()?.into_iter().filter(|it| *it <= first_seq / SEQS_PER_FILE) {
            let (segment, is_changed) = self.segment(number)?;
            (*segment, *is_changed) = (segment.split_off(&first_seq), true);
        }
        Ok(())
    }

    /// Removes and returns the messages that were sent after `ver`, newest first.
    pub(super) fn truncate(&mut self, ver: u64) -> io::Result<Vec<Stored>> {
        let mut removed = Vec::new();
        for number in self.numbers()?.into_iter().rev() {
            let (segment, is_changed) = self.segment(number)?;
            while let Some(last) = segment.last_entry() {
                if last.get().ver <= ver {
                    return Ok(removed);
                }
                removed.push(last.remove());
                *is_changed = true;
            }
        }
        Ok(removed)
    }

    /// Calls `visit` for every written message.
    pub(super) fn scan(&self, mut visit: impl FnMut(u64, Stored)) -> io::Result<()> {
        for number in self.numbers()? {
            self.read(number)?.into_iter().for_each(|(seq, message)| visit(seq, message));
        }
        Ok(())
    }

    pub(super) async fn write(&mut self, lock: &Lock) -> io::Result<()> {
        for (number, (segment, _)) in self.segments.iter().filter(|(_, (_, changed))| *changed) {
            let path = self.dir.join(file_name(*number));
            if !segment.is_empty() {
                lock.write(&file_name(*number), segment).await?;
            } else if path.exists() {
                std::fs::remove_file(path)?;
            }
        }
        self.segments.clear();
        Ok(())
    }
}

fn file_name(number: u64) -> String {
    format!("messages-{number}")
}

impl Device {
    /// Returns the newest `limit` messages on this device that contain every word of `text`,
    /// ignoring case. It reads all stored messages, and sends nothing to the server.
    ///
    /// # Errors
    /// Fails if the key directory cannot be read.
    pub async fn search(&self, text: &str, limit: usize) -> Result<Vec<Hit>, DeviceError> {
        let words: Vec<_> = text.split_whitespace().map(str::to_lowercase).collect();
        let keys = self.0.keys.clone();
        let search = move || {
            let mut hits = Vec::<Hit>::new();
            for id in keys.conversations()? {
                Messages::new(&keys.dir_of(id)).scan(|seq, message| {
                    let Some(hit) = hit(id, seq, message, &words) else { return };
                    hits.insert(hits.partition_point(|it| it.ts_ms > hit.ts_ms), hit);
                    hits.truncate(limit);
                })?;
            }
            Ok(hits)
        };
        tokio::task::spawn_blocking(search).await.map_err(io::Error::from)?
    }
}

fn hit(
    conversation_id: ConversationId,
    seq: u64,
    message: Stored,
    words: &[String],
) -> Option<Hit> {
    let snippet = message.content().ok()?.body;
    let (lowercase, Stored { sender, ts_ms, .. }) = (snippet.to_lowercase(), message);
    let is_match = !words.is_empty() && words.iter().all(|word| lowercase.contains(word));
    is_match.then(|| Hit { conversation_id, seq, sender, ts_ms, snippet, highlights: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_and_truncation_cross_file_boundaries() {
        let mut messages = Messages::new(Path::new("/nonexistent"));
        for seq in 1..=200 {
            let (sender, digest, plaintext) =
                (String::new(), Base64::default(), Err(Undecryptable::Damaged));
            let stored = Stored {
                sender,
                device_id: None,
                ts_ms: 0,
                ver: seq + 5,
                edited_ms: 0,
                digest,
                plaintext,
            };
            messages.insert(seq, stored).unwrap();
        }
        messages.expire(70).unwrap();
        assert!(messages.truncate(130).unwrap().iter().map(|it| it.ver).eq((131..=205).rev()));
        assert!((1..=200).filter(|seq| messages.get(*seq).unwrap().is_some()).eq(70..=125));
    }
}
