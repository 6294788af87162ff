//! Does what the user wants: the SDK on one side, the model on the other. What takes time runs
//! beside and comes back as an [`Outcome`].

mod amendments;
mod files;
mod groups;
mod hooks;
mod outcomes;
mod people;
mod replies;
mod rooms;
mod search;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use cli_io::text::sanitize;
use client::{Client, Event, Events, Http, HttpError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use wire::client::MessageContent;
use wire::client::event::GroupPayload;
use wire::client::http::{ChangeMembers, CreateGroup};
use wire::{ConversationId, ConversationKind, UserId};

use self::files::Transfer;
use self::outcomes::Outcome;
use super::input::{HELP, Input};
use super::model::{Model, with_files};

/// Messages of one page of history.
const PAGE: u16 = 50;
/// Texts that wait for the room that opens. More are refused.
const TYPED_AHEAD_MAX: usize = 100;

/// While the user writes, others are told so often.
const WRITES_INTERVAL: Duration = Duration::from_secs(3);

/// Said once.
pub(super) const SLOWED: &str = "you send more than the mesh takes from one user in a second; the rest follows more slowly, in order";

pub(super) struct Controller {
    pub(super) model: Model,
    client: Client,
    http: Http,
    tasks: JoinSet<Outcome>,
    /// Openings under way: what is typed meanwhile is meant for the room that opens.
    opening: usize,
    /// Messages on their way.
    sending: usize,
    /// Where others were told that the user writes, and when.
    told_writing: Option<(ConversationId, Instant)>,
    /// The user was told that they are slowed down.
    slowed: bool,
    /// Whose presence is asked for.
    watched: BTreeSet<UserId>,
    /// What to open once the inbox is known.
    wanted: Option<String>,
    /// The places of the last search's hits.
    hits: Vec<(ConversationId, u64)>,
    /// How far a file has come. Only the latest word counts.
    progress: (watch::Sender<String>, watch::Receiver<String>),
    /// What could not be done, in words.
    failures: Vec<String>,
}

/// Whether to go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    On,
    Quit,
    /// The mesh lets the user in no more.
    Rejected,
}

