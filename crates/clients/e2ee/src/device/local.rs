//! Reads the decrypted messages. Nothing here makes a request.

use serde::Serialize;

use super::Device;
use crate::contacts::Contacts;
use crate::content::{Attachment, Franking};
use crate::host::Pending;
use crate::messages::{Messages, Stored, conversations};

/// A message that a search has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Hit {
    /// The conversation.
    pub conversation: String,
    /// The position of the message.
    pub seq: u64,
    /// The user who sent it.
    pub sender: String,
    /// When it was sent, in Unix milliseconds.
    pub ts_ms: u64,
    /// The body, followed by the names of any attachments.
    pub text: String,
}

impl Device {
    /// Returns the newest `limit` messages whose text matches. It reads all stored messages.
    pub fn search<'a>(
        &'a self,
        matches: &'a (dyn Fn(&str) -> bool + Sync),
        limit: usize,
    ) -> Pending<'a, Vec<Hit>> {
        Box::pin(async move {
            let mut hits = Vec::<Hit>::new();
            let mut contacts = Contacts::new(&self.context);
            for id in conversations(&self.context).await? {
                let messages = Messages::new(&self.context, &id);
                for number in messages.numbers().await? {
                    for (seq, mut message) in messages.read(number).await? {
                        let quarantine = message.quarantine.take();
                        if let Some(hit) = hit(&id, seq, message).filter(|hit| matches(&hit.text))
                            && !contacts.hides(&hit.sender, quarantine.as_ref()).await?
                        {
                            hits.insert(hits.partition_point(|it| it.ts_ms > hit.ts_ms), hit);
                            hits.truncate(limit);
                        }
                    }
                }
            }
            Ok(hits)
        })
    }

    /// Returns the proof for the report of a message, if this device has decrypted it.
    pub fn franking<'a>(&'a self, id: &'a str, seq: u64) -> Pending<'a, Option<Franking>> {
        Box::pin(async move {
            let stored = self.lock(id).await?.messages.get(seq).await?.cloned();
            Ok(stored.and_then(|it| Some(it.plaintext.ok()?.into_franking())))
        })
    }

    /// Returns the files of a message, or none if this device has not decrypted it.
    pub fn attachments<'a>(&'a self, id: &'a str, seq: u64) -> Pending<'a, Vec<Attachment>> {
        Box::pin(async move {
            let content = self.lock(id).await?.messages.get(seq).await?.map(Stored::content);
            Ok(content.and_then(Result::ok).unwrap_or_default().attachments)
        })
    }
}

fn hit(conversation: &str, seq: u64, message: Stored) -> Option<Hit> {
    let content = message.content().ok().filter(|content| !content.archive)?;
    let names = content.attachments.iter().map(|file| &file.name);
    let text = names.fold(content.body, |text, name| format!("{text} {name}"));
    let Stored { sender, ts_ms, .. } = message;
    Some(Hit { conversation: conversation.to_owned(), seq, sender, ts_ms, text })
}
