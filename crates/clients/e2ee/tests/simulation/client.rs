//! An application with one instance of the core: its outbox, its event stream and its jobs. It
//! records what it encrypts and what it shows, for the oracles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hearth_e2ee::{
    Change, Device, Error, Host as _, Message, Notice, Opened, Options, Outgoing, Participant,
    Sealed, Status, WINDOW, Wait,
};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::encoding::{Field, Name, Position};
use crate::machine::{Machine, Operation, Storage};
use crate::world::World;

pub(crate) struct Client {
    pub(crate) name: Name,
    pub(crate) core: Arc<Device>,
    pub(crate) machine: Machine,
    /// The options of the next start.
    pub(crate) options: Options,
    pub(crate) outboxes: BTreeMap<String, Outbox>,
    /// Every distinct ciphertext, in the order of encryption.
    pub(crate) encrypted: Vec<Arc<Encrypted>>,
    pub(crate) acknowledged: Vec<Arc<Encrypted>>,
    pub(crate) shown: Vec<Shown>,
    restarts: usize,
    world: World,
    cursors: BTreeMap<String, Position>,
    ciphertexts: BTreeSet<Vec<u8>>,
}

/// It survives a crash, but the knowledge of what was in flight does not.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) queue: Vec<Outgoing>,
    /// The frames of the front of the queue.
    in_flight: Vec<Arc<Encrypted>>,
    basis: Option<u64>,
}

pub(crate) struct Encrypted {
    pub(crate) conversation: String,
    pub(crate) message: Outgoing,
    pub(crate) frame: Value,
    pub(crate) restarts: usize,
    /// The recipients that the application showed to the sender at the time.
    pub(crate) participants: Arc<Vec<Participant>>,
    pub(crate) unreachable: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Shown {
    pub(crate) conversation: String,
    pub(crate) seq: u64,
    pub(crate) sender: String,
    pub(crate) opened: Opened,
}

/// Returns a message whose text is also its id.
pub(crate) fn text(body: &str) -> Outgoing {
    Outgoing { client_msg_id: body.to_owned(), body: body.to_owned(), ..Outgoing::default() }
}

pub(crate) fn edit(seq: u64, body: &str) -> Outgoing {
    Outgoing { edit_of: Some(seq), ..text(body) }
}

fn start(machine: &Machine, options: &Options) -> Arc<Device> {
    let core = Device::new(Arc::new(machine.clone()), options.clone());
    core.on_connected();
    Arc::new(core)
}

impl Client {
    pub(crate) fn new(world: &World, user: &str, device: &str) -> Self {
        let name = Name::new(user, device);
        let machine = Machine::new(world, &name);
        let Name { user, device } = name.clone();
        let options = Options { user, device, storage_id: String::new(), forget_left: false };
        Self {
            core: start(&machine, &options),
            name,
            machine,
            options,
            outboxes: BTreeMap::new(),
            encrypted: Vec::new(),
            acknowledged: Vec::new(),
            shown: Vec::new(),
            restarts: 0,
            world: world.clone(),
            cursors: BTreeMap::new(),
            ciphertexts: BTreeSet::new(),
        }
    }

    pub(crate) fn restart(&mut self) {
        self.machine.state().jobs.clear();
        self.machine.state().has_crashed = false;
        self.core = start(&self.machine, &self.options);
        self.cursors.clear();
        self.restarts += 1;
        self.outboxes.values_mut().for_each(|outbox| outbox.in_flight.clear());
    }

    pub(crate) fn copy(&self) -> Storage {
        self.machine.state().storage.clone()
    }

    pub(crate) fn restore(&mut self, copy: Storage) {
        self.machine.state().storage = copy;
        self.outboxes.clear();
        self.restart();
    }

    /// Runs the jobs that are due, and returns their errors.
    pub(crate) fn work(&self) -> Vec<Error> {
        let mut errors = Vec::new();
        for _ in 0..1_000 {
            let jobs = self.machine.state().jobs.clone().into_iter();
            let due = jobs.filter(|(_, due_ms)| *due_ms <= self.world.now_ms());
            let Some((job, _)) = due.min_by_key(|(_, due_ms)| *due_ms) else { return errors };
            self.machine.state().jobs.remove(&job);
            if let Err(error) = self.core.run(&job).attempt() {
                if error.is_transient {
                    self.machine.schedule(job, 5_000);
                }
                errors.push(error);
            }
        }
        panic!("the jobs of {:?} do not end: {:?}", self.name, self.machine.state().jobs);
    }

