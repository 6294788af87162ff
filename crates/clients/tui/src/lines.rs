//! Line mode, for scripts that issue commands and for plain terminals.

use std::time::Duration;

use client::Events;
use control_api::out;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::controller::{Controller, Flow};
use super::model::OutputLine;

/// Time allowed for pending operations after stdin ends.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
/// After the last input line, incoming messages are still printed until none has arrived for this
/// long.
const LINGER: Duration = Duration::from_millis(100);
/// No further input is read while this many messages are in flight.
const SENDING_MAX: usize = 256;

/// Runs until stdin ends or the user quits.
///
/// # Errors
/// Fails if any requested operation failed.
pub(super) async fn run(mut controller: Controller, mut events: Events) -> anyhow::Result<()> {
    let mut stdin = BufReader::new(tokio::io::stdin()).lines();
    // Input must not be run unless the requested conversation has opened.
    controller.exits_on_failure = true;
    loop {
        if controller.exits_on_failure && controller.check_failures().is_err() {
            break;
        }
        controller.exits_on_failure &= controller.is_opening();
        print_output(&mut controller)?;
        controller.mark_read();
        // A line may depend on the outcome of an earlier command.
        let is_busy = controller.is_opening() || controller.is_using_keys();
        let flow = tokio::select! {
            Some(event) = events.next() => controller.on_event(event),
            outcome = controller.next_outcome() => controller.on_outcome(outcome),
            line = stdin.next_line(), if !is_busy && controller.sending() < SENDING_MAX => match line? {
                Some(line) => controller.submit(&line),
                None => break,
            },
        };
        if flow != Flow::Continue {
            break;
        }
    }
    let finished = tokio::time::timeout(FINISH_TIMEOUT, finish(&mut controller, &mut events)).await;
    controller.close().await;
    match finished {
        Ok(received) => received?,
        Err(_) => {
            anyhow::bail!("pending operations did not finish within {} s", FINISH_TIMEOUT.as_secs())
        }
    }
    controller.check_failures()
}

/// Handles events until no operation is pending and no more events arrive.
///
/// # Errors
/// Fails if stdout cannot be written.
pub(super) async fn finish(controller: &mut Controller, events: &mut Events) -> anyhow::Result<()> {
    let mut quiet = false;
    loop {
        print_output(controller)?;
        if controller.is_idle() && quiet {
            return Ok(());
        }
        tokio::select! {
            outcome = controller.next_outcome() => { controller.on_outcome(outcome); }
            Some(event) = events.next() => {
                if controller.on_event(event) != Flow::Continue {
                    return print_output(controller);
                }
            }
            () = tokio::time::sleep(LINGER), if controller.is_idle() => quiet = true,
        }
    }
}

/// Prints the model's pending output.
///
/// # Errors
/// Fails if stdout cannot be written.
pub(super) fn print_output(controller: &mut Controller) -> anyhow::Result<()> {
    // Indent continuation lines, so that a message cannot imitate a message from another user.
    let indented = |body: String| body.replace('\n', "\n      ");
    for output in controller.model.take_output() {
        match output {
            OutputLine::Message { room, time, sender, body } => {
                let room = room.map(|room| format!("[{room}] ")).unwrap_or_default();
                out::line(format_args!("{room}{time} <{sender}> {}", indented(body)))?;
            }
            OutputLine::Delivered { seq, time, body, durability } => {
                let body = indented(body);
                out::line(format_args!("{time} <you> {body}  \u{2713} {seq} {durability}"))?;
            }
            OutputLine::Warning(text) => out::note(format_args!("hearth: {text}")),
            OutputLine::Status(text) => out::line(format_args!("* {text}"))?,
        }
    }
    Ok(())
}