impl Controller {
    /// Connects, asks for the inbox, and then opens what is wanted.
    pub(super) fn start(
        options: client::Options,
        model: Model,
        wanted: Option<String>,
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
            told_writing: None,
            slowed: false,
            watched: BTreeSet::new(),
            wanted,
            hits: Vec::new(),
            progress: watch::channel(String::new()),
            failures: Vec::new(),
        };
        controller.opening += 1;
        controller.ask(|http| async move { Outcome::Inbox(http.inbox().await) });
        (controller, events)
    }

    fn ask<F: Future<Output = Outcome> + Send + 'static>(&mut self, what: impl FnOnce(Http) -> F) {
        self.tasks.spawn(what(self.http.clone()));
    }

    fn open<F>(&mut self, what: impl FnOnce(Http) -> F)
    where
        F: Future<Output = Result<GroupPayload, HttpError>> + Send + 'static,
    {
        self.opening += 1;
        let asked = what(self.http.clone());
        self.tasks.spawn(async move { Outcome::Opened(asked.await) });
    }

    /// Whether a room is about to open.
    pub(super) fn is_opening(&self) -> bool {
        self.opening > 0
    }

    /// How many messages are neither acknowledged nor refused.
    pub(super) fn sending(&self) -> usize {
        self.sending
    }

    /// Whether nothing is under way.
    pub(super) fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    /// The next outcome; waits for ever when nothing is under way. Cancel safe.
    pub(super) async fn outcome(&mut self) -> Outcome {
        loop {
            let joined = tokio::select! {
                // A transfer's progress comes before its end.
                biased;
                Ok(()) = self.progress.1.changed() => {
                    return Outcome::Transfer(Transfer::Progress(self.progress.1.borrow().clone()));
                }
                joined = self.tasks.join_next() => joined,
            };
            match joined {
                Some(Ok(outcome)) => return outcome,
                // A task that panicked has said so.
                Some(Err(_)) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// Ends the session.
    pub(super) async fn close(&self) {
        self.client.close().await;
    }

    /// What could not be done, as an error.
    ///
    /// # Errors
    /// When anything failed.
    pub(super) fn judge(&self) -> anyhow::Result<()> {
        match self.failures.first() {
            Some(first) if self.failures.len() == 1 => anyhow::bail!("{first}"),
            Some(first) => anyhow::bail!("{first} (and {} more)", self.failures.len() - 1),
            None => Ok(()),
        }
    }

    /// Forgets what could not be done so far.
    pub(super) fn forgive(&mut self) {
        self.failures.clear();
    }

    fn failed(&mut self, why: String) {
        let why = sanitize(&why);
        self.model.aside(why.clone());
        self.failures.push(why);
    }

    /// Does what a text says, or says it. While a room opens, it waits for that room.
    pub(super) fn enter(&mut self, text: &str) -> Flow {
        if !self.is_opening() {
            return self.obey(text);
        }
        if self.model.typed_ahead.len() < TYPED_AHEAD_MAX {
            self.model.typed_ahead.push_back(text.to_owned());
        } else {
            self.failed("not taken: too much waits for the conversation to open".into());
        }
        Flow::On
    }

    fn obey(&mut self, text: &str) -> Flow {
        let input = Input::parse(text);
        match input {
            Input::Nothing => {}
            Input::Say(text) => self.say(text),
            Input::Edit(_) | Input::Delete(_) | Input::React { .. } => self.amend(input),
            Input::Reply(_) | Input::Answer(_) | Input::Thread(_) => self.reply(input),
            Input::New { kind, name, members } => self.open(move |http| async move {
                let new = CreateGroup { kind: Some(kind), name, members, ..CreateGroup::default() };
                http.create_group(&new).await
            }),
            Input::Direct(user) => {
                self.open(move |http| async move { http.open_direct(&user).await })
            }
            Input::Add(add) => self.change(ChangeMembers { add, ..ChangeMembers::default() }),
            Input::Remove(remove) => {
                self.change(ChangeMembers { remove, ..ChangeMembers::default() })
            }
            Input::Rename(_)
            | Input::Topic(_)
            | Input::Leave
            | Input::Pin(..)
            | Input::Pins
            | Input::Invite(_)
            | Input::Join(_) => self.agree(input),
            Input::Members => self.here(|controller, id| {
                controller.ask(move |http| async move { Outcome::Members(http.members(id).await) });
            }),
            Input::Name(_)
            | Input::Whois(_)
            | Input::Find(_)
            | Input::Block { .. }
            | Input::Top(_)
            | Input::Mute(_)
            | Input::Presence(_) => self.about_people(input),
            Input::Search(text) => self.search(text),
            Input::Jump(number) => self.jump(number),
            Input::Upload(path) => self.upload(&path),
            Input::Save(name) => self.save(&name),
            Input::Report { reason, text } => self.report(reason, &text),
            Input::Hooks(command) => self.hooks(command),
            Input::Bell(is_on) => self.model.switch_bell(is_on),
            Input::History => self.older(),
            Input::Rooms => self.list_rooms(),
            Input::Switch(to) => match self.model.find(&to) {
                Some(n) => self.go(n),
                None => {
                    // What comes next is not meant for the room from before.
                    self.model.current = None;
                    self.failed(format!("no room {to:?}; /rooms lists them"));
                }
            },
            Input::Help => HELP.iter().for_each(|line| self.model.aside((*line).to_owned())),
            Input::Quit => return Flow::Quit,
            Input::Wrong(why) => self.failed(why),
        }
        Flow::On
    }

    fn here(&mut self, what: impl FnOnce(&mut Self, ConversationId)) {
        match self.model.room().map(|room| room.id) {
            Some(id) => what(self, id),
            None => self.failed("no room is open: /switch N, /direct USER or /new NAME".into()),
        }
    }

    /// Sends a message to the room.
    pub(super) fn say(&mut self, body: String) {
        self.send(MessageContent::text(body));
    }

    fn send(&mut self, content: MessageContent) {
        self.here(|controller, id| controller.send_to(id, content));
    }

    fn send_to(&mut self, id: ConversationId, content: MessageContent) {
        let name = self.client.new_message_id();
        let mentions = self.model.mentioned(&content.body);
        let body = with_files(&content.body, &content.attachments);
        match self.client.try_queue(id, name.clone(), MessageContent { mentions, ..content }) {
            Ok(pending) => {
                let message_id = self.model.sending(id, &name, &body);
                self.sending += 1;
                self.tasks.spawn(async move { Outcome::Sent(id, message_id, pending.await) });
            }
            Err(error) => self.failed(format!("not sent: {error}")),
        }
    }

    /// The user has text in the composer, or has none any more. Others are told while it is news.
    pub(super) fn writes(&mut self, is_writing: bool) {
        let here = self.model.room().map(|room| room.id).filter(|_| is_writing);
        let told = self.told_writing.filter(|(_, at)| at.elapsed() < WRITES_INTERVAL);
        if here == told.map(|(id, _)| id) {
            return;
        }
        match (here, self.told_writing) {
            (Some(id), _) => self.client.typing(id, true),
            (None, Some((id, _))) => self.client.typing(id, false),
            (None, None) => {}
        }
        self.told_writing = here.map(|id| (id, Instant::now()));
    }

    fn change(&mut self, change: ChangeMembers) {
        self.here(|controller, id| {
            controller.ask(move |http| async move {
                Outcome::Changed(http.change_members(id, &change).await)
            });
        });
    }

    /// One page further back.
    pub(super) fn older(&mut self) {
        self.here(|controller, id| {
            let before = controller.model.room().and_then(|room| room.first_seq());
            if before == Some(1) {
                return controller.model.aside("nothing was said before".into());
            }
            controller.ask(move |http| async move {
                Outcome::Older(id, http.history(id, before, None, PAGE).await)
            });
        });
    }

    /// Goes to a room, and asks for what is known of it when that is the first time.
    pub(super) fn go(&mut self, n: usize) {
        self.model.switch(n);
        self.watch_members();
        let room = &mut self.model.rooms[n];
        let id = room.id;
        if !std::mem::replace(&mut room.opened, true) {
            self.ask(move |http| async move { Outcome::Named(http.group(id).await) });
            self.ask(move |http| async move {
                Outcome::Newest(id, http.history(id, None, None, PAGE).await)
            });
            self.ask(move |http| async move { Outcome::Read(id, http.receipts(id).await) });
        }
    }

    /// The user sees the newest messages of the room.
    pub(super) fn seen(&mut self) {
        if let Some((id, seq)) = self.model.seen() {
            self.client.read(id, seq);
        }
    }

    /// Takes in what the edge says.
    pub(super) fn event(&mut self, event: Event) -> Flow {
        match event {
            Event::Connected(hello) => self.model.connected(&hello.region),
            Event::Disconnected { why } => self.model.disconnected(&why),
            Event::Message { conversation, message } => {
                // Its name and its acting region come with the view of the conversation.
                let is_room = conversation.kind != ConversationKind::User;
                if message.sender != self.model.me.as_str() {
                    self.client.delivered(conversation, message.seq);
                    self.model.ring_for(conversation, &message);
                }
                if is_room && self.model.message(conversation, &message, true) {
                    self.ask(
                        move |http| async move { Outcome::Named(http.group(conversation).await) },
                    );
                }
            }
            Event::Joined(joined) => {
                let conversation = joined.conversation_id;
                let known = self.model.rooms.iter().any(|room| room.id == conversation);
                self.model.joined(&joined);
                // Who else is in it comes with its view, and so does the name of a direct one.
                let is_news = !known && !self.is_opening();
                self.ask(move |http| async move {
                    let view = http.group(conversation).await;
                    if is_news { Outcome::Joined(view) } else { Outcome::Named(view) }
                });
            }
            Event::Settings { conversation, settings } => {
                self.model.configured(conversation, &settings);
                if settings.pinned {
                    self.model.put_first(conversation);
                }
            }
            Event::Receipt { conversation, receipt } => self.model.receipt(conversation, &receipt),
            Event::Updated { conversation, update } => {
                self.model.updated(conversation, &update);
                self.watch_members();
            }
            Event::Presence(presence) => self.model.presence(presence),
            Event::Edited { conversation, edit } => self.model.edited(conversation, &edit),
            Event::Deleted { conversation, deletion } => {
                self.model.deleted(conversation, &deletion);
            }
            Event::Reaction { conversation, reaction } => {
                self.model.reacted(conversation, &reaction);
            }
            // So much was changed that it is read anew.
            Event::Outdated { conversation } => self.ask(move |http| async move {
                Outcome::Newest(conversation, http.history(conversation, None, None, PAGE).await)
            }),
            Event::Typing { conversation, typing } => {
                self.model.typing(conversation, &typing, Instant::now());
            }
            Event::Left { conversation, .. } => self.model.left(conversation),
            Event::RateLimited { .. } if !self.slowed => {
                self.slowed = true;
                self.model.aside(SLOWED.into());
            }
            Event::Error(error) => {
                self.model.aside(sanitize(&format!("{}: {}", error.code, error.message)))
            }
            Event::Closed { why } => {
                self.failed(why);
                return Flow::Rejected;
            }
            _ => {}
        }
        Flow::On
    }

    /// Takes in what came of something. Once a room is open, what was typed ahead is done.
    pub(super) fn settle(&mut self, outcome: Outcome) -> Flow {
        self.note(outcome);
        self.watch_members();
        while !self.is_opening()
            && let Some(text) = self.model.typed_ahead.pop_front()
        {
            match self.obey(&text) {
                Flow::On => {}
                end => return end,
            }
        }
        Flow::On
    }
}
