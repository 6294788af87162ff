//! Handles signals that interrupt a command.
//!
//! A command that listens for signals must stop by itself and return [`Interrupted`] as its error.
//! `main` then terminates the process with the same signal, so that shells and scripts see the
//! cause.

use std::ffi::c_int;
use std::io;
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signal that interrupted a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interrupted {
    /// Ctrl-C.
    #[error("interrupted by SIGINT")]
    Interrupt,
    #[error("interrupted by SIGTERM")]
    Terminate,
    /// The terminal was closed.
    #[error("interrupted by SIGHUP")]
    Hangup,
}

impl Interrupted {
    fn kind(self) -> SignalKind {
        match self {
            Self::Interrupt => SignalKind::interrupt(),
            Self::Terminate => SignalKind::terminate(),
            Self::Hangup => SignalKind::hangup(),
        }
    }

    /// Terminates the process as the signal's default handler would.
    pub fn terminate_process(self) {
        let signal: c_int = self.kind().as_raw_value();
        // This returns only for an unknown signal. The process then exits with an error code.
        let _ = signal_hook::low_level::emulate_default_handler(signal);
    }
}

/// The signals that a command handles. They no longer terminate the process.
pub struct Interrupts(Vec<(Interrupted, Signal)>);

impl Interrupts {
    /// Installs handlers for `signals`.
    ///
    /// # Errors
    /// Fails if a handler cannot be installed.
    pub fn listen(signals: &[Interrupted]) -> io::Result<Self> {
        let listen = |&cause: &Interrupted| Ok((cause, signal(cause.kind())?));
        signals.iter().map(listen).collect::<io::Result<_>>().map(Self)
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Interrupted {
        std::future::poll_fn(|context| {
            for (cause, signal) in &mut self.0 {
                if signal.poll_recv(context).is_ready() {
                    return Poll::Ready(*cause);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Sends SIGTERM to this process when its stdin closes.
///
/// # Errors
/// Fails if a thread cannot be spawned.
pub fn terminate_when_stdin_closes() -> io::Result<()> {
    let wait = || {
        // Treat a read error like the end of the input.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        signal_hook::low_level::raise(signal_hook::consts::SIGTERM)
    };
    std::thread::Builder::new().name("stdin".into()).spawn(wait).map(drop)
}
