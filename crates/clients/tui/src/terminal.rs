//! Terminal setup, input and hangup detection for full-screen mode.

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

/// Maximum number of queued input events. When the queue is full, further input stays in the
/// terminal's buffer.
const KEYS_MAX: usize = 1_024;
/// The exit code that Rust uses for a panic.
const PANIC_EXIT_CODE: i32 = 101;

/// The terminal in full-screen mode. Dropping it restores the terminal's previous state.
pub(super) struct Screen(pub(super) DefaultTerminal);

impl Screen {
    /// Switches the terminal to full-screen mode.
    ///
    /// # Errors
    /// Fails if the terminal does not support the required modes.
    pub(super) fn enter() -> io::Result<Self> {
        let screen = Self(Terminal::new(CrosstermBackend::new(stdout()))?);
        exit_on_panic();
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
    // Ignore errors, because a closed terminal does not need restoring.
    let _ = execute!(stdout(), DisableBracketedPaste, LeaveAlternateScreen, Show);
    let _ = disable_raw_mode();
}

/// Installs a panic hook that restores the terminal, so that the panic message is readable, and
/// exits. Otherwise the remaining tasks would keep drawing on the restored terminal.
fn exit_on_panic() {
    let previous_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        restore();
        previous_hook(info);
        process::exit(PANIC_EXIT_CODE);
    }));
}

/// Returns a channel of key, paste and resize events. They are read on a dedicated thread, because
/// crossterm loops forever once the terminal is closed and would block the task that has to detect
/// the hangup (<https://github.com/crossterm-rs/crossterm/issues/793>).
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

/// Returns a receiver that completes when the terminal is closed, even if no signal is delivered.
///
/// # Errors
/// Fails if the operating system cannot poll the terminal.
pub(super) fn hangup() -> io::Result<oneshot::Receiver<()>> {
    let mut poll = Poll::new()?;
    let terminal = stdin().as_raw_fd();
    poll.registry().register(&mut SourceFd(&terminal), Token(0), Interest::READABLE)?;
    let (notify_tx, notify_rx) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let mut events = Events::with_capacity(1);
        // Key presses also wake the poll. The input thread reads them.
        while !events.iter().any(mio::event::Event::is_read_closed) {
            match poll.poll(&mut events, None) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => break,
                _ => {}
            }
        }
        // The client may already have exited.
        let _ = notify_tx.send(());
    });
    Ok(notify_rx)
}
