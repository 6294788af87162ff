//! A pipe or a file on stdin: every line is a message, sent in order, each acknowledged before the
//! next is read. So a reader of any length waits instead of filling a queue, and whoever stops it
//! learns how far it came.

use std::fs::File;
use std::io::{IsTerminal as _, stderr, stdin, stdout};
use std::os::fd::AsFd as _;
use std::time::Duration;

use cli_io::interrupt::{Interrupted, Interrupts};
use cli_io::{out, text};
use client::{Event, Events};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader, Stdin};
use tokio::time::{Instant, sleep_until, timeout};
use wire::limits;

use super::controller::{Controller, Flow, SLOWED};
use super::lines::{finish, tell};

/// Given up when the mesh acknowledges nothing for so long. A lost region is back within seconds.
const STALL_MAX: Duration = Duration::from_secs(120);
/// After Ctrl-C, the line that is on its way gets so long.
const LAST_LINE: Duration = Duration::from_secs(2);

/// Sends what stdin has.
///
/// # Errors
/// When a line is no message or is not acknowledged, or a signal ends it. The error says which lines
/// are sent.
pub(super) async fn run(mut controller: Controller, mut events: Events) -> anyhow::Result<()> {
    // SIGHUP keeps its meaning: `nohup` has switched it off.
    let mut interrupts = Interrupts::listen(&[Interrupted::Interrupt, Interrupted::Terminate])?;
    let mut pipe = Pipe::new();
    let sent = tokio::select! {
        sent = pipe.send(&mut controller, &mut events) => sent,
        interrupted = interrupts.next() => Err(interrupted.into()),
    };
    if sent.is_err() && controller.sending() > 0 {
        // Its outcome decides where to go on. The one signal was enough to wait no longer than this.
        let _ = timeout(LAST_LINE, pipe.settle(&mut controller, &mut events)).await;
    }
    pipe.ear.progress.finish_and_clear();
    controller.close().await;
    sent.map_err(|error| error.context(pipe.how_far(controller.sending() > 0)))
}

struct Pipe {
    lines: Lines<Stdin>,
    /// The last line that is acknowledged or empty, from 1.
    done: u64,
    ear: EventReporter,
}

/// Hears what the mesh says, and tells it.
struct EventReporter {
    slowed: bool,
    progress: ProgressBar,
}

impl Pipe {
    fn new() -> Self {
        let lines = Lines::new(tokio::io::stdin());
        Self { lines, done: 0, ear: EventReporter { slowed: false, progress: progress() } }
    }

    async fn send(
        &mut self,
        controller: &mut Controller,
        events: &mut Events,
    ) -> anyhow::Result<()> {
        loop {
            self.settle(controller, events).await?;
            let line = tokio::select! {
                line = self.lines.next() => line?,
                // Others talk while the pipe is silent.
                flow = self.ear.listen(controller, events) => match flow? {
                    Flow::On => continue,
                    Flow::Quit | Flow::Rejected => return controller.judge(),
                },
            };
            match line {
                Some(line) if line.trim().is_empty() => {}
                Some(line) => controller.say(line),
                None => return finish(controller, events).await.and_then(|()| controller.judge()),
            }
        }
    }

    /// Until the conversation is open and the line on its way has its outcome.
    async fn settle(
        &mut self,
        controller: &mut Controller,
        events: &mut Events,
    ) -> anyhow::Result<()> {
        let given_up = Instant::now() + STALL_MAX;
        while controller.is_opening() || controller.sending() > 0 {
            tokio::select! {
                flow = self.ear.listen(controller, events) => if flow? != Flow::On {
                    return controller.judge();
                },
                () = sleep_until(given_up) => anyhow::bail!(
                    "the mesh has acknowledged nothing for {} s",
                    STALL_MAX.as_secs()
                ),
            }
        }
        controller.judge()?;
        self.done = self.lines.number;
        self.ear.progress.set_position(self.lines.bytes);
        self.ear.progress.set_message(format!("{} lines sent", self.done));
        Ok(())
    }

    fn how_far(&self, in_doubt: bool) -> String {
        let next = self.done + 1;
        let sent = match self.done {
            0 => "no line is sent".to_owned(),
            done => format!("lines 1 to {done} are sent"),
        };
        if in_doubt {
            format!("{sent}, line {next} perhaps, no other")
        } else {
            format!("{sent}, none from line {next} on")
        }
    }
}

