//! Pipe mode: every line on stdin is a message. Each line is acknowledged before the next is read,
//! so input of any length is sent in order with backpressure, and an interrupted run can report
//! exactly which lines were sent.

use std::fs::File;
use std::io::{IsTerminal as _, stderr, stdin, stdout};
use std::os::fd::AsFd as _;
use std::time::Duration;

use client::{Event, Events};
use control_api::interrupt::{Interrupted, Interrupts};
use control_api::{out, text};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::io::{AsyncRead, Stdin};
use tokio::time::{Instant, sleep_until, timeout};
use wire::limits;

use super::controller::{Controller, Flow, RATE_LIMIT_NOTICE};
use super::line_reader::LineReader;
use super::lines::{finish, print_output};

/// The command fails if no ack arrives for this long. Failover from a lost region takes only
/// seconds.
const STALL_MAX: Duration = Duration::from_secs(120);
/// Time to wait after Ctrl-C for the ack of the line in flight.
const LAST_ACK_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends every line from stdin.
///
/// # Errors
/// Fails if a line is not a valid message or is not acknowledged, or if a signal interrupts the
/// command. The error states which lines were sent.
pub(super) async fn run(mut controller: Controller, mut events: Events) -> anyhow::Result<()> {
    // SIGHUP is not handled, because a handler would override `nohup`.
    let mut interrupts = Interrupts::listen(&[Interrupted::Interrupt, Interrupted::Terminate])?;
    controller.exits_on_failure = true;
    let mut pipe = Pipe::new();
    let sent = tokio::select! {
        sent = pipe.send(&mut controller, &mut events) => sent,
        interrupted = interrupts.next() => Err(interrupted.into()),
    };
    if sent.is_err() && controller.sending() > 0 {
        // The outcome of the line in flight determines where to resume. The wait is short, so that
        // one signal is enough to stop the command.
        let _ = timeout(LAST_ACK_TIMEOUT, pipe.wait_for_ack(&mut controller, &mut events)).await;
    }
    pipe.reporter.progress.finish_and_clear();
    controller.close().await;
    sent.map_err(|error| error.context(pipe.resume_hint(controller.sending() > 0)))
}

struct Pipe {
    lines: Lines<Stdin>,
    /// Number of the last line that was acknowledged or empty, starting at 1.
    done: u64,
    reporter: EventReporter,
}

/// Receives events from the mesh and prints them.
struct EventReporter {
    rate_limit_shown: bool,
    progress: ProgressBar,
}

impl Pipe {
    fn new() -> Self {
        let lines = Lines::new(tokio::io::stdin());
        Self {
            lines,
            done: 0,
            reporter: EventReporter { rate_limit_shown: false, progress: progress() },
        }
    }

    async fn send(
        &mut self,
        controller: &mut Controller,
        events: &mut Events,
    ) -> anyhow::Result<()> {
        let mut is_first = true;
        loop {
            self.wait_for_ack(controller, events).await?;
            let line = tokio::select! {
                line = self.lines.next() => line?,
                // Keep handling incoming messages while waiting for input.
                flow = self.reporter.handle_next(controller, events) => match flow? {
                    Flow::Continue => continue,
                    Flow::Quit | Flow::Rejected => return controller.check_failures(),
                },
            };
            match line {
                Some(line) if line.trim().is_empty() => {}
                Some(line) => {
                    if std::mem::take(&mut is_first) {
                        controller.await_recipients().await?;
                    }
                    controller.send_text(line);
                }
                None => {
                    return finish(controller, events)
                        .await
                        .and_then(|()| controller.check_failures());
                }
            }
        }
    }

    /// Waits until the conversation is open and the line in flight has been acknowledged or
    /// rejected.
    async fn wait_for_ack(
        &mut self,
        controller: &mut Controller,
        events: &mut Events,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + STALL_MAX;
        while controller.is_opening() || controller.is_using_keys() || controller.sending() > 0 {
            tokio::select! {
                flow = self.reporter.handle_next(controller, events) => if flow? != Flow::Continue {
                    return controller.check_failures();
                },
                () = sleep_until(deadline) => anyhow::bail!(
                    "no acknowledgement from the mesh for {} s",
                    STALL_MAX.as_secs()
                ),
            }
        }
        controller.check_failures()?;
        self.done = self.lines.number;
        self.reporter.progress.set_position(self.lines.reader.bytes);
        self.reporter.progress.set_message(format!("{} lines sent", self.done));
        Ok(())
    }

    fn resume_hint(&self, in_doubt: bool) -> String {
        let next = self.done + 1;
        let sent = match self.done {
            0 => "no lines were sent".to_owned(),
            done => format!("lines 1 to {done} were sent"),
        };
        if in_doubt {
            format!("{sent}; line {next} may have been sent, but no later line was")
        } else {
            format!("{sent}; resume from line {next}")
        }
    }
}

impl EventReporter {
    /// Handles one event or task outcome. Cancel safe.
    async fn handle_next(
        &mut self,
        controller: &mut Controller,
        events: &mut Events,
    ) -> anyhow::Result<Flow> {
        let flow = tokio::select! {
            outcome = controller.next_outcome() => controller.on_outcome(outcome),
            Some(event) = events.next() => match event {
                Event::RateLimited { .. } => {
                    if !std::mem::replace(&mut self.rate_limit_shown, true) {
                        self.progress.suspend(|| out::note(format_args!("hearth: {RATE_LIMIT_NOTICE}")));
                    }
                    Flow::Continue
                }
                event => controller.on_event(event),
            },
        };
        self.progress.suspend(|| print_output(controller))?;
        Ok(flow)
    }
}

