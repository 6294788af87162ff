//! Commands for end-to-end encrypted rooms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Event;
use client::e2ee::{ARCHIVE_NAME, Account, Device, DeviceError, Status, Undecryptable, Unreadable};
use control_api::out::pluralize;
use tokio::task::JoinSet;
use wire::ConversationId;
use wire::client::event::MessagePayload;
use wire::client::http::ReceiptsResponse;

use super::{Controller, Outcome, PAGE};
use crate::account;
use crate::encrypted::{self, Lines, Notices};
use crate::input::KeyCommand;

/// Time that an early exit leaves for publishing the device's keys.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which messages are fetched again while their keys are unavailable.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const NO_KEYS: &str = "this needs the device's keys; run hearth chat with --encrypted";

#[derive(Default)]
pub(super) struct KeyState {
    /// The groups that carry the user's encrypted archives.
    hidden: BTreeSet<ConversationId>,
    /// The status and the approval code that were last shown.
    shown: Option<(Status, Option<String>)>,
    /// The number of running commands.
    running: usize,
    notices: Notices,
    /// The rooms that are being reloaded because their keys were unavailable, each with the first
    /// such message that has arrived since that began.
    reloading: BTreeMap<ConversationId, Option<u64>>,
    /// Waits for an approval or a reload. Unlike other tasks, these do not delay the exit.
    pub(super) polls: JoinSet<Outcome>,
    /// Whether the client must exit, because it requires keys and cannot use them.
    pub(super) is_unusable: bool,
}

/// The result of a task that uses the device's keys.
pub(in super::super) enum KeyOutcome {
    Account(Result<Account, DeviceError>),
    Lines(Lines),
    /// The lines of a command that may have made messages readable.
    Trusted(Lines),
    Reloaded(ConversationId, Vec<MessagePayload>),
    Receipts(ConversationId, Result<(ReceiptsResponse, Vec<Unreadable>), DeviceError>),
}

impl Controller {
    /// Returns the device if the room is encrypted and the client has keys.
    pub(super) fn device_for(&self, id: ConversationId) -> Option<Device> {
        self.client.device().filter(|_| id.is_encrypted()).cloned()
    }

    /// Reports an error if the room is encrypted and the client has no keys.
    pub(super) fn may_write_to(&mut self, id: ConversationId) -> bool {
        let lacks_keys = id.is_encrypted() && self.client.device().is_none();
        if lacks_keys {
            self.fail("not sent: the conversation is encrypted; use --encrypted".into());
        }
        !lacks_keys
    }

    /// Returns whether a command or the sign-in is using the device's keys.
    pub(in super::super) fn is_using_keys(&self) -> bool {
        self.keys.running > 0
            || (self.model.requires_keys && self.keys.shown.is_none() && !self.keys.is_unusable)
    }

