//! Turns the core's I/O into outputs for JavaScript.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use e2ee::{Attachment, Bytes, Error, Guard, Host, Job, Notice, Pending, Request};

use crate::imports::{now_ms, output_json, to_json};
use crate::operations::parse;
use crate::transfer::output;

thread_local! {
    /// The answer for the operation that is being resumed.
    static ANSWER: Cell<Option<Result<String, Error>>> = Cell::default();
}

pub(crate) fn answer(answer: Result<String, Error>) {
    ANSWER.set(Some(answer));
}

/// Suspends the operation until JavaScript has answered. The core awaits one call at a time.
fn call<T: 'static>(
    kind: &'static str,
    argument: String,
    convert: fn(String) -> Result<T, Error>,
) -> Pending<'static, T> {
    let mut argument = Some(argument);
    Box::pin(poll_fn(move |_| match argument.take() {
        Some(argument) => {
            output(kind, argument.as_bytes());
            Poll::Pending
        }
        None => Poll::Ready(ANSWER.take().expect("each call gets one answer").and_then(convert)),
    }))
}

struct Lock(String);

impl Drop for Lock {
    fn drop(&mut self) {
        output_json("unlock", &self.0);
    }
}

pub(crate) struct JavaScript;

impl Host for JavaScript {
    fn request(&self, request: Request) -> Pending<'_, String> {
        call("request", to_json(&request), Ok)
    }

    fn upload(&self, archive: String, key: Bytes) -> Pending<'_, Attachment> {
        call("upload", to_json(&(archive, key)), |file| parse(&file))
    }

    fn download(&self, archive: Attachment) -> Pending<'_, String> {
        call("download", to_json(&archive), Ok)
    }

    /// A value has a prefix, to distinguish an empty one from none.
    fn read(&self, key: String) -> Pending<'_, Option<String>> {
        call("read", to_json(&key), |value| Ok(value.strip_prefix('=').map(str::to_owned)))
    }

    fn keys(&self, prefix: String) -> Pending<'_, Vec<String>> {
        call("keys", to_json(&prefix), |keys| parse(&keys))
    }

    fn write(&self, changes: Vec<(String, Option<String>)>) -> Pending<'_, ()> {
        call("write", to_json(&changes), |_| Ok(()))
    }

    fn lock(&self, name: String) -> Pending<'_, Guard> {
        call::<Guard>("lock", to_json(&name), |name| Ok(Box::new(Lock(name))))
    }

    fn sleep(&self, delay_ms: u64) -> Pending<'_, ()> {
        call("sleep", to_json(&delay_ms), |_| Ok(()))
    }

    fn now_ms(&self) -> u64 {
        now_ms()
    }

    fn schedule(&self, job: Job, delay_ms: u64) {
        output_json("schedule", &(job, delay_ms));
    }

    fn notify(&self, notice: Notice) {
        output_json("notify", &notice);
    }
}
