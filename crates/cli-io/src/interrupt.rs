//! Signals that end a command before it is done.
//!
//! A command that listens has to end by itself. It gives the [`Interrupted`] back as its error, and
//! `main` then dies of the same signal: that is how shells and scripts learn of it.

use std::ffi::c_int;
use std::io;
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signal that ended a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interrupted {
    /// Ctrl-C.
    #[error("ended by SIGINT")]
    Interrupt,
    #[error("ended by SIGTERM")]
    Terminate,
    /// The terminal is gone.
    #[error("ended by SIGHUP")]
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

    /// Ends the process as the signal would have, had nobody listened.
    pub fn die(self) {
        let signal: c_int = self.kind().as_raw_value();
        // It only returns for signals that it does not know; then the process ends with an error.
        let _ = signal_hook::low_level::emulate_default_handler(signal);
    }
}

/// The signals to which a command listens. They no longer end the process.
pub struct Interrupts(Vec<(Interrupted, Signal)>);

impl Interrupts {
    /// Listens from now on.
    ///
    /// # Errors
    /// When a handler cannot be set.
    pub fn listen(signals: &[Interrupted]) -> io::Result<Self> {
        let listen = |&which: &Interrupted| Ok((which, signal(which.kind())?));
        signals.iter().map(listen).collect::<io::Result<_>>().map(Self)
    }

    /// The next one. Cancel safe.
    pub async fn next(&mut self) -> Interrupted {
        std::future::poll_fn(|context| {
            for (which, signal) in &mut self.0 {
                if signal.poll_recv(context).is_ready() {
                    return Poll::Ready(*which);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Sends this process SIGTERM when its stdin closes.
///
/// # Errors
/// When the operating system has no threads.
pub fn terminate_when_stdin_closes() -> io::Result<()> {
    let wait = || {
        // A stdin that cannot be read is as good as closed.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        signal_hook::low_level::raise(signal_hook::consts::SIGTERM)
    };
    std::thread::Builder::new().name("stdin".into()).spawn(wait).map(drop)
}
