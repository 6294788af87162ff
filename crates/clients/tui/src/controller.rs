//! Executes user input through the SDK and updates the model. Slow operations run as background
//! tasks, which return an [`Outcome`].

mod amendments;
mod encryption;
mod files;
mod groups;
mod hooks;
mod outcomes;
mod people;
mod replies;
mod rooms;
mod search;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::{Duration, Instant};

use client::{Client, Event, Events, Http, HttpError};
use control_api::text::sanitize;
use tokio::sync::watch;
use tokio::task::JoinSet;
use wire::client::MessageContent;
use wire::client::event::GroupPayload;
use wire::client::http::ChangeMembers;
use wire::{ConversationId, ConversationKind, UserId};

use self::encryption::KeyState;
use self::files::Transfer;
use self::outcomes::Outcome;
use super::input::{HELP, Input};
use super::model::{Model, with_files};
use super::profile::Notice;

/// Number of messages per page of history.
const PAGE: u16 = 50;
/// Maximum number of inputs queued while a room opens. Further input is rejected.
const TYPED_AHEAD_MAX: usize = 100;

/// Interval between typing notifications while the user is typing.
const TYPING_INTERVAL: Duration = Duration::from_secs(3);

/// Notice shown the first time that the user is rate limited.
pub(super) const RATE_LIMIT_NOTICE: &str =
    "rate limit reached; the remaining messages are sent more slowly, in order";

pub(super) struct Controller {
    pub(super) model: Model,
    client: Client,
    http: Http,
    tasks: JoinSet<Outcome>,
    /// Number of pending operations that open a room. Input entered during that time is queued for
    /// that room.
    opening: usize,
    /// Number of messages in flight.
    sending: usize,
    /// The conversation and time of the last typing notification.
    last_typing_sent: Option<(ConversationId, Instant)>,
    /// Whether the rate limit notice has been shown.
    rate_limit_shown: bool,
    /// Users whose presence is being watched.
    watched: BTreeSet<UserId>,
    /// The conversation to open once the inbox has loaded.
    initial_room: Option<String>,
    /// The conversation and seq of each result of the last search.
    hits: Vec<(ConversationId, u64)>,
    keys: KeyState,
    /// Progress of the current file transfer. Only the latest value matters.
    progress: (watch::Sender<String>, watch::Receiver<String>),
    /// Error messages of the operations that failed.
    failures: Vec<String>,
    /// Whether the client exits on a failure. The failure is then reported by
    /// [`Self::check_failures`] alone, and not as a status line too.
    pub(super) exits_on_failure: bool,
}

/// Whether the client should keep running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    Continue,
    Quit,
    /// The mesh has permanently rejected the user's session.
    Rejected,
}

impl Controller {
    /// Connects, requests the inbox, and then opens the conversation `initial_room`.
    pub(super) fn start(
        options: client::Options,
        model: Model,
        initial_room: Option<String>,
    ) -> (Self, Events) {
        let (client, events) = Client::connect(options);
        let http = client.http().clone();
        let mut controller = Self {
            model,
            client,
            http,
            tasks: JoinSet::new(),
            opening: 0,
            sending: 0,
            last_typing_sent: None,
            rate_limit_shown: false,
            watched: BTreeSet::new(),
            initial_room,
            hits: Vec::new(),
            keys: KeyState::default(),
            progress: watch::channel(String::new()),
            failures: Vec::new(),
            exits_on_failure: false,
        };
        controller.check_account();
        controller.load_inbox();
        (controller, events)
    }