    /// Stays online for long enough to receive all events and to run the jobs that they cause.
    #[track_caller]
    pub(crate) fn idle(&mut self) {
        for _ in 0..2 {
            let ids = self.world.server().inbox(&self.name.user);
            ids.iter().for_each(|id| self.listen(id).unwrap());
            self.world.pass(20_000);
            assert_eq!(self.work(), []);
        }
    }

    pub(crate) fn enqueue(&mut self, id: &str, message: Outgoing) {
        self.outboxes.entry(id.to_owned()).or_default().queue.push(message);
    }

    /// Encrypts further messages of the outbox. They stay in flight until [`Self::transmit`].
    pub(crate) fn seal(&mut self, id: &str) -> Result<Option<Wait>, Error> {
        let outbox = self.outboxes.entry(id.to_owned()).or_default();
        let (start, end) = (outbox.in_flight.len(), outbox.queue.len().min(WINDOW));
        if start == end {
            return Ok(None);
        }
        let basis = outbox.basis.filter(|_| start > 0);
        let batch = match self.core.seal(id, &outbox.queue[start..end], basis).attempt() {
            Ok(Sealed::Ready(batch)) => batch,
            Ok(Sealed::Drain) => return Ok(None),
            Ok(Sealed::Waiting(wait)) => return Ok(Some(wait)),
            Err(error) if error.is_transient => return Err(error),
            Err(error) => {
                outbox.queue.remove(start);
                return Err(error);
            }
        };
        let participants = Arc::new(self.core.participants(id).attempt()?);
        outbox.basis = Some(batch.basis);
        for (payload, message) in batch.payloads.into_iter().zip(&outbox.queue[start..]) {
            let mut frame = json!(payload);
            frame["client_msg_id"] = json!(message.client_msg_id);
            let encrypted = Arc::new(Encrypted {
                conversation: id.to_owned(),
                message: message.clone(),
                frame,
                restarts: self.restarts,
                participants: participants.clone(),
                unreachable: batch.unreachable.clone(),
            });
            if self.ciphertexts.insert(payload.ciphertext.0) {
                self.encrypted.push(encrypted.clone());
            }
            outbox.in_flight.push(encrypted);
        }
        Ok(None)
    }

    /// Lets the frames in flight reach the server, and handles their outcomes.
    pub(crate) fn transmit(&mut self, id: &str) -> Result<(), Error> {
        let outbox = self.outboxes.entry(id.to_owned()).or_default();
        let mut rejected = BTreeMap::<String, Vec<String>>::new();
        for sent in std::mem::take(&mut outbox.in_flight) {
            let seq = sent.message.edit_of.map(|seq| format!("/{seq}")).unwrap_or_default();
            let path = format!("/v1/conversations/{id}/messages{seq}");
            let response = self.world.server().request(&self.name, "POST", &path, &sent.frame);
            let message = sent.message.client_msg_id.clone();
            match response {
                _ if self.machine.state().has_crashed => {}
                Ok(_) => {
                    outbox.queue.retain(|it| it.client_msg_id != message);
                    self.acknowledged.push(sent);
                }
                Err(error) if error.is_transient => {}
                Err(error) => rejected.entry(error.code.clone()).or_default().push(message),
            }
        }
        let mut outcome = Ok(());
        for (code, messages) in rejected {
            if !self.core.rejected(id, &messages, &code).attempt()? {
                outbox.queue.retain(|it| !messages.contains(&it.client_msg_id));
                outcome = Err(Error::new(&code, "the message was rejected"));
            }
        }
        outcome
    }

    /// Sends the whole outbox, or returns why it waits.
    pub(crate) fn flush(&mut self, id: &str) -> Result<Option<Wait>, Error> {
        for _ in 0..40 {
            let wait = self.seal(id)?;
            self.transmit(id)?;
            if wait.is_some() || self.outboxes[id].queue.is_empty() {
                return Ok(wait);
            }
        }
        Err(Error::new("stuck", "the outbox does not drain"))
    }

    pub(crate) fn try_send(&mut self, id: &str, message: Outgoing) -> Result<Option<Wait>, Error> {
        self.enqueue(id, message);
        self.flush(id)
    }

    #[track_caller]
    pub(crate) fn send(&mut self, id: &str, body: &str) {
        assert_eq!(self.try_send(id, text(body)), Ok(None));
    }

    /// Adds a message to the outbox, encrypts and empties that, and returns its first frame.
    pub(crate) fn intercept(&mut self, id: &str, message: Outgoing) -> Value {
        self.enqueue(id, message);
        assert_eq!(self.seal(id), Ok(None));
        self.outboxes.remove(id).unwrap().in_flight.pop().unwrap().frame.clone()
    }

