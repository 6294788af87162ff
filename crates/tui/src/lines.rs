//! One line at a time: for scripts that give commands, and for plain terminals.

use std::time::Duration;

use cli_io::out;
use client::Events;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::controller::{Controller, Flow};
use super::model::OutputLine;

/// After the end of stdin, what is under way gets so long.
const FINISH: Duration = Duration::from_secs(60);
/// After the last line of a pipe, what others say right then is still shown.
const LINGER: Duration = Duration::from_millis(100);
/// While so many messages are on their way, no further line is read.
const SENDING_MAX: usize = 256;

/// Talks until stdin ends or the user leaves.
///
/// # Errors
/// When anything that was asked for could not be done.
pub(super) async fn run(mut controller: Controller, mut events: Events) -> anyhow::Result<()> {
    let mut stdin = BufReader::new(tokio::io::stdin()).lines();
    loop {
        tell(&mut controller)?;
        controller.seen();
        let flow = tokio::select! {
            Some(event) = events.next() => controller.event(event),
            outcome = controller.outcome() => controller.settle(outcome),
            line = stdin.next_line(), if !controller.is_opening() && controller.sending() < SENDING_MAX => match line? {
                Some(line) => controller.enter(&line),
                None => break,
            },
        };
        if flow != Flow::On {
            break;
        }
    }
    let finished = tokio::time::timeout(FINISH, finish(&mut controller, &mut events)).await;
    controller.close().await;
    match finished {
        Ok(told) => told?,
        Err(_) => anyhow::bail!("not everything was done within {} s", FINISH.as_secs()),
    }
    controller.judge()
}

/// Until nothing is under way and nobody says anything.
///
/// # Errors
/// When stdout cannot be written.
pub(super) async fn finish(controller: &mut Controller, events: &mut Events) -> anyhow::Result<()> {
    let mut quiet = false;
    loop {
        tell(controller)?;
        if controller.is_idle() && quiet {
            return Ok(());
        }
        tokio::select! {
            outcome = controller.outcome() => { controller.settle(outcome); }
            Some(event) = events.next() => {
                if controller.event(event) != Flow::On {
                    return tell(controller);
                }
            }
            () = tokio::time::sleep(LINGER), if controller.is_idle() => quiet = true,
        }
    }
}

/// Prints what happened.
///
/// # Errors
/// When stdout cannot be written.
pub(super) fn tell(controller: &mut Controller) -> anyhow::Result<()> {
    // Further lines of a message are indented: none can pass for a message of somebody else.
    let indented = |body: String| body.replace('\n', "\n      ");
    for news in controller.model.news() {
        match news {
            OutputLine::Message { room, time, sender, body } => {
                let room = room.map(|room| format!("[{room}] ")).unwrap_or_default();
                out::line(format_args!("{room}{time} <{sender}> {}", indented(body)))?;
            }
            OutputLine::Delivered { seq, time, body, durability } => {
                let body = indented(body);
                out::line(format_args!("{time} <you> {body}  \u{2713} {seq} {durability}"))?;
            }
            OutputLine::Aside(text) => out::line(format_args!("* {text}"))?,
        }
    }
    Ok(())
}
