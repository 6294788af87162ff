//! Follow mode: prints the messages of an encrypted conversation as JSON lines, and sends the lines
//! of a piped stdin.
//!
//! The last printed `seq` is kept with the device's keys. It is written after the line, so a crash
//! can repeat one message but never skips one.

use std::convert::Infallible;
use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use client::e2ee::{Device, DeviceError};
use client::{Client, Event, Events, Http, HttpError};
use control_api::interrupt::{Interrupted, Interrupts};
use control_api::out;
use control_api::text::sanitize;
use serde_json::{Value, json};
use wire::{ConversationId, UserId};

use super::encrypted;
use super::model::explain;
use super::pipe::Lines;

/// Runs until a signal arrives or stdout is closed.
///
/// # Errors
/// Fails if the conversation cannot be opened, a line cannot be sent, or the session is rejected.
pub(super) async fn run(
    mut options: client::Options,
    user: &UserId,
    key_dir: &Path,
    target: String,
) -> anyhow::Result<()> {
    let group = encrypted::open(Http::new(&options), target).await;
    let group = group.context("failed to open the conversation")?;
    let id = group.conversation_id;
    let output = Output { id, cursor: key_dir.join(format!("followed-{id}")), last_note: None };
    let printed = std::fs::read_to_string(&output.cursor).ok().and_then(|it| it.parse().ok());
    let own_row = group.members.iter().find(|member| member.user_id == user.as_str());
    let after = printed.unwrap_or(own_row.map_or(0, |row| row.joined_seq.saturating_sub(1)));
    options.cursors.insert(id, after);
    let (client, events) = Client::connect(options);
    client.follow(id, after)?;
    let device = client.device().context("--follow requires --encrypted")?;
    let mut interrupts = Interrupts::listen(&[Interrupted::Interrupt, Interrupted::Terminate])?;
    let result = tokio::select! {
        printed = output.print_all(events) => printed,
        Err(error) = join_and_send(&client, device, id) => Err(error),
        interrupted = interrupts.next() => Err(interrupted.into()),
    };
    client.close().await;
    result
}

async fn join_and_send(
    client: &Client,
    device: &Device,
    id: ConversationId,
) -> anyhow::Result<Infallible> {
    loop {
        let entered = async {
            device.publish_key_packages().await?;
            encrypted::enter(device.clone(), id).await
        };
        match Box::pin(entered).await {
            Ok(lines) => break lines.iter().for_each(|it| out::note(format_args!("hearth: {it}"))),
            Err(
                error @ (DeviceError::NotJoined
                | DeviceError::Contended
                | DeviceError::Http(HttpError::TimedOut { .. })),
            ) => out::note(format_args!("hearth: {error}")),
            Err(error) => return Err(error).context("failed to join the conversation"),
        }
    }
    // Reading a terminal would stop the process if it runs in the background.
    if !std::io::stdin().is_terminal() {
        let (mut lines, mut is_first) = (Lines::new(tokio::io::stdin()), true);
        while let Some(line) = lines.next().await? {
            if line.trim().is_empty() {
                continue;
            }
            if std::mem::take(&mut is_first) {
                Box::pin(encrypted::await_recipients(device, id)).await?;
            }
            client
                .send(id, line)
                .await
                .with_context(|| format!("line {} was not sent", lines.number))?;
        }
    }
    std::future::pending().await
}

struct Output {
    id: ConversationId,
    cursor: PathBuf,
    /// A run of messages that cannot be decrypted for the same reason is reported once.
    last_note: Option<String>,
}

impl Output {
    async fn print_all(mut self, mut events: Events) -> anyhow::Result<()> {
        while let Some(event) = events.next().await {
            match self.handle(event) {
                Ok(None) => {}
                Ok(Some(why)) => anyhow::bail!("{}", sanitize(&why)),
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Returns the reason if the client has stopped.
    fn handle(&mut self, event: Event) -> std::io::Result<Option<String>> {
        match event {
            Event::Message { conversation, message } if conversation == self.id => {
                let (sender, seq, body) = (&message.sender, message.seq, &message.content.body);
                if !message.deleted {
                    let mut line = json!({"sender": sender, "seq": seq, "body": body});
                    if !message.content.attachments.is_empty() {
                        line["attachments"] = json!(message.content.attachments);
                    }
                    self.print(&line, message.body_kind.as_deref())?;
                }
                self.save(seq)?;
            }
            Event::Edited { conversation, edit } if conversation == self.id => {
                let (sender, seq, body) = (&edit.sender, edit.seq, &edit.content.body);
                let line = json!({"sender": sender, "seq": seq, "body": body, "edited": true});
                self.print(&line, edit.body_kind.as_deref())?;
            }
            Event::Rewound { conversation, seq } if conversation == self.id => self.save(seq)?,
            Event::DevicesChanged { conversation, user } if conversation == self.id => {
                out::note(format_args!("hearth: {}", encrypted::change_warning(&user)));
            }
            Event::Left { conversation, .. } if conversation == self.id => {
                out::note("hearth: you are no longer in this conversation");
            }
            Event::Closed { why } => return Ok(Some(why)),
            _ => {}
        }
        Ok(None)
    }

    fn print(&mut self, line: &Value, body_kind: Option<&str>) -> std::io::Result<()> {
        let previous = std::mem::replace(&mut self.last_note, body_kind.map(explain));
        match &self.last_note {
            None => std::io::stdout().lock().write_all(format!("{line}\n").as_bytes())?,
            Some(note) if previous.as_ref() != Some(note) => {
                out::note(format_args!("hearth: from message {}: {note}", line["seq"]));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn save(&self, seq: u64) -> std::io::Result<()> {
        let temporary = self.cursor.with_extension(std::process::id().to_string());
        std::fs::write(&temporary, seq.to_string())?;
        std::fs::rename(temporary, &self.cursor)
    }
}
