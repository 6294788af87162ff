//! The public operations.

mod backup;
mod identity;
mod jobs;
mod local;

use std::sync::Arc;

use serde::Serialize;

pub use self::backup::Approval;
pub use self::local::Hit;
use crate::api::{Change, ERASED, Event, Message, Position};
use crate::bytes::to_json;
use crate::content::{Outgoing, Undecryptable};
use crate::context::{Context, Options};
use crate::host::{Error, Host, Job, Pending};
use crate::messages::Opened;
use crate::replica::{Participant, Payload, Purpose, Replica, Scope, Sealed, Unreadable};

/// Number of times that [`Device::post`] encrypts a message again because the group has changed.
const ATTEMPTS_MAX: u32 = 20;

/// One device's part in its user's encrypted conversations.
///
/// Operations may run concurrently, and all are cancel safe. Each fails with the host's errors, with
/// `bad_request` for a conversation that is not encrypted, and with `forbidden` if it needs an
/// approved device and this one is not.
pub struct Device {
    context: Context,
}

impl Device {
    /// Creates an instance. It does nothing until [`Self::on_connected`] or an operation is called.
    #[must_use]
    pub fn new(host: Arc<dyn Host>, options: Options) -> Self {
        Self { context: Context::new(host, options) }
    }

    fn lock<'a>(&'a self, id: &'a str) -> Pending<'a, Box<Replica<'a>>> {
        Replica::open(&self.context, id)
    }

    /// Catches up with a conversation, creates or joins its group, and commits all outstanding
    /// additions and removals. Returns the members who have no device. Call it after creating a
    /// conversation or changing its members. Otherwise the next sender does the work.
    pub fn prepare<'a>(&'a self, id: &'a str) -> Pending<'a, Vec<String>> {
        Box::pin(async move {
            let mut replica = self.lock(id).await?;
            replica.settle(Scope::Members).await?;
            Ok(replica.state.absent())
        })
    }

    /// Records that this user has removed or banned members. Nothing more is encrypted for them,
    /// even if the server only pretends to have removed them.
    pub fn on_removed<'a>(&'a self, id: &'a str, users: &'a [String]) -> Pending<'a, ()> {
        Box::pin(async move { self.lock(id).await?.exclude(users).await })
    }

    /// Binds a conversation to the user as whose direct conversation it is opened or shown. Fails
    /// with `forbidden` if it is a group or is with somebody else, and so does every send after that.
    pub fn bind_direct<'a>(&'a self, id: &'a str, peer: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            if peer == ERASED { Ok(()) } else { self.lock(id).await?.bind_peer(peer).await }
        })
    }

    /// Encrypts messages from the front of a conversation's queue, normally without any request.
    /// `in_flight` is the basis of the messages that have been sent and have no outcome yet.
    ///
    /// Send the payloads in order, and repeat them unchanged until each has an outcome. A repeated
    /// call returns the same bytes, also after a restart. After a final rejection, seal nothing
    /// until no message is in flight, and call [`Self::rejected`]. An error that is not transient
    /// concerns the first message.
    pub fn seal<'a>(
        &'a self,
        id: &'a str,
        queue: &'a [Outgoing],
        in_flight: Option<u64>,
    ) -> Pending<'a, Sealed> {
        Box::pin(async move { self.lock(id).await?.seal(queue, in_flight, Purpose::Chat).await })
    }

    /// Records that the server has rejected these `client_msg_id`s with an error code. Returns
    /// whether the group has changed, in which case they go back to the front of the queue.
    pub fn rejected<'a>(
        &'a self,
        id: &'a str,
        messages: &'a [String],
        code: &'a str,
    ) -> Pending<'a, bool> {
        Box::pin(async move { self.lock(id).await?.on_rejected(messages, code).await })
    }

    /// Encrypts one message or edit, sends it over HTTP, and returns the JSON of its ack. Fails with
    /// `forbidden` where [`Self::seal`] would wait. Do not mix new messages between the two.
    pub fn post<'a>(&'a self, id: &'a str, message: Outgoing) -> Pending<'a, String> {
        Box::pin(self.post_for(Purpose::Chat, id, message))
    }

    async fn post_for(
        &self,
        purpose: Purpose,
        id: &str,
        message: Outgoing,
    ) -> Result<String, Error> {
        #[derive(Serialize)]
        struct Body<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            conversation_id: Option<&'a str>,
            client_msg_id: &'a str,
            #[serde(flatten)]
            payload: Payload,
        }
        let (mut replica, client_msg_id) = (self.lock(id).await?, &message.client_msg_id);
        for _ in 0..ATTEMPTS_MAX {
            let mut payload = match replica
                .seal(std::slice::from_ref(&message), None, purpose)
                .await?
            {
                Sealed::Ready(mut batch) => batch.payloads.pop().ok_or_else(Error::contended)?,
                Sealed::Waiting(wait) => return Err(Error::new("forbidden", wait.to_string())),
                Sealed::Drain => continue,
            };
            let (method, path, conversation_id) = match payload.seq.take() {
                Some(seq) => ("PATCH", replica.path(&format!("messages/{seq}")), None),
                None => ("POST", self.context.as_device("/v1/messages"), Some(id)),
            };
            let body = Body { conversation_id, client_msg_id, payload };
            let error = match self.context.send(method, path, to_json(&body)).await {
                Err(error) if !error.is_transient => error,
                outcome => return outcome,
            };
            if !replica.on_rejected(std::slice::from_ref(client_msg_id), &error.code).await? {
                return Err(error);
            }
        }
        Err(Error::contended())
    }

    /// Applies live events of a conversation, and fetches any changes that are missing before them.
    /// Pass every frame with a `ver`, and `conversation.left`. Returns one result for each, which
    /// is present for every `message.new` and `message.edited`.
    pub fn receive<'a>(
        &'a self,
        id: &'a str,
        changes: &'a [Change],
    ) -> Pending<'a, Vec<Option<Opened>>> {
        Box::pin(async move {
            let mut replica = self.lock(id).await?;
            replica.advance(changes).await?;
            let (mut results, mut shown) = (Vec::new(), Vec::new());
            for change in changes {
                if change.kind == "conversation.left" {
                    self.on_left(id);
                }
                let event = change.event();
                // An approving device posts a message, so that this one need not wait for its timer.
                if !replica.is_approved()
                    && matches!(&event, Event::Message(it) if it.sender == self.context.user())
                {
                    self.context.host.schedule(Job::Account, 0);
                }
                // The edit of a message that has since been deleted has no content.
                let is_void = matches!(&event, Event::Edit(edit) if edit.ciphertext.is_none());
                results.push(if let Event::Message(message) | Event::Edit(message) = event {
                    let message = Message { deleted: message.deleted || is_void, ..message };
                    let opened = replica.show(&message).await?;
                    shown.extend(
                        (opened.problem.is_none() && !message.deleted).then_some(message.seq),
                    );
                    Some(opened)
                } else {
                    let is_malformed = matches!(&*change.kind, "message.new" | "message.edited");
                    is_malformed.then(|| Undecryptable::NotAuthentic.into())
                });
            }
            replica.on_shown(shown).await?;
            Ok(results)
        })
    }

    fn on_left(&self, id: &str) {
        if self.context.options.forget_left {
            self.context.host.schedule(Job::Settle(id.to_owned()), 0);
        }
        if self.context.session().archives.contains(id) {
            self.context.host.schedule(Job::Import, 0);
        }
    }

    /// Returns the content of each message of a history page, which reflects the change `ver`.
    pub fn open<'a>(
        &'a self,
        id: &'a str,
        ver: u64,
        messages: &'a [Message],
    ) -> Pending<'a, Vec<Opened>> {
        Box::pin(async move {
            let mut results = Vec::new();
            let Some(epoch) = messages.iter().map(|it| it.epoch).max() else { return Ok(results) };
            let mut replica = self.lock(id).await?;
            replica.reach(Position { ver, epoch }, false).await?;
            let mut shown = Vec::new();
            for message in messages {
                let opened = replica.show(message).await?;
                // A deleted message continues a range, but needs no withdrawal of its own.
                let is_adjacent = shown.last().is_some_and(|last| message.seq.abs_diff(*last) == 1);
                if opened.problem.is_none() && (!message.deleted || is_adjacent) {
                    shown.push(message.seq);
                }
                results.push(opened);
            }
            replica.on_shown(shown).await?;
            Ok(results)
        })
    }

    /// Applies the changes of a conversation that this device has not received.
    pub fn catch_up<'a>(&'a self, id: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.lock(id).await?.pull(0).await })
    }

    /// Lists the members and their devices from the stored state, sorted by user. Messages are
    /// encrypted for exactly these devices, so show this list and not the server's.
    pub fn participants<'a>(&'a self, id: &'a str) -> Pending<'a, Vec<Participant>> {
        Box::pin(async move { self.lock(id).await?.participants().await })
    }

    /// Lists the messages that other members cannot read, from the stored state. A receipt must not
    /// mark these as delivered or read. A device that has never been approved does not know them,
    /// so it fails with `forbidden` and must show no receipts.
    pub fn unreadable<'a>(&'a self, id: &'a str) -> Pending<'a, Vec<Unreadable>> {
        Box::pin(async move {
            let replica = self.lock(id).await?;
            if replica.state.ver.is_none() {
                replica.keys.approved()?;
            }
            Ok(replica.unreadable())
        })
    }

    /// Returns whether this device may send a receipt for `seq`. It first reports the messages that
    /// it cannot decrypt, because a receipt covers all earlier ones.
    pub fn may_acknowledge<'a>(&'a self, id: &'a str, seq: u64) -> Pending<'a, bool> {
        Box::pin(async move {
            self.await_imports().await?;
            let mut replica = self.lock(id).await?;
            replica.check_account_once().await?;
            Ok(replica.is_approved() && replica.report(seq).await?)
        })
    }

    /// Replaces a conversation's group with a new one. Earlier messages stay readable. Unless the
    /// user is an admin, it fails with `rate_limited` within ten minutes of another reset.
    pub fn reset<'a>(&'a self, id: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let mut replica = self.lock(id).await?;
            replica.check_account_once().await?;
            replica.keys.approved()?;
            replica.request_reset(replica.view().await?.generation).await?;
            replica.settle(Scope::Members).await
        })
    }
}