    fn spawn_keys<T: 'static>(
        &mut self,
        task: impl Future<Output = T> + Send + 'static,
        outcome: impl FnOnce(T) -> KeyOutcome + Send + 'static,
    ) {
        let task = Box::pin(task);
        self.spawn_boxed(Box::pin(async move { Outcome::Keys(outcome(task.await)) }));
    }

    fn spawn_lines(&mut self, lines: impl Future<Output = Lines> + Send + 'static) {
        self.keys.running += 1;
        self.spawn_keys(lines, KeyOutcome::Lines);
    }

    fn spawn_trust(&mut self, lines: impl Future<Output = Lines> + Send + 'static) {
        self.keys.running += 1;
        self.spawn_keys(lines, KeyOutcome::Trusted);
    }

    /// Requests the device's status, and publishes its key packages.
    pub(super) fn check_account(&mut self) {
        if let Some(device) = self.client.device().cloned() {
            self.spawn_keys(async move { account::check(&device).await }, KeyOutcome::Account);
        }
    }

    /// In an encrypted room, starts a task that ends when the backup is imported.
    pub(in super::super) fn import_history(&mut self) {
        if let Some(device) = self.model.room().and_then(|room| self.device_for(room.id)) {
            self.spawn_lines(async move { device.import_history().await.map(|()| Vec::new()) });
        }
    }

    /// Even a short run must leave key packages, so that others can add this device, and must
    /// back up its messages.
    pub(super) async fn finish_background_work(&self) {
        if let Some(device) = self.client.device().filter(|_| self.keys.shown.is_none()) {
            _ = tokio::time::timeout(SIGN_IN_TIMEOUT, device.publish_key_packages()).await;
        }
        if let Some(device) = self.client.device() {
            _ = tokio::time::timeout(SIGN_IN_TIMEOUT, device.sync_backup()).await;
        }
    }

    pub(super) fn load_receipts(&mut self, id: ConversationId) {
        match self.device_for(id) {
            Some(device) => self
                .spawn_keys(async move { device.receipts(id).await }, move |receipts| {
                    KeyOutcome::Receipts(id, receipts)
                }),
            None => self.spawn_request(move |http| async move {
                Outcome::Receipts(id, http.receipts(id).await)
            }),
        }
    }

    /// Joins the group of an encrypted room that the user has opened.
    pub(super) fn enter_encrypted(&mut self, id: ConversationId) {
        if let Some(device) = self.device_for(id) {
            self.repeat_approval_code();
            self.spawn_lines(encrypted::enter(device, id));
        }
    }

    /// See [`encrypted::await_recipients`].
    pub(in super::super) async fn await_recipients(&self) -> Result<(), DeviceError> {
        let Some(id) = self.model.room().map(|room| room.id) else { return Ok(()) };
        let Some(device) = self.device_for(id) else { return Ok(()) };
        Box::pin(encrypted::await_recipients(&device, id)).await
    }

    pub(super) fn key_command(&mut self, command: KeyCommand) {
        let Some(device) = self.client.device().cloned() else { return self.fail(NO_KEYS.into()) };
        match command {
            KeyCommand::Devices => {
                self.with_room(|controller, id| {
                    controller.spawn_lines(encrypted::devices(device, id))
                });
            }
            KeyCommand::Verify { user, number } => self.with_room(|controller, id| {
                controller.spawn_trust(encrypted::verify(device, id, user, number));
            }),
            KeyCommand::Confirm(user) => self.spawn_trust(encrypted::confirm(device, user)),
            KeyCommand::Reset => self.with_room(|controller, id| {
                controller.spawn_lines(encrypted::reset(device, id));
            }),
            KeyCommand::Identity => self.spawn_lines(account::describe(device)),
            KeyCommand::NewIdentity => self.spawn_lines(account::reset(device)),
            KeyCommand::ReinstateIdentity => self.spawn_lines(account::reinstate(device)),
            KeyCommand::Approve(code) => self.spawn_lines(account::approve(device, code)),
            KeyCommand::Backup => self.spawn_lines(account::back_up(device)),
            KeyCommand::Restore(code) => self.spawn_lines(account::restore(device, code)),
        }
    }

    pub(super) fn on_key_outcome(&mut self, outcome: KeyOutcome) {
        match outcome {
            KeyOutcome::Account(Ok(account)) => self.on_account(&account),
            KeyOutcome::Account(Err(error))
                if self.model.requires_keys && self.keys.shown.is_none() =>
            {
                self.on_unusable(format!("failed to set up this device's keys: {error}"));
            }
            // The client repeats the check in the background, and later receipts arrive as events.
            KeyOutcome::Account(Err(_)) | KeyOutcome::Receipts(_, Err(_)) => {}
            KeyOutcome::Reloaded(id, messages) => {
                for message in &messages {
                    self.model.add_message(id, message, false);
                }
                if let Some(seq) = self.keys.reloading.remove(&id).flatten() {
                    self.reload_from(id, seq);
                }
            }
            KeyOutcome::Lines(lines) => self.on_lines(lines),
            KeyOutcome::Trusted(lines) => {
                self.on_lines(lines);
                self.reload_encrypted();
            }
            KeyOutcome::Receipts(id, Ok((receipts, unreadable))) => {
                for member in &receipts.members {
                    let found = unreadable.iter().find(|it| it.user == member.user_id);
                    let ranges = found.map(|it| it.ranges.clone()).unwrap_or_default();
                    self.model.set_unreadable(id, &member.user_id, ranges);
                }
                self.model.apply_receipts(id, &receipts);
            }
        }
    }

    fn on_lines(&mut self, lines: Lines) {
        self.keys.running -= 1;
        match lines {
            Ok(lines) => lines.iter().for_each(|line| self.model.show_notice(None, line)),
            Err(error) => self.fail(error.to_string()),
        }
    }

    /// Ends the client with this failure before any other, because those follow from it.
    fn on_unusable(&mut self, reason: String) {
        if !std::mem::replace(&mut self.keys.is_unusable, true) {
            self.failures.insert(0, control_api::text::sanitize(&reason));
        }
    }

    fn on_account(&mut self, account: &Account) {
        let before = self.keys.shown.replace((account.status, account.approval_code.clone()));
        if before == self.keys.shown {
            return;
        }
        if account.status == Status::Deleted && self.model.requires_keys {
            return self.on_unusable(account::DELETED.to_owned());
        }
        account::warnings(account).iter().for_each(|line| self.model.show_notice(None, line));
        if let Some((code, device)) =
            account.approval_code.clone().zip(self.client.device().cloned())
        {
            self.keys.polls.spawn(async move {
                Outcome::Keys(KeyOutcome::Account(account::await_change(&device, &code).await))
            });
        } else if account.status == Status::Approved && before.is_some() {
            self.model.show_status("this device is now approved".into());
            self.reload_encrypted();
        }
    }

    /// Shows the approval code again in a room that the user opens, where it would be out of sight.
    fn repeat_approval_code(&mut self) {
        if let Some((_, Some(code))) = &self.keys.shown {
            self.model.show_status(format!(
                "to read this room here, enter /approve {code} on another device"
            ));
        }
    }

    /// Returns whether a room shows placeholders that a read receipt must not cover.
    pub(super) fn is_reloading(&self, id: ConversationId) -> bool {
        self.keys.reloading.contains_key(&id)
    }

    fn reload_from(&mut self, id: ConversationId, seq: u64) {
        if let Some(next) = self.keys.reloading.get_mut(&id) {
            *next = Some(next.unwrap_or(seq).min(seq));
            return;
        }
        self.keys.reloading.insert(id, None);
        let http = self.http.clone();
        self.keys.polls.spawn(async move {
            loop {
                if let Ok(messages) = http.history_after(id, seq.saturating_sub(1)).await {
                    return Outcome::Keys(KeyOutcome::Reloaded(id, messages));
                }
                tokio::time::sleep(RELOAD_INTERVAL).await;
            }
        });
    }

    fn reload_encrypted(&mut self) {
        let opened = self.model.rooms.iter().filter(|room| room.opened && room.id.is_encrypted());
        for id in opened.map(|room| room.id).collect::<Vec<_>>() {
            self.spawn_request(move |http| async move {
                Outcome::Newest(id, http.history(id, None, None, PAGE).await)
            });
        }
    }

    /// Records whether a conversation is a group for archives, which is not shown.
    pub(super) fn hides(&mut self, id: ConversationId, name: Option<&str>) -> bool {
        self.keys.hidden.extend((id.is_encrypted() && name == Some(ARCHIVE_NAME)).then_some(id));
        self.keys.hidden.contains(&id)
    }

    /// Handles the events that concern encryption. Returns any other event.
    pub(super) fn on_encryption_event(&mut self, event: Event) -> Option<Event> {
        if let Some((about, line)) = self.keys.notices.describe(&event) {
            self.model.show_notice(about, &line);
        }
        if let Some((id, seq)) = unavailable_message(&event) {
            self.reload_from(id, seq);
        }
        match event {
            Event::StatusChanged => self.check_account(),
            Event::Unreadable { conversation, .. } | Event::Readable { conversation } => {
                self.load_receipts(conversation)
            }
            Event::PartialReceipt { conversation, receipt, except } => {
                self.model.set_unreadable(conversation, &receipt.user_id, except);
                self.model.on_receipt(conversation, &receipt);
            }
            Event::Imported { messages } => {
                let messages = pluralize(messages, "message");
                self.model.show_status(format!("imported {messages} of your encrypted history"));
                self.reload_encrypted();
            }
            Event::Message { conversation, .. } if self.keys.hidden.contains(&conversation) => {}
            Event::Joined(ref it) if self.hides(it.conversation_id, it.name.as_deref()) => {}
            event => return Some(event),
        }
        None
    }
}

/// Returns the message or edit in an event if its keys could not be loaded.
fn unavailable_message(event: &Event) -> Option<(ConversationId, u64)> {
    let (id, seq, kind) = match event {
        Event::Message { conversation, message } => (conversation, message.seq, &message.body_kind),
        Event::Edited { conversation, edit } => (conversation, edit.seq, &edit.body_kind),
        _ => return None,
    };
    (Undecryptable::from_kind(kind.as_ref()?)? == Undecryptable::KeysUnavailable)
        .then_some((*id, seq))
}
