//! The decrypted messages of a conversation, in segments of consecutive `seq`s.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::api::Message;
use crate::bytes::{Bytes, digest, to_json};
use crate::contacts::Quarantine;
use crate::content::{Attachment, Content, Order, Plaintext, Serial, Undecryptable, message_id};
use crate::context::Context;
use crate::host::Error;

/// A segment is rewritten for every change, which also erases deleted and replaced text.
pub(crate) const SEQS_PER_SEGMENT: u64 = 32;
/// The prefix of all keys that belong to conversations.
const GROUPS: &str = "groups/";

/// The authenticated fields of a message. They replace those that the server has sent.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Opened {
    /// The reason that the message has no content. Only `thread` is then set, as the server claims it.
    pub problem: Option<Undecryptable>,
    /// The device that sent this version.
    pub device_id: Option<String>,
    /// The text.
    pub body: String,
    /// The mentioned users.
    pub mentions: Vec<String>,
    /// Data of the application.
    pub meta: Option<Box<RawValue>>,
    /// The files, with their keys.
    pub attachments: Vec<Attachment>,
    /// The `seq` of the quoted message.
    pub reply_to: Option<u64>,
    /// The `seq` of the thread's root.
    pub thread: Option<u64>,
    /// Whether the server claims to have recovered the message from a lost region. Show that,
    /// because its position is then not authenticated.
    pub recovered: bool,
}

impl From<Undecryptable> for Opened {
    fn from(problem: Undecryptable) -> Self {
        Self { problem: Some(problem), ..Self::default() }
    }
}

/// The latest version of a message that this device has tried to decrypt.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) sender: String,
    /// Absent while the device has seen only edits that it could not decrypt.
    pub(crate) client_msg_id: Option<String>,
    pub(crate) ts_ms: u64,
    /// The change that sent the message, or 0 if the device has not seen it.
    pub(crate) ver: u64,
    /// The time of the edit that produced this version, or 0 for the original.
    pub(crate) edited_ms: u64,
    pub(crate) recovered: bool,
    pub(crate) reply_to: Option<u64>,
    pub(crate) thread: Option<u64>,
    /// The hash of the ciphertext, which can be decrypted only once.
    pub(crate) digest: Bytes,
    /// The origin of the last authentic version.
    pub(crate) origin: Option<Origin>,
    pub(crate) quarantine: Option<Quarantine>,
    pub(crate) plaintext: Result<Plaintext, Undecryptable>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) device: String,
    /// The `ver` at which its MLS epoch began.
    pub(crate) commit_ver: u64,
    pub(crate) order: Order,
}

impl Stored {
    /// Creates the record of a message that has not been decrypted.
    pub(crate) fn new(message: &Message) -> Self {
        Self {
            sender: message.sender.clone(),
            client_msg_id: message.client_msg_id.clone(),
            ts_ms: message.ts_ms,
            ver: message.ver,
            edited_ms: 0,
            recovered: message.recovered,
            reply_to: message.reply_to,
            thread: message.thread,
            digest: digest(message.ciphertext.as_deref().unwrap_or_default()),
            origin: None,
            quarantine: None,
            plaintext: Err(Undecryptable::NotForDevice),
        }
    }

    pub(crate) fn content(&self) -> Result<Content, Undecryptable> {
        let plaintext = self.plaintext.as_ref().map_err(|reason| *reason)?;
        plaintext.parse().ok_or(Undecryptable::Damaged)
    }

    /// Returns the id by which others refer to the message, if it has been authenticated.
    pub(crate) fn id(&self) -> Option<Bytes> {
        self.origin.as_ref()?;
        Some(message_id(&self.sender, self.client_msg_id.as_ref()?))
    }

    /// Returns whether the server presents the same message, in any version.
    pub(crate) fn is_same(&self, message: &Message) -> bool {
        let ids = self.client_msg_id.as_ref().zip(message.client_msg_id.as_ref());
        self.sender == message.sender && ids.is_none_or(|(own, shown)| own == shown)
    }

    /// Returns the serial that the sender gave to the original, if that is at its original position.
    pub(crate) fn serial_in_place(&self) -> Option<Serial> {
        self.origin.as_ref().filter(|_| self.edited_ms == 0 && !self.recovered)?.order.serial
    }

    /// Returns whether another device's copy should replace this device's. The server chooses the
    /// times of edits, so their sender's order comes first.
    pub(crate) fn improves_on(&self, known: &Self) -> bool {
        let serial = |it: &Self| it.origin.as_ref()?.order.serial;
        let is_outdated = serial(self)
            .zip(serial(known))
            .is_some_and(|(new, old)| new.stream == old.stream && new.number < old.number);
        let is_newer = match known.plaintext {
            Ok(_) => known.id() == self.id() && known.edited_ms < self.edited_ms,
            Err(_) => known.digest == self.digest,
        };
        is_newer && !is_outdated
    }

    /// Returns the content to show in place of what the server presents.
    pub(crate) fn open(&self, message: &Message) -> Result<Opened, Undecryptable> {
        let Content { body, mentions, meta, attachments, .. } = self.content()?;
        let Self { reply_to, thread, recovered, .. } = *self;
        let agrees = |shown: Option<u64>, own| recovered || shown.is_none() || shown == own;
        if !self.is_same(message)
            || !agrees(message.reply_to, reply_to)
            || !agrees(message.thread, thread)
        {
            return Err(Undecryptable::NotAuthentic);
        }
        let is_same_version =
            message.ciphertext.as_ref().is_some_and(|it| digest(it) == self.digest);
        if !is_same_version && self.edited_ms < message.edited_ts_ms.unwrap_or_default() {
            return Err(Undecryptable::Damaged);
        }
        let device_id = self.origin.as_ref().map(|origin| origin.device.clone());
        Ok(Opened {
            problem: None,
            device_id,
            body,
            mentions,
            meta,
            attachments,
            reply_to,
            thread,
            recovered,
        })
    }
}