    /// Takes the frames that wait at the edge. A new session starts with the latest change.
    pub(crate) fn poll(&mut self, id: &str) -> Value {
        let mut server = self.world.server();
        let conversation = server.at(id);
        let head = conversation.head();
        let after = self.cursors.insert(id.to_owned(), head).map_or(head.ver - 1, |last| {
            let is_known = |frame: &Value| frame["payload"]["epoch"].number() <= last.epoch;
            last.ver.min(conversation.log.partition_point(is_known) as u64)
        });
        conversation.changes(after, usize::MAX)["changes"].take()
    }

    pub(crate) fn listen(&mut self, id: &str) -> Result<(), Error> {
        let frames = self.poll(id);
        self.receive(id, frames.list())
    }

    pub(crate) fn receive(&mut self, id: &str, frames: &[Value]) -> Result<(), Error> {
        if frames.is_empty() {
            return Ok(());
        }
        let change = |frame: &Value| Change {
            kind: frame["type"].text().to_owned(),
            payload: serde_json::value::to_raw_value(&frame["payload"]).unwrap(),
        };
        let changes: Vec<_> = frames.iter().map(change).collect();
        let results = self.core.receive(id, &changes).attempt()?;
        for (frame, opened) in frames.iter().zip(results) {
            self.shown.extend(opened.map(|opened| Shown::new(id, &frame["payload"], opened)));
        }
        Ok(())
    }

    /// Shows a page of history.
    pub(crate) fn open(&mut self, id: &str, page: &Value) -> Result<&[Shown], Error> {
        let listed = page["messages"].list();
        let parse = |message| Message::deserialize(message).unwrap_or_default();
        let messages: Vec<_> = listed.iter().map(parse).collect();
        let results = self.core.open(id, page["ver"].number(), &messages).attempt()?;
        let start = self.shown.len();
        self.shown
            .extend(listed.iter().zip(results).map(|(it, opened)| Shown::new(id, it, opened)));
        Ok(&self.shown[start..])
    }

    /// Returns the text of each message, or its problem in angle brackets.
    #[track_caller]
    pub(crate) fn read(&mut self, id: &str) -> Vec<String> {
        let page = self.world.server().at(id).history(0, usize::MAX);
        let describe = |Shown { opened, .. }: &Shown| match opened.problem {
            Some(problem) => format!("<{}>", problem.kind()),
            None => opened.body.clone(),
        };
        self.open(id, &page).unwrap().iter().map(describe).collect()
    }

    pub(crate) fn status(&self) -> Status {
        self.core.account().done().status
    }

    pub(crate) fn approval_code(&self) -> String {
        self.core.account().done().approval_code.unwrap()
    }

    pub(crate) fn participant(&self, id: &str, user: &str) -> Participant {
        self.core.participants(id).done().into_iter().find(|it| it.user == user).unwrap()
    }

    /// Enters the safety number that another user's device shows.
    pub(crate) fn verify(&self, id: &str, other: &Self) -> bool {
        let number = other.participant(id, &self.name.user).safety_number;
        self.core.verify(&other.name.user, &number).done()
    }

    /// Returns the ranges of messages that are marked as unreadable for a member.
    pub(crate) fn unreadable_for(&self, id: &str, user: &str) -> Vec<(u64, u64)> {
        let all = self.core.unreadable(id).done().into_iter();
        all.filter(|it| it.user == user).flat_map(|it| it.ranges).collect()
    }

    /// Returns the security warnings so far, such as `intruder eve`.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let describe = |notice: &Notice| match notice {
            Notice::IdentityChanged { user } => Some(format!("changed {user}")),
            Notice::Intruder { user, .. } => Some(format!("intruder {user}")),
            Notice::StatusChanged
            | Notice::RecipientsChanged { .. }
            | Notice::Unreadable { .. }
            | Notice::Readable { .. }
            | Notice::Lost { .. }
            | Notice::Imported { .. } => None,
        };
        self.machine.state().notices.iter().filter_map(describe).collect()
    }

    pub(crate) fn has_noticed(&self, notice: &Notice) -> bool {
        self.machine.state().notices.contains(notice)
    }
}

impl Shown {
    fn new(id: &str, message: &Value, opened: Opened) -> Self {
        let sender = message["sender"].text().to_owned();
        Self { conversation: id.to_owned(), seq: message["seq"].number(), sender, opened }
    }
}
