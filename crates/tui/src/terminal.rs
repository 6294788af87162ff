//! The terminal, while the whole screen is ours.

use std::io::{self, stdin, stdout};
use std::os::fd::AsRawFd as _;
use std::{panic, process};

use crossterm::cursor::Show;
use crossterm::event::{self, DisableBracketedPaste, EnableBracketedPaste, Event};
use crossterm::execute;
use crossterm::style::Print;
use crossterm::terminal::{
    EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use ratatui::backend::CrosstermBackend;
use ratatui::{DefaultTerminal, Terminal};
use tokio::sync::{mpsc, oneshot};

/// Keys that wait to be handled. When full, they are left in the terminal.
const KEYS_MAX: usize = 1_024;
/// What the runtime of Rust gives for a panic.
const PANICKED: i32 = 101;

/// The whole screen. Dropped, it gives the terminal back as it was.
pub(super) struct Screen(pub(super) DefaultTerminal);

impl Screen {
    /// Takes the terminal.
    ///
    /// # Errors
    /// When it cannot do what a full screen needs.
    pub(super) fn take() -> io::Result<Self> {
        let screen = Self(Terminal::new(CrosstermBackend::new(stdout()))?);
        end_on_panic();
        enable_raw_mode()?;
        execute!(stdout(), EnterAlternateScreen, EnableBracketedPaste)?;
        Ok(screen)
    }

    pub(super) fn ring(&mut self) -> io::Result<()> {
        execute!(self.0.backend_mut(), Print('\x07'))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore();
    }
}

fn restore() {
    // A terminal that is gone needs nothing.
    let _ = execute!(stdout(), DisableBracketedPaste, LeaveAlternateScreen, Show);
    let _ = disable_raw_mode();
}

/// A panic in any task gives the terminal back, so that its message can be read, and ends the
/// program: it would go on drawing into a terminal that is no longer its own.
fn end_on_panic() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        restore();
        before(info);
        process::exit(PANICKED);
    }));
}

/// What is typed, pasted and resized. A thread of its own reads it: the library reads on and on once
/// the terminal is gone (crossterm #793), and would hold up the task that has to notice that.
pub(super) fn keys() -> mpsc::Receiver<io::Result<Event>> {
    let (out, keys) = mpsc::channel(KEYS_MAX);
    tokio::task::spawn_blocking(move || {
        loop {
            let event = event::read();
            let is_last = event.is_err();
            if out.blocking_send(event).is_err() || is_last {
                break;
            }
        }
    });
    keys
}

/// Tells when the terminal is gone, also when no signal says so.
///
/// # Errors
/// When the operating system cannot watch the terminal.
pub(super) fn hangup() -> io::Result<oneshot::Receiver<()>> {
    let mut poll = Poll::new()?;
    let terminal = stdin().as_raw_fd();
    poll.registry().register(&mut SourceFd(&terminal), Token(0), Interest::READABLE)?;
    let (tell, told) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let mut events = Events::with_capacity(1);
        // Each key is an event too; the other thread reads it.
        while !events.iter().any(mio::event::Event::is_read_closed) {
            match poll.poll(&mut events, None) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => break,
                _ => {}
            }
        }
        // The chat may have ended before.
        let _ = tell.send(());
    });
    Ok(told)
}
