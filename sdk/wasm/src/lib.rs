//! The encryption core as a WebAssembly module, driven by sdk/typescript/src/mls/core.ts.
//!
//! An instance is one device. Each operation is a coroutine, which runs until it outputs its result
//! or one call to the host, and is resumed with the answer. Arguments and results are JSON.

mod host;
mod imports;
mod operations;
mod transfer;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};

use e2ee::Pending;

use self::imports::{input_text, output_json};
use self::transfer::output;

thread_local! {
    static SUSPENDED: RefCell<BTreeMap<u32, Pending<'static, String>>> = RefCell::default();
}

/// Starts an operation. The input is an array of its name and its arguments.
#[unsafe(no_mangle)]
pub extern "C" fn start(task: u32) {
    poll(task, Box::pin(operations::run(input_text())));
}

/// Continues an operation. The input is the answer to its call, or an error.
#[unsafe(no_mangle)]
pub extern "C" fn resume(task: u32, has_failed: bool) {
    let text = input_text();
    host::answer(if has_failed { operations::parse(&text).and_then(Err) } else { Ok(text) });
    poll(task, SUSPENDED.with_borrow_mut(|all| all.remove(&task)).expect("the task is suspended"));
}

fn poll(task: u32, mut operation: Pending<'static, String>) {
    match operation.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Ok(json)) => output("result", json.as_bytes()),
        Poll::Ready(Err(error)) => output_json("error", &error),
        Poll::Pending => drop(SUSPENDED.with_borrow_mut(|all| all.insert(task, operation))),
    }
}