    fn spawn_request<F: Future<Output = Outcome> + Send + 'static>(
        &mut self,
        make_request: impl FnOnce(Http) -> F,
    ) {
        let request = make_request(self.http.clone());
        self.spawn_boxed(Box::pin(request));
    }

    /// Not generic, so that all requests share one copy of tokio's task machinery.
    fn spawn_boxed(&mut self, task: Pin<Box<dyn Future<Output = Outcome> + Send>>) {
        self.tasks.spawn(task);
    }

    /// Starts a request whose result is shown as a notice.
    fn spawn_notice<F: Future<Output = Notice> + Send + 'static>(
        &mut self,
        make_request: impl FnOnce(Http) -> F,
    ) {
        let notice = make_request(self.http.clone());
        self.spawn_boxed(Box::pin(async move { Outcome::Notice(notice.await) }));
    }

    fn spawn_open<F>(&mut self, make_request: impl FnOnce(Http) -> F)
    where
        F: Future<Output = Result<GroupPayload, HttpError>> + Send + 'static,
    {
        self.opening += 1;
        let request = make_request(self.http.clone());
        self.spawn_boxed(Box::pin(async move { Outcome::Opened(request.await) }));
    }

    /// Returns whether a room is being opened.
    pub(super) fn is_opening(&self) -> bool {
        self.opening > 0
    }

    /// Returns the number of messages that have been neither acknowledged nor rejected.
    pub(super) fn sending(&self) -> usize {
        self.sending
    }

    /// Returns whether no background task is running.
    pub(super) fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Waits for the next outcome. Never completes if no task is running. Cancel safe.
    pub(super) async fn next_outcome(&mut self) -> Outcome {
        loop {
            let joined = tokio::select! {
                // Report a transfer's progress before its completion.
                biased;
                Ok(()) = self.progress.1.changed() => {
                    return Outcome::Transfer(Transfer::Progress(self.progress.1.borrow().clone()));
                }
                joined = self.tasks.join_next(), if !self.tasks.is_empty() => joined,
                Some(joined) = self.keys.polls.join_next() => Some(joined),
            };
            match joined {
                Some(Ok(outcome)) => return outcome,
                // The panic hook has already reported the panic.
                Some(Err(_)) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// Closes the session.
    pub(super) async fn close(&self) {
        self.finish_background_work().await;
        self.client.close().await;
    }

    /// Checks that no operation has failed.
    ///
    /// # Errors
    /// Returns the first failure, with the number of further failures.
    pub(super) fn check_failures(&self) -> anyhow::Result<()> {
        match self.failures.first() {
            Some(first) if self.failures.len() == 1 => anyhow::bail!("{first}"),
            Some(first) => anyhow::bail!("{first} (and {} more)", self.failures.len() - 1),
            None => Ok(()),
        }
    }

    /// Clears the recorded failures.
    pub(super) fn clear_failures(&mut self) {
        self.failures.clear();
    }

    pub(super) fn fail(&mut self, reason: String) {
        let reason = sanitize(&reason);
        if !self.exits_on_failure {
            self.model.show_status(reason.clone());
        }
        self.failures.push(reason);
    }

    /// Runs the text as a command or sends it as a message. While a room is opening, the text is
    /// queued for that room.
    pub(super) fn submit(&mut self, text: &str) -> Flow {
        if !self.is_opening() {
            return self.run_input(text);
        }
        if self.model.typed_ahead.len() < TYPED_AHEAD_MAX {
            self.model.typed_ahead.push_back(text.to_owned());
        } else {
            self.fail(
                "input discarded: too many lines are waiting for the conversation to open".into(),
            );
        }
        Flow::Continue
    }

    fn run_input(&mut self, text: &str) -> Flow {
        let input = Input::parse(text);
        match input {
            Input::Empty => {}
            Input::Message(text) => self.send_text(text),
            Input::Edit(_) | Input::Delete(_) | Input::React { .. } => self.amend(input),
            Input::Reply(_) | Input::ThreadReply(_) | Input::Thread(_) => self.reply(input),
            Input::New { kind, name, members } => self.create_room(kind, name, members),
            Input::Direct(user) => self.open_direct(user),
            Input::Add(add) => {
                self.change_members(ChangeMembers { add, ..ChangeMembers::default() })
            }
            Input::Remove(remove) => {
                self.change_members(ChangeMembers { remove, ..ChangeMembers::default() })
            }
            Input::Rename(_)
            | Input::Topic(_)
            | Input::Leave
            | Input::Pin(..)
            | Input::Pins
            | Input::Invite(_)
            | Input::Join(_) => self.group_command(input),
            Input::Members => self.with_room(|controller, id| {
                controller.spawn_request(move |http| async move {
                    Outcome::Members(http.members(id).await)
                });
            }),
            Input::Name(_)
            | Input::Whois(_)
            | Input::Find(_)
            | Input::Block { .. }
            | Input::Top(_)
            | Input::Mute(_)
            | Input::Presence(_) => self.people_command(input),
            Input::Search(text) => self.search(text),
            Input::Jump(number) => self.jump(number),
            Input::Upload(path) => self.upload(&path),
            Input::Save(name) => self.save(&name),
            Input::Report { reason, text } => self.report(reason, &text),
            Input::Hooks(command) => self.hooks(command),
            Input::Keys(command) => self.key_command(command),
            Input::Bell(is_on) => self.model.set_bell(is_on),
            Input::History => self.load_older(),
            Input::Rooms => self.list_rooms(),
            Input::Switch(to) => match self.model.find(&to) {
                Some(n) => self.switch_room(n),
                None => {
                    // Later input must not go to the previous room.
                    self.model.current = None;
                    self.fail(format!("unknown room {to:?}; use /rooms to list your rooms"));
                }
            },
            Input::Help => HELP.iter().for_each(|line| self.model.show_status((*line).to_owned())),
            Input::Quit => return Flow::Quit,
            Input::Invalid(why) => self.fail(why),
        }
        Flow::Continue
    }

    fn with_room(&mut self, action: impl FnOnce(&mut Self, ConversationId)) {
        match self.model.room().map(|room| room.id) {
            Some(id) => action(self, id),
            None => self.fail("no room is open; use /switch N, /direct USER or /new NAME".into()),
        }
    }

    /// Sends a message to the current room.
    pub(super) fn send_text(&mut self, body: String) {
        self.send(MessageContent::text(body));
    }

    fn send(&mut self, content: MessageContent) {
        self.with_room(|controller, id| controller.send_to(id, content));
    }

    fn send_to(&mut self, id: ConversationId, content: MessageContent) {
        if !self.may_write_to(id) {
            return;
        }
        let client_msg_id = self.client.new_message_id();
        let mentions = self.model.find_mentions(&content.body);
        let body = with_files(&content.body, &content.attachments);
        match self.client.try_queue(
            id,
            client_msg_id.clone(),
            MessageContent { mentions, ..content },
        ) {
            Ok(pending) => {
                let message_id = self.model.add_pending(id, &client_msg_id, &body);
                self.sending += 1;
                self.tasks.spawn(async move { Outcome::Sent(id, message_id, pending.await) });
            }
            Err(error) => self.fail(format!("not sent: {error}")),
        }
    }

    /// Updates the typing indicator according to whether the composer contains text. A notification
    /// is sent only when the state changes or is due for a refresh.
    pub(super) fn set_typing(&mut self, is_typing: bool) {
        let typing_in = self.model.room().map(|room| room.id).filter(|_| is_typing);
        let recent_typing = self.last_typing_sent.filter(|(_, at)| at.elapsed() < TYPING_INTERVAL);
        if typing_in == recent_typing.map(|(id, _)| id) {
            return;
        }
        match (typing_in, self.last_typing_sent) {
            (Some(id), _) => self.client.typing(id, true),
            (None, Some((id, _))) => self.client.typing(id, false),
            (None, None) => {}
        }
        self.last_typing_sent = typing_in.map(|id| (id, Instant::now()));
    }

    fn change_members(&mut self, change: ChangeMembers) {
        self.with_room(|controller, id| {
            controller.spawn_request(move |http| async move {
                Outcome::MembersChanged(http.change_members(id, &change).await)
            });
        });
    }

    /// Loads the previous page of history.
    pub(super) fn load_older(&mut self) {
        self.with_room(|controller, id| {
            let before = controller.model.room().and_then(|room| room.first_seq());
            if before == Some(1) {
                return controller.model.show_status("no older messages".into());
            }
            controller.spawn_request(move |http| async move {
                Outcome::Older(id, http.history(id, before, None, PAGE).await)
            });
        });
    }

    /// Switches to room `n`. On the first visit, requests its details, history and receipts.
    pub(super) fn switch_room(&mut self, n: usize) {
        self.model.switch(n);
        self.watch_members();
        let room = &mut self.model.rooms[n];
        let id = room.id;
        if !std::mem::replace(&mut room.opened, true) {
            self.enter_encrypted(id);
            self.spawn_request(move |http| async move { Outcome::Details(http.group(id).await) });
            self.spawn_request(move |http| async move {
                Outcome::Newest(id, http.history(id, None, None, PAGE).await)
            });
            self.load_receipts(id);
        }
    }

    /// Marks the current room as read up to its newest message.
    pub(super) fn mark_read(&mut self) {
        if self.model.room().is_some_and(|room| self.is_reloading(room.id)) {
            return;
        }
        if let Some((id, seq)) = self.model.mark_read() {
            self.client.read(id, seq);
        }
    }

    /// Handles an event from the edge.
    pub(super) fn on_event(&mut self, event: Event) -> Flow {
        let Some(event) = self.on_encryption_event(event) else { return Flow::Continue };
        match event {
            Event::Connected(hello) => self.model.on_connected(&hello.region),
            Event::Disconnected { why: reason } => self.model.on_disconnected(&reason),
            Event::Message { conversation, message } => {
                // A message does not include the conversation's name or acting region, so fetch
                // those if needed.
                let is_room = conversation.kind != ConversationKind::User;
                if message.sender != self.model.me.as_str() {
                    self.client.delivered(conversation, message.seq);
                    self.model.ring_for(conversation, &message);
                }
                if is_room && self.model.add_message(conversation, &message, true) {
                    self.spawn_request(move |http| async move {
                        Outcome::Details(http.group(conversation).await)
                    });
                }
            }
            Event::Joined(joined) => {
                let conversation = joined.conversation_id;
                let known = self.model.rooms.iter().any(|room| room.id == conversation);
                self.model.on_joined(&joined);
                // Fetch the conversation to get its members, and the title if it is a direct
                // conversation.
                let is_new = !known && !self.is_opening();
                self.spawn_request(move |http| async move {
                    let view = http.group(conversation).await;
                    if is_new { Outcome::Joined(view) } else { Outcome::Details(view) }
                });
            }
            Event::Settings { conversation, settings } => {
                self.model.on_settings(conversation, &settings);
                if settings.pinned {
                    self.model.move_to_top(conversation);
                }
            }
            Event::Receipt { conversation, receipt } => {
                self.model.on_receipt(conversation, &receipt)
            }
            Event::Updated { conversation, update } => {
                self.model.on_updated(conversation, &update);
                self.watch_members();
            }
            Event::Expired { conversation, first_seq } => {
                self.model.on_expired(conversation, first_seq);
            }
            Event::Restored => self.on_restored(),
            Event::Presence(presence) => self.model.on_presence(presence),
            Event::Blocked(block) => self.model.set_blocked(&block.user_id, block.blocked),
            Event::Edited { conversation, edit } => self.model.on_edit(conversation, &edit),
            Event::Deleted { conversation, deletion } => {
                self.model.on_delete(conversation, &deletion);
            }
            Event::Reaction { conversation, reaction } => {
                self.model.on_reaction(conversation, &reaction);
            }
            // Too much has changed to apply incrementally, so reload the history.
            Event::Outdated { conversation } => self.spawn_request(move |http| async move {
                Outcome::Newest(conversation, http.history(conversation, None, None, PAGE).await)
            }),
            Event::Typing { conversation, typing } => {
                self.model.on_typing(conversation, &typing, Instant::now());
            }
            Event::Left { conversation, .. } => self.model.on_left(conversation),
            Event::RateLimited { .. } if !self.rate_limit_shown => {
                self.rate_limit_shown = true;
                self.model.show_status(RATE_LIMIT_NOTICE.into());
            }
            Event::Error(error) => {
                self.model.show_status(sanitize(&format!("{}: {}", error.code, error.message)))
            }
            Event::Closed { why: reason } => {
                self.fail(reason);
                return Flow::Rejected;
            }
            _ => {}
        }
        Flow::Continue
    }

    /// Handles the outcome of a background task. Once the room is open, runs the queued input.
    pub(super) fn on_outcome(&mut self, outcome: Outcome) -> Flow {
        self.apply_outcome(outcome);
        if self.keys.is_unusable {
            return Flow::Rejected;
        }
        self.watch_members();
        while !self.is_opening()
            && let Some(text) = self.model.typed_ahead.pop_front()
        {
            match self.run_input(&text) {
                Flow::Continue => {}
                end => return end,
            }
        }
        Flow::Continue
    }
}
