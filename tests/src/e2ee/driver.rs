//! Devices in other processes, such as those of the TypeScript SDK.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::Offline;
use crate::HANG_TIMEOUT;

/// A process that answers each JSON line with one JSON line.
pub struct Driver {
    process: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Driver {
    pub fn start(command: &mut Command) -> Self {
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Self { answers: BufReader::new(process.stdout.take().unwrap()).lines(), process }
    }

    /// Connects a new device that uses the TypeScript SDK.
    pub async fn typescript(device: &Offline) -> Self {
        Self::typescript_of(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), device).await
    }

    /// Like [`Driver::typescript`], with the SDK of another source tree.
    pub async fn typescript_of(
        source: &Path,
        Offline { user, token, edges, .. }: &Offline,
    ) -> Self {
        let script = source.join("tests/conformance/drivers/mls.js");
        let mut driver = Self::start(Command::new("node").arg(script));
        driver.ok(json!({"do": "connect", "user": user, "token": token, "edges": edges})).await;
        driver
    }

    pub async fn ask(&mut self, command: &Value) -> Value {
        self.process
            .stdin
            .as_mut()
            .unwrap()
            .write_all(format!("{command}\n").as_bytes())
            .await
            .unwrap();
        let answer = tokio::time::timeout(2 * HANG_TIMEOUT, self.answers.next_line()).await;
        let answer = answer.unwrap_or_else(|_| panic!("no answer to {command}")).unwrap();
        serde_json::from_str(&answer.expect("the driver is running")).unwrap()
    }

    pub async fn ok(&mut self, command: Value) -> Value {
        let answer = self.ask(&command).await;
        assert_eq!(answer["ok"], true, "{command}: {answer}");
        answer
    }
}
