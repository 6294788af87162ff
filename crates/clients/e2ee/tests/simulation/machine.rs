//! A host in memory. Every call completes at once, or never if the machine has crashed.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{pending, ready};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use hearth_e2ee::{Attachment, Bytes, Error, Guard, Host, Job, Notice, Pending, Request};
use mls_member::crypto::random;

use crate::encoding::{Field, Name};
use crate::random::Random;
use crate::world::World;

/// More calls than this while a lock is held count as an endless loop.
const CALLS_MAX: usize = 20_000;

pub(crate) type Storage = BTreeMap<String, String>;

#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) world: World,
    name: Name,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) storage: Storage,
    /// The waiting jobs, and when they are due.
    pub(crate) jobs: BTreeMap<Job, u64>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) requests: usize,
    pub(crate) clock_error_ms: i64,
    pub(crate) fault: Option<Fault>,
    pub(crate) has_crashed: bool,
    /// Runs after this many further requests, to race with the operation that makes them.
    pub(crate) race: Option<(usize, Box<dyn FnOnce() + Send>)>,
    locks: BTreeSet<String>,
    calls: usize,
}

/// A failure of one call, which may have had all, part or none of its effect.
pub(crate) struct Fault {
    pub(crate) calls_before: usize,
    /// Otherwise the call returns a transient error.
    pub(crate) is_crash: bool,
    pub(crate) random: Random,
}

impl Machine {
    pub(crate) fn new(world: &World, name: &Name) -> Self {
        Self { world: world.clone(), name: name.clone(), state: Arc::default() }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a call that has `parts` effects. `perform` gets the number of those to carry out.
    fn call<T: Send + 'static>(
        &self,
        parts: usize,
        perform: impl FnOnce(usize) -> Result<T, Error>,
    ) -> Pending<'_, T> {
        let mut state = self.state();
        if state.has_crashed {
            return Box::pin(pending());
        }
        state.calls = if state.locks.is_empty() { 0 } else { state.calls + 1 };
        assert!(state.calls < CALLS_MAX, "an operation of {:?} does not end", self.name);
        let fault = state.fault.take_if(|fault| counts_down(&mut fault.calls_before));
        state.has_crashed = fault.as_ref().is_some_and(|fault| fault.is_crash);
        drop(state);
        let Some(mut fault) = fault else { return Box::pin(ready(perform(parts))) };
        if let done @ 1.. = fault.random.below(parts + 1) {
            drop(perform(done));
        }
        if fault.is_crash { Box::pin(pending()) } else { Box::pin(ready(Err(interrupted()))) }
    }
}

fn counts_down(remaining: &mut usize) -> bool {
    std::mem::replace(remaining, remaining.saturating_sub(1)) == 0
}

pub(crate) fn interrupted() -> Error {
    Error::new("interrupted", "the outcome is unknown").transient(true)
}

impl Host for Machine {
    fn request(&self, request: Request) -> Pending<'_, String> {
        self.state().requests += 1;
        let race = self.state().race.take_if(|(before, _)| counts_down(before));
        if let Some((_, rival)) = race {
            rival();
        }
        let body = serde_json::from_str(request.body.as_deref().unwrap_or("null")).unwrap();
        self.call(1, |_| {
            let mut server = self.world.server();
            Ok(server.request(&self.name, request.method, &request.path, &body)?.to_string())
        })
    }

    fn upload(&self, archive: String, key: Bytes) -> Pending<'_, Attachment> {
        self.call(1, |_| {
            let media_id = crate::encoding::base64(&random(9)).text().to_owned();
            self.world.server().files.insert(media_id.clone(), (key.clone(), archive));
            Ok(Attachment { media_id, key, ..Attachment::default() })
        })
    }

    fn download(&self, archive: Attachment) -> Pending<'_, String> {
        self.call(1, |_| {
            let file = self.world.server().files.get(&archive.media_id).cloned();
            let file = file.filter(|(key, _)| *key == archive.key);
            Ok(file.ok_or_else(|| Error::new("not_found", "no such file"))?.1)
        })
    }

    fn read(&self, key: String) -> Pending<'_, Option<String>> {
        self.call(1, |_| Ok(self.state().storage.get(&key).cloned()))
    }

    fn keys(&self, prefix: String) -> Pending<'_, Vec<String>> {
        let matches = |key: &&String| key.starts_with(&prefix);
        self.call(1, |_| Ok(self.state().storage.keys().rev().filter(matches).cloned().collect()))
    }

    fn write(&self, changes: Vec<(String, Option<String>)>) -> Pending<'_, ()> {
        self.call(changes.len(), |done| {
            for (key, value) in changes.into_iter().take(done) {
                assert!(key.chars().all(|it| it.is_ascii_alphanumeric() || "-_/".contains(it)));
                match value {
                    Some(value) => self.state().storage.insert(key, value),
                    None => self.state().storage.remove(&key),
                };
            }
            Ok(())
        })
    }

    fn lock(&self, name: String) -> Pending<'_, Guard> {
        self.call(1, |_| {
            assert!(self.state().locks.insert(name.clone()), "deadlock on {name}");
            Ok(Box::new(Lock { machine: self.clone(), name }) as Guard)
        })
    }

    fn sleep(&self, _: u64) -> Pending<'_, ()> {
        self.call(1, |_| Ok(()))
    }

    fn now_ms(&self) -> u64 {
        self.world.now_ms().saturating_add_signed(self.state().clock_error_ms)
    }

    fn schedule(&self, job: Job, delay_ms: u64) {
        let due_ms = self.world.now_ms() + delay_ms;
        self.state().jobs.entry(job).and_modify(|it| *it = due_ms.min(*it)).or_insert(due_ms);
    }

    fn notify(&self, notice: Notice) {
        self.state().notices.push(notice);
    }
}

struct Lock {
    machine: Machine,
    name: String,
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.machine.state().locks.remove(&self.name);
    }
}

/// The executor.
pub(crate) trait Operation<T>: Sized {
    /// Runs until the operation ends or its machine crashes.
    fn attempt(self) -> Result<T, Error>;

    #[track_caller]
    fn done(self) -> T {
        self.attempt().unwrap()
    }

    #[track_caller]
    fn error_code(self) -> String {
        self.attempt().map(drop).unwrap_err().code.clone()
    }
}

impl<T> Operation<T> for Pending<'_, T> {
    fn attempt(mut self) -> Result<T, Error> {
        match self.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(interrupted()),
        }
    }
}
