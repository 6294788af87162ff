//! Runs a program in a pseudo-terminal, using `script` from util-linux.

use std::io::{Read as _, Write as _};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;

use crate::eventually;
use crate::process::Process;

/// A terminal, and the shell command that runs in it.
pub struct Terminal {
    script: Process,
    keyboard: ChildStdin,
    output: Arc<Mutex<Vec<u8>>>,
    /// An interactive `hearth chat` keeps its keys here.
    _data_home: tempfile::TempDir,
}

impl Terminal {
    /// Runs a shell command in a new 80 by 24 terminal. Returns `None` and prints the reason to
    /// stderr if `script` is not installed.
    #[must_use]
    pub fn run(mut environment: Command, command: &str) -> Option<Self> {
        let command = format!("stty rows 24 cols 80; {command}");
        let data_home = tempfile::tempdir().unwrap();
        let script = environment
            .args(["--quiet", "--flush", "--command", &command, "/dev/null"])
            .env("TERM", "xterm-256color")
            .env("XDG_DATA_HOME", data_home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let Ok(mut script) = script else {
            test_cluster::skip("terminal tests require `script` (util-linux)");
            return None;
        };
        let output = Arc::new(Mutex::new(Vec::new()));
        let (mut stdout, captured) =
            (script.stdout.take().expect("the stream is piped"), output.clone());
        thread::spawn(move || {
            let mut chunk = [0; 4096];
            while let Ok(n @ 1..) = stdout.read(&mut chunk) {
                captured.lock().extend_from_slice(&chunk[..n]);
            }
        });
        let keyboard = script.stdin.take().expect("the stream is piped");
        Some(Self { script: Process::new(script), keyboard, output, _data_home: data_home })
    }

    /// Returns all output so far, including control sequences.
    #[must_use]
    pub fn output(&self) -> String {
        let output = self.output.lock();
        String::from_utf8_lossy(&output).into_owned()
    }

    /// Waits until `text` has been printed, and returns the output after it.
    pub async fn wait_for(&self, text: &str) -> String {
        eventually(&format!("{text:?} on the terminal"), || async {
            self.output().split_once(text).map(|(_, rest)| rest.to_owned())
        })
        .await
    }

    /// Types `keys`.
    pub fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).expect("failed to write to the terminal");
    }

    /// Pastes `text` in bracketed paste mode.
    pub fn paste(&mut self, text: &str) {
        self.press(&format!("\x1b[200~{}\x1b[201~", text.replace('\n', "\r")));
    }

    /// Closes the terminal abruptly.
    pub fn close(mut self) {
        self.script.kill().expect("failed to kill the process");
        self.script.wait().expect("failed to wait for the process");
    }
}