/// Returns a progress bar that is visible only if stderr is a terminal and stdout is not. If stdout
/// is a terminal, the printed messages already show the progress.
fn progress() -> ProgressBar {
    if !stderr().is_terminal() || stdout().is_terminal() {
        return ProgressBar::hidden();
    }
    // A regular file has a known length, so the remaining time can be estimated.
    let file = stdin().as_fd().try_clone_to_owned().and_then(|stdin| File::from(stdin).metadata());
    let bytes = file.ok().filter(std::fs::Metadata::is_file).map(|file| file.len());
    let (bar, template) = match bytes {
        Some(bytes) => {
            (ProgressBar::new(bytes), "{elapsed_precise} {bar:30} {percent} %  {msg}, {eta} left")
        }
        None => (ProgressBar::new_spinner(), "{elapsed_precise} {spinner} {msg}"),
    };
    bar.enable_steady_tick(Duration::from_millis(250));
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// Reads lines incrementally from a stream.
pub(super) struct Lines<R> {
    reader: LineReader<R>,
    /// Number of lines read.
    pub(super) number: u64,
}

impl<R: AsyncRead + Unpin> Lines<R> {
    pub(super) fn new(reader: R) -> Self {
        Self { reader: LineReader::new(reader), number: 0 }
    }

    /// Returns the next line without its terminator, or `None` at the end of the input. Cancel safe.
    ///
    /// # Errors
    /// Fails if stdin cannot be read, or the line is not UTF-8 or exceeds the message size limit.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<String>> {
        // A byte order mark does not count towards the message size.
        const LINE_MAX: usize = limits::BODY_BYTES + "\u{feff}".len();
        let Some(line) = self.reader.next(LINE_MAX).await? else { return Ok(None) };
        let number = self.number + 1;
        let too_long = || {
            anyhow::anyhow!(
                "line {number} is longer than the message limit of {} bytes",
                limits::BODY_BYTES
            )
        };
        if line.len() > LINE_MAX {
            return Err(too_long());
        }
        let line = text::decode(line, number)?;
        if line.len() > limits::BODY_BYTES {
            return Err(too_long());
        }
        anyhow::ensure!(
            !has_secret_code(&line),
            "line {number} has a secret code, and would be sent as a message; add --plain to run commands"
        );
        self.number = number;
        Ok(Some(line))
    }
}

/// Recognizes a command with a recovery code or an approval code.
fn has_secret_code(line: &str) -> bool {
    let Some((command, code)) = line.trim().split_once(' ') else { return false };
    let length = code.chars().filter(char::is_ascii_alphanumeric).count();
    matches!((command, length), ("/restore", 32) | ("/approve", 16))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(bytes: &[u8]) -> (Vec<String>, Option<String>) {
        let (mut lines, mut read) = (Lines::new(bytes), Vec::new());
        loop {
            match lines.next().await {
                Ok(Some(line)) => read.push(line),
                Ok(None) => return (read, None),
                Err(error) => return (read, Some(error.to_string())),
            }
        }
    }

    #[tokio::test]
    async fn line_endings_and_byte_order_marks_are_removed() {
        let (lines, error) = read("\u{feff}one\r\n\n\t/two  \r\nthree".as_bytes()).await;
        assert_eq!(
            (lines, error),
            (vec!["one".into(), "".into(), "\t/two  ".into(), "three".into()], None)
        );
        let longest = "é".repeat(limits::BODY_BYTES / 2);
        let (lines, error) = read(format!("{longest}\r\n{longest}").as_bytes()).await;
        assert_eq!((lines, error), (vec![longest.clone(), longest], None));
    }

    #[tokio::test]
    async fn an_invalid_input_line_is_rejected_with_its_number() {
        let (lines, error) = read(b"one\nbad \xff\nthree\n").await;
        assert_eq!((lines.len(), error.unwrap().as_str()), (1, "line 2 is not UTF-8"));
        for long in [limits::BODY_BYTES + 1, limits::BODY_BYTES + 2, 10 * limits::BODY_BYTES] {
            let (lines, error) = read(format!("one\n{}\n", "x".repeat(long)).as_bytes()).await;
            assert!(lines.len() == 1 && error.unwrap().starts_with("line 2 is longer"));
        }
    }

    #[tokio::test]
    async fn a_recovery_code_is_not_sent_as_a_message() {
        let input = format!("/restore it\n/restore {}\n", ["ABCD"; 8].join("-"));
        let (lines, error) = read(input.as_bytes()).await;
        assert!(lines == ["/restore it"] && error.unwrap().starts_with("line 2 has a secret"));
    }

    #[tokio::test]
    async fn a_line_that_arrives_in_pieces_is_one_line() {
        let (mut writer, reader) = tokio::io::duplex(64);
        let mut lines = Lines::new(reader);
        for piece in ["hel", "lo\nyou"] {
            let waited = tokio::time::timeout(Duration::from_millis(1), lines.next()).await;
            assert!(waited.is_err(), "no line is complete yet");
            tokio::io::AsyncWriteExt::write_all(&mut writer, piece.as_bytes()).await.unwrap();
        }
        assert_eq!(lines.next().await.unwrap().as_deref(), Some("hello"));
        drop(writer);
        assert_eq!(lines.next().await.unwrap().as_deref(), Some("you"));
    }

    #[tokio::test]
    async fn a_carriage_return_ends_a_line() {
        let (lines, error) = read(b"one\rtwo\r\rthree\r\nfour\r").await;
        assert_eq!((lines.join("|"), error), ("one|two||three|four".to_owned(), None));
    }
}
