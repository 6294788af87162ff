//! Encrypts messages and edits.
//!
//! A ciphertext names the last change that this device has applied, and the home refuses it if the
//! members or the keys have changed since. Sending therefore needs no request beforehand. It also
//! names the previous message in flight, so that no failure can reorder a pipeline.

use std::collections::BTreeSet;

use serde::Serialize;

use super::Replica;
use super::commits::MESSAGES_PER_EPOCH;
use super::plan::Scope;
use super::state::Sent;
use crate::api::Position;
use crate::bytes::{Bytes, digest, to_json};
use crate::contacts::Trust;
use crate::content::{ATTACHMENTS_MAX, Content, Order, Outgoing, Plaintext, Reference, short_id};
use crate::host::{Error, Job};
use crate::keys::Status;
use crate::messages::Stored;

/// The maximum number of messages of one conversation that a host may have in flight. As many
/// ciphertexts are kept for retries. A retry of an older message fails with
/// `client_msg_id_reused`, which also shows that it was sent.
pub const WINDOW: usize = 64;
/// The number of ciphertexts that are kept while the log has not shown them.
const UNSEEN_MAX: usize = 4 * WINDOW;
/// The protocol's limit on a plain body, which the server cannot enforce here.
const BODY_BYTES_MAX: usize = 16 * 1024;
/// A sender looks for the first device of an absent member this often, times their number.
const INVITE_INTERVAL_MS: u64 = 5_000;

/// The result of [`Device::seal`](crate::Device::seal).
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Sealed {
    /// Send these in order.
    Ready(Batch),
    /// The messages in flight must be acknowledged or rejected first.
    Drain,
    /// Keep the messages in the outbox and show the reason. Try again after a notice, a
    /// confirmation or a few seconds.
    Waiting(Wait),
}

/// The ciphertexts of one or more messages at the front of the queue.
#[derive(Clone, Debug, Serialize)]
pub struct Batch {
    /// The payloads of the `message.send` or `message.edit` frames.
    pub payloads: Vec<Payload>,
    /// Identifies the members and the keys for which they were encrypted.
    pub basis: u64,
    /// The members who cannot read them, because they have no device. Show them to the sender.
    pub unreachable: Vec<String>,
}

/// The reason that a message stays in the outbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum Wait {
    /// This device needs approval.
    #[error("this device has not been approved")]
    Approval,
    /// The other user of a direct conversation has no device.
    #[error("no device is set up for encryption by {}", users.join(", "))]
    NoDevice {
        /// That user.
        users: Vec<String>,
    },
    /// Verified contacts have a new identity, which the user must confirm or verify.
    #[error("the verified safety number of {} has changed", users.join(", "))]
    Confirmation {
        /// Those contacts.
        users: Vec<String>,
    },
}

/// The fields of a message that the server sees. It serializes as the payload of its frame.
#[derive(Clone, Debug, Serialize)]
pub struct Payload {
    /// The message to edit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// The MLS message.
    pub ciphertext: Bytes,
    #[serde(skip_serializing_if = "Option::is_none")]
    reply_to: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    thread: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    attachments: Vec<Media>,
}

#[derive(Clone, Debug, Serialize)]
struct Media {
    media_id: String,
}