impl EventReporter {
    /// Takes in one thing that happens. Cancel safe.
    async fn listen(
        &mut self,
        controller: &mut Controller,
        events: &mut Events,
    ) -> anyhow::Result<Flow> {
        let flow = tokio::select! {
            outcome = controller.outcome() => controller.settle(outcome),
            Some(event) = events.next() => match event {
                Event::RateLimited { .. } => {
                    if !std::mem::replace(&mut self.slowed, true) {
                        self.progress.suspend(|| out::note(format_args!("hearth: {SLOWED}")));
                    }
                    Flow::On
                }
                event => controller.event(event),
            },
        };
        self.progress.suspend(|| tell(controller))?;
        Ok(flow)
    }
}

/// Drawn when a person waits: with stdout on the terminal too, the messages themselves show it.
fn progress() -> ProgressBar {
    if !stderr().is_terminal() || stdout().is_terminal() {
        return ProgressBar::hidden();
    }
    // A file has a length, so that the time left can be told.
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

/// The lines of a text that arrives.
struct Lines<R> {
    reader: BufReader<R>,
    /// The beginning of the next line.
    begun: Vec<u8>,
    /// Lines read.
    number: u64,
    bytes: u64,
}

impl<R: AsyncRead + Unpin> Lines<R> {
    fn new(reader: R) -> Self {
        Self { reader: BufReader::new(reader), begun: Vec::new(), number: 0, bytes: 0 }
    }

    /// The next line without its end, whether Unix or Windows wrote it. None after the last. Cancel
    /// safe.
    ///
    /// # Errors
    /// When stdin cannot be read, or the line is not UTF-8 or longer than a message may be.
    async fn next(&mut self) -> anyhow::Result<Option<String>> {
        // A byte order mark and an end of line are no part of the message.
        const LINE_MAX: usize = limits::BODY_BYTES + "\u{feff}\r\n".len();
        let room = (LINE_MAX + 1).saturating_sub(self.begun.len()) as u64;
        (&mut self.reader).take(room).read_until(b'\n', &mut self.begun).await?;
        if self.begun.is_empty() {
            return Ok(None);
        }
        let mut line = std::mem::take(&mut self.begun);
        self.bytes += line.len() as u64;
        let number = self.number + 1;
        let too_long = || {
            anyhow::anyhow!(
                "line {number} is longer than a message may be, {} bytes",
                limits::BODY_BYTES
            )
        };
        if line.len() > LINE_MAX {
            return Err(too_long());
        }
        for end in [b'\n', b'\r'] {
            line.pop_if(|last| *last == end);
        }
        let line = text::decode(line, number)?;
        if line.len() > limits::BODY_BYTES {
            return Err(too_long());
        }
        self.number = number;
        Ok(Some(line))
    }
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
    async fn lines_are_read_as_their_writer_means_them() {
        let (lines, error) = read("\u{feff}one\r\n\n\t/two  \r\nthree".as_bytes()).await;
        assert_eq!(
            (lines, error),
            (vec!["one".into(), "".into(), "\t/two  ".into(), "three".into()], None)
        );
        let most = "é".repeat(limits::BODY_BYTES / 2);
        let (lines, error) = read(format!("{most}\r\n{most}").as_bytes()).await;
        assert_eq!((lines, error), (vec![most.clone(), most], None));
    }

    #[tokio::test]
    async fn a_line_that_is_no_message_is_refused_with_its_number() {
        let (lines, error) = read(b"one\nbad \xff\nthree\n").await;
        assert_eq!((lines.len(), error.unwrap().as_str()), (1, "line 2 is not UTF-8"));
        for long in [limits::BODY_BYTES + 1, limits::BODY_BYTES + 2, 10 * limits::BODY_BYTES] {
            let (lines, error) = read(format!("one\n{}\n", "x".repeat(long)).as_bytes()).await;
            assert!(lines.len() == 1 && error.unwrap().starts_with("line 2 is longer"));
        }
    }

    #[tokio::test]
    async fn a_line_that_arrives_in_pieces_is_one_line() {
        let (mut writer, reader) = tokio::io::duplex(64);
        let mut lines = Lines::new(reader);
        for piece in ["hel", "lo\nyou"] {
            let waited = tokio::time::timeout(Duration::from_millis(1), lines.next()).await;
            assert!(waited.is_err(), "no line has ended");
            tokio::io::AsyncWriteExt::write_all(&mut writer, piece.as_bytes()).await.unwrap();
        }
        assert_eq!(lines.next().await.unwrap().as_deref(), Some("hello"));
        drop(writer);
        assert_eq!(lines.next().await.unwrap().as_deref(), Some("you"));
    }
}
