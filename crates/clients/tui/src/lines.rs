//! Line mode, for scripts that issue commands and for plain terminals.

use std::io::IsTerminal as _;
use std::time::Duration;

use client::Events;
use control_api::{out, text};
use tokio::time::{Instant, sleep_until};

use super::controller::{Controller, Flow};
use super::input::Input;
use super::line_reader::LineReader;
use super::model::OutputLine;

/// Time allowed for pending operations after stdin ends, or for their next step before a command.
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
    let (mut stdin, mut number) = (LineReader::new(tokio::io::stdin()), 0);
    let is_script = !std::io::stdin().is_terminal();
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
            line = stdin.next(usize::MAX), if !is_busy && controller.sending() < SENDING_MAX => {
                let Some(line) = line? else { break };
                number += 1;
                let line = text::decode(line, number)?;
                if is_script && Input::parse(&line).refers_to_messages() {
                    submit_when_idle(&mut controller, &mut events, &line).await?
                } else {
                    controller.submit(&line)
                }
            }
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

/// Runs a command once the history is loaded and all earlier lines have taken effect. Unlike a
/// person, a script cannot see when that is.
async fn submit_when_idle(
    controller: &mut Controller,
    events: &mut Events,
    line: &str,
) -> anyhow::Result<Flow> {
    controller.import_history();
    let mut deadline = Instant::now() + FINISH_TIMEOUT;
    loop {
        print_output(controller)?;
        let is_idle = controller.is_idle();
        let flow = tokio::select! {
            // An event that has already arrived may start another operation.
            biased;
            outcome = controller.next_outcome() => {
                deadline = Instant::now() + FINISH_TIMEOUT;
                controller.on_outcome(outcome)
            }
            () = sleep_until(deadline) => {
                controller.fail(format!(
                    "the remaining input was not run, because earlier operations made no progress \
                     for {} s",
                    FINISH_TIMEOUT.as_secs()
                ));
                Flow::Quit
            }
            Some(event) = events.next() => controller.on_event(event),
            () = std::future::ready(()), if is_idle => return Ok(controller.submit(line)),
        };
        if flow != Flow::Continue {
            return Ok(flow);
        }
    }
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