impl Payload {
    fn new(message: &Outgoing, ciphertext: Bytes) -> Self {
        let new = Some(message).filter(|it| it.edit_of.is_none());
        let files = new.iter().flat_map(|it| &it.attachments);
        Self {
            seq: message.edit_of,
            ciphertext,
            reply_to: new.and_then(|it| it.reply_to),
            thread: new.and_then(|it| it.thread),
            attachments: files.map(|it| Media { media_id: it.media_id.clone() }).collect(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Chat,
    /// The message belongs to the backup, and its content omits any file.
    Backup,
}

impl Replica<'_> {
    pub(crate) async fn seal(
        &mut self,
        queue: &[Outgoing],
        in_flight: Option<u64>,
        purpose: Purpose,
    ) -> Result<Sealed, Error> {
        let first = queue.first().ok_or_else(|| Error::invalid("the queue is empty"))?;
        self.check_peer()?;
        self.catch_up_for(first).await?;
        if matches!(self.keys.status, Status::Unapproved | Status::Replaced) {
            return Ok(Sealed::Waiting(Wait::Approval));
        }
        self.keys.approved()?;
        self.drop_overtaken();
        // A retry needs no keys, so it also works for a user who has since been removed.
        let retried = self.earlier_attempt(first)?.map(|sent| sent.basis);
        if retried.is_none()
            && let Some(obstacle) = self.make_ready(in_flight.is_some()).await?
        {
            return Ok(obstacle);
        }
        // Messages with another basis are about to be refused, and must not be overtaken.
        let basis = retried.unwrap_or(self.state.basis());

        if in_flight.is_some_and(|other| other != basis) {
            return Ok(Sealed::Drain);
        }
        let last = self.context.session().last_sealed.get(self.id).cloned();
        let mut predecessor = in_flight.and(last);
        let mut payloads = Vec::new();
        for message in queue.iter().take(WINDOW) {
            let earlier = predecessor.replace(message.client_msg_id.clone());
            let may_encrypt = retried.is_none() && self.state.epoch.counter < MESSAGES_PER_EPOCH;
            let ciphertext = match self.earlier_attempt(message) {
                Ok(Some(sent)) if retried == Some(sent.basis) => Ok(sent.ciphertext.clone()),
                Ok(None) if may_encrypt => self.encrypt(message, earlier, purpose).await,
                Ok(_) | Err(_) => break,
            };
            match ciphertext {
                Ok(ciphertext) => payloads.push(Payload::new(message, ciphertext)),
                Err(error) if payloads.is_empty() => return Err(error),
                // It fails when it is at the front of the queue.
                Err(_) => break,
            }
        }
        self.save().await?;
        if let Some(last) = queue[..payloads.len()].last() {
            self.context
                .session()
                .last_sealed
                .insert(self.id.to_owned(), last.client_msg_id.clone());
        }
        Ok(Sealed::Ready(Batch { payloads, basis, unreachable: self.state.absent() }))
    }

    /// Reads the log if the stored state may be a copy, or lacks something that the message needs.
    async fn catch_up_for(&mut self, message: &Outgoing) -> Result<(), Error> {
        self.check_account_once().await?;
        let is_caught_up = self.context.session().caught_up.contains(self.id);
        if !is_caught_up || self.state.sent.len() > UNSEEN_MAX - WINDOW || self.is_ahead(message) {
            self.reach(Position { ver: 0, epoch: 0 }, true).await?;
        }
        Ok(())
    }

    /// Returns whether a message builds on one that the log has not shown yet, or is a retry that a
    /// later one may have overtaken.
    fn is_ahead(&self, message: &Outgoing) -> bool {
        let mut earlier = self.state.sent.iter().rev().skip(1);
        message.edit_of.max(message.reply_to).max(message.thread) > Some(self.state.last_seq)
            || earlier.any(|it| it.client_msg_id == message.client_msg_id && it.plaintext.is_some())
    }

    /// Brings the group up to date, and checks its leaves. Returns why nothing can be encrypted.
    async fn make_ready(&mut self, has_in_flight: bool) -> Result<Option<Sealed>, Error> {
        // A report reads the log, which may reveal more to settle.
        self.report(0).await?;
        let absent = self.state.absent().len() as u64;
        let may_invite = absent > 0
            && self.context.has_elapsed(self.state.reviewed_ms, absent * INVITE_INTERVAL_MS);
        let scope = if may_invite && self.class.is_direct { Scope::Members } else { Scope::Send };
        if !self.is_settled(scope).await? {
            if has_in_flight {
                return Ok(Some(Sealed::Drain));
            }
            match self.settle(scope).await {
                Err(_) if self.keys.status == Status::Replaced => {
                    return Ok(Some(Sealed::Waiting(Wait::Approval)));
                }
                result => result?,
            }
        } else if may_invite {
            self.context.host.schedule(Job::Invite(self.id.to_owned()), 0);
        }
        // Sending moves the user's read position, like a receipt.
        self.report(0).await?;
        if !self.is_settled(Scope::Send).await? {
            return Err(Error::contended());
        }
        Ok(self.reason_to_wait().await?.map(Sealed::Waiting))
    }

    async fn reason_to_wait(&mut self) -> Result<Option<Wait>, Error> {
        let mut users = Vec::new();
        for user in self.state.present() {
            if self.contact(&user).await?.trust() == Trust::NeedsConfirmation {
                users.push(user);
            }
        }
        if !users.is_empty() {
            return Ok(Some(Wait::Confirmation { users }));
        }
        let users = self.state.absent();
        Ok((self.class.is_direct && !users.is_empty()).then_some(Wait::NoDevice { users }))
    }

    fn earlier_attempt(&self, message: &Outgoing) -> Result<Option<&Sent>, Error> {
        let sent = self.state.sent.iter().find(|it| it.client_msg_id == message.client_msg_id);
        if sent.is_some_and(|sent| sent.digest != digest(to_json(message).as_bytes())) {
            return Err(Error::new("client_msg_id_reused", "another message has this id"));
        }
        Ok(sent)
    }

    /// Forgets the ciphertexts that recipients would reject, because a later one has arrived first.
    fn drop_overtaken(&mut self) {
        let own = format!("{}\0{}", self.context.user(), self.context.options.device);
        let Some(last) = self.state.epoch.orders.get(&own) else { return };
        self.state.sent.retain(|it| {
            it.plaintext.is_none()
                || it.edit_of.is_some()
                || it.commit_ver != self.state.commit_ver
                || last.may_precede(it.counter)
        });
    }

    /// Records a message's place in the pipeline, and returns its successors from earlier attempts.
    fn link(&mut self, message: &Outgoing, predecessor: Option<&str>) -> Vec<u64> {
        let user = self.context.user();
        let id = short_id(user, &message.client_msg_id);
        self.state.links.retain(|link| link.1 != id);
        let successors = self.state.successors(id);
        self.state.links.splice(..0, predecessor.map(|it| (short_id(user, it), id)));
        self.state.links.truncate(WINDOW);
        successors
    }

    async fn encrypt(
        &mut self,
        message: &Outgoing,
        predecessor: Option<String>,
        purpose: Purpose,
    ) -> Result<Bytes, Error> {
        let mut content = self.compose(message).await?;
        content.archive = purpose == Purpose::Backup;
        content.attachments.retain(|_| !content.archive);
        let before = self.link(message, predecessor.as_deref());
        let (state, instance) = (&mut self.state, &self.context.instance);
        let concurrent = state.sent.iter().filter(|it| {
            it.plaintext.is_some() && it.commit_ver == state.commit_ver && it.instance != *instance
        });
        let concurrent = concurrent.map(|it| it.counter).collect();
        state.epoch.counter += 1;
        content.order = Order {
            counter: state.epoch.counter,
            after_seq: state.last_seq,
            concurrent,
            before,
            serial: Some(self.context.next_serial(self.id)),
        };

        let plaintext = Plaintext::new(&content);
        let mut authenticated = plaintext.tag();
        authenticated.extend(state.ver.unwrap_or_default().to_be_bytes());
        authenticated.extend(state.log_epoch.unwrap_or_default().to_be_bytes());
        authenticated.extend(predecessor.iter().flat_map(|id| id.bytes()));
        let group = self.group.as_mut().ok_or_else(Error::contended)?;
        let ciphertext = Bytes(group.encrypt(&plaintext.to_bytes(), authenticated)?);
        state.sent.push(Sent {
            client_msg_id: message.client_msg_id.clone(),
            edit_of: message.edit_of,
            digest: digest(to_json(message).as_bytes()),
            instance: instance.clone(),
            commit_ver: state.commit_ver,
            basis: state.basis(),
            counter: state.epoch.counter,
            ciphertext: ciphertext.clone(),
            plaintext: Some(plaintext),
        });
        self.trim_sent();
        Ok(ciphertext)
    }

    fn trim_sent(&mut self) {
        let all = std::mem::take(&mut self.state.sent);
        for (age, sent) in (0..all.len()).rev().zip(all) {
            let is_awaited = sent.plaintext.is_some() && sent.commit_ver == self.state.commit_ver;
            if age < if is_awaited { UNSEEN_MAX } else { WINDOW } {
                self.state.sent.push(sent);
            } else if sent.plaintext.is_some() && sent.edit_of.is_none() {
                self.state.add_missing(short_id(self.context.user(), &sent.client_msg_id));
            }
        }
    }

    async fn compose(&mut self, message: &Outgoing) -> Result<Content, Error> {
        let mut content = match message.edit_of {
            Some(seq) => self.latest_version(seq).await?,
            None => Content {
                conversation_id: self.id.to_owned(),
                client_msg_id: message.client_msg_id.clone(),
                reply_to: self.reference(message.reply_to).await?,
                thread: self.reference(message.thread).await?,
                attachments: message.attachments.clone(),
                ..Content::default()
            },
        };
        if message.body.len() > BODY_BYTES_MAX || content.attachments.len() > ATTACHMENTS_MAX {
            return Err(Error::new("too_large", "the body is too long or has too many files"));
        }
        if message.body.is_empty() && content.attachments.is_empty() {
            return Err(Error::invalid("the message is empty"));
        }
        content.edit_of = message.edit_of;
        content.body.clone_from(&message.body);
        content.mentions = message.mentions.clone().unwrap_or(content.mentions);
        content.meta = message.meta.clone().or(content.meta).filter(|meta| meta.get() != "null");
        Ok(content)
    }

    /// Returns the content that an edit builds on, which may itself be an edit in flight.
    async fn latest_version(&mut self, seq: u64) -> Result<Content, Error> {
        let unknown = || Error::new("not_found", "this device cannot read the message to edit");
        let stored = self.messages.get(seq).await?.ok_or_else(unknown)?;
        if stored.sender != self.context.user() {
            return Err(Error::new("forbidden", "only its sender can edit a message"));
        }
        let edit = self.state.sent.iter().rfind(|sent| sent.edit_of == Some(seq));
        let edit = edit.and_then(|sent| sent.plaintext.as_ref()?.parse());
        edit.or_else(|| stored.content().ok()).ok_or_else(unknown)
    }

    async fn reference(&mut self, seq: Option<u64>) -> Result<Option<Reference>, Error> {
        let Some(seq) = seq else { return Ok(None) };
        Ok(Some(Reference { seq, id: self.messages.get(seq).await?.and_then(Stored::id) }))
    }

    /// Forgets rejected ciphertexts. Returns whether their messages should be encrypted again.
    pub(crate) async fn on_rejected(&mut self, ids: &[String], code: &str) -> Result<bool, Error> {
        let is_outdated = matches!(code, "mls_stale_epoch" | "mls_client_mismatch" | "mls_lost");
        let user = self.context.user();
        let mut failed = BTreeSet::new();
        for id in ids.iter().map(|id| short_id(user, id)) {
            // Its successors have failed too, even if their outcome has not arrived.
            failed.extend(self.state.successors(id));
            // The application sees any other rejection, and may send the message again later.
            self.state.links.retain(|link| is_outdated || link.0 != id);
        }
        self.state.sent.retain(|it| {
            let follows =
                it.plaintext.is_some() && failed.contains(&short_id(user, &it.client_msg_id));
            !follows && !ids.contains(&it.client_msg_id)
        });
        if is_outdated {
            self.state.reviewed_ver = None;
        }
        self.save().await?;
        Ok(is_outdated)
    }
}