pub(crate) type Segment = BTreeMap<u64, Stored>;

/// A view of the stored messages, with changes that have not been written yet.
pub(crate) struct Messages<'a> {
    context: &'a Context,
    prefix: String,
    loaded: BTreeMap<u64, Segment>,
    /// The numbers of the segments to write.
    pub(crate) changed: BTreeSet<u64>,
}

/// Returns the prefix of the keys of a conversation.
pub(crate) fn prefix_of(conversation: &str) -> String {
    format!("{GROUPS}{conversation}/")
}

pub(crate) fn segment_key(conversation: &str, number: u64) -> String {
    format!("{}messages/{number}", prefix_of(conversation))
}

pub(crate) fn parse_segment_key(key: &str) -> Option<(&str, u64)> {
    let (conversation, number) = key.strip_prefix(GROUPS)?.split_once("/messages/")?;
    Some((conversation, number.parse().ok()?))
}

/// Lists the stored segments of all conversations.
pub(crate) async fn segment_keys(context: &Context) -> Result<Vec<String>, Error> {
    let mut keys = context.host.keys(GROUPS.to_owned()).await?;
    keys.retain(|key| parse_segment_key(key).is_some());
    Ok(keys)
}

/// Lists the conversations of which anything is stored.
pub(crate) async fn conversations(context: &Context) -> Result<BTreeSet<String>, Error> {
    let mut ids = BTreeSet::new();
    for key in context.host.keys(GROUPS.to_owned()).await? {
        ids.extend(key.split('/').nth(1).map(str::to_owned));
    }
    Ok(ids)
}

impl<'a> Messages<'a> {
    pub(crate) fn new(context: &'a Context, conversation: &str) -> Self {
        let prefix = format!("{}messages/", prefix_of(conversation));
        Self { context, prefix, loaded: BTreeMap::new(), changed: BTreeSet::new() }
    }

    /// Reads a segment as it was last written, and does not keep it in memory.
    pub(crate) async fn read(&self, number: u64) -> Result<Segment, Error> {
        self.context.load(&format!("{}{number}", self.prefix)).await
    }

    async fn segment(&mut self, number: u64) -> Result<&mut Segment, Error> {
        if !self.loaded.contains_key(&number) {
            let segment = self.read(number).await?;
            self.loaded.insert(number, segment);
        }
        Ok(self.loaded.entry(number).or_default())
    }

    /// Returns the numbers of all segments.
    pub(crate) async fn numbers(&self) -> Result<BTreeSet<u64>, Error> {
        let mut numbers = self.changed.clone();
        for key in self.context.host.keys(self.prefix.clone()).await? {
            numbers.extend(key.strip_prefix(&self.prefix).and_then(|it| it.parse::<u64>().ok()));
        }
        Ok(numbers)
    }

    pub(crate) async fn get(&mut self, seq: u64) -> Result<Option<&Stored>, Error> {
        Ok(self.segment(seq / SEQS_PER_SEGMENT).await?.get(&seq))
    }

    /// Returns the first stored `seq` after this one.
    pub(crate) async fn next_after(&mut self, seq: u64) -> Result<Option<u64>, Error> {
        for &number in self.numbers().await?.range(seq / SEQS_PER_SEGMENT..) {
            if let Some(next) = self.segment(number).await?.keys().find(|it| **it > seq) {
                return Ok(Some(*next));
            }
        }
        Ok(None)
    }

    pub(crate) async fn insert(&mut self, seq: u64, message: Stored) -> Result<(), Error> {
        self.segment(seq / SEQS_PER_SEGMENT).await?.insert(seq, message);
        self.changed.insert(seq / SEQS_PER_SEGMENT);
        Ok(())
    }

    pub(crate) async fn remove(&mut self, seq: u64) -> Result<(), Error> {
        if self.segment(seq / SEQS_PER_SEGMENT).await?.remove(&seq).is_some() {
            self.changed.insert(seq / SEQS_PER_SEGMENT);
        }
        Ok(())
    }

    /// Removes the messages before `first_seq`.
    pub(crate) async fn expire(&mut self, first_seq: u64) -> Result<(), Error> {
        for &number in self.numbers().await?.range(..=first_seq / SEQS_PER_SEGMENT) {
            self.segment(number).await?.retain(|seq, _| *seq >= first_seq);
            self.changed.insert(number);
        }
        Ok(())
    }

    /// Removes the messages that were sent after `ver`. Returns the last remaining `seq`, and the
    /// removed messages, newest first.
    pub(crate) async fn truncate(&mut self, ver: u64) -> Result<(u64, Vec<Stored>), Error> {
        let mut removed = Vec::new();
        for number in self.numbers().await?.into_iter().rev() {
            self.segment(number).await?;
            self.changed.insert(number);
            while let Some(last) = self.loaded.entry(number).or_default().last_entry() {
                if last.get().ver <= ver {
                    return Ok((*last.key(), removed));
                }
                removed.push(last.remove());
            }
        }
        Ok((0, removed))
    }

    /// Returns the writes that save the changes. Only the newest segment stays in memory.
    pub(crate) fn take_writes(&mut self) -> Vec<(String, Option<String>)> {
        let write = |number| {
            let segment = self.loaded.get(&number).filter(|segment| !segment.is_empty());
            (format!("{}{number}", self.prefix), segment.map(to_json))
        };
        let writes = std::mem::take(&mut self.changed).into_iter().map(write).collect();
        while self.loaded.len() > 1 {
            self.loaded.pop_first();
        }
        writes
    }
}
