//! Follow mode: prints the messages of an encrypted conversation as JSON lines, and sends the lines
//! of a piped stdin.
//!
//! The position after the last printed line is kept with the device's keys. It is written after the
//! line, so a crash never skips a message. It can repeat one in a pipe, which cannot be read back.

use std::convert::Infallible;
use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use client::e2ee::{Device, Status, Undecryptable};
use client::{Client, Event, Events, Http, HttpError, Position};
use control_api::interrupt::{Interrupted, Interrupts};
use control_api::out;
use control_api::text::sanitize;
use serde_json::{Value, json};
use wire::client::event::MessagePayload;
use wire::limits::HISTORY_PAGE_MAX;
use wire::{ConversationId, ErrorCode, UserId};

use super::account;
use super::encrypted::{self, Notices};
use super::model::explain;
use super::pipe::Lines;

/// Interval at which a message is fetched again while its text is temporarily missing.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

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
    let group = encrypted::open(Http::new(&options), target.clone()).await;
    let group = group.context("failed to open the conversation")?;
    let id = group.conversation_id;
    let output = Output {
        id,
        cursor: key_dir.join(format!("followed-{id}")),
        last_note: None,
        has_printed: false,
        notices: Notices::default(),
        fetched: Vec::new(),
    };
    let stored = std::fs::read_to_string(&output.cursor).unwrap_or_default();
    // Releases up to 0.3.0 stored only the `seq`.
    let after = if let Ok(position) = serde_json::from_str(&stored) {
        options.position = position;
        None
    } else {
        let own_row = group.members.iter().find(|member| member.user_id == user.as_str());
        Some(stored.parse().unwrap_or(own_row.map_or(0, |row| row.joined_seq.saturating_sub(1))))
    };
    options.cursors.extend(after.map(|seq| (id, seq)));
    let (client, events) = Client::connect(options);
    if let Some(seq) = after {
        client.follow(id, seq)?;
    }
    let device = client.device().context("--follow requires --encrypted")?;
    let mut interrupts = Interrupts::listen(&[Interrupted::Interrupt, Interrupted::Terminate])?;
    let follow = async {
        // The request above had no keys, so it has not checked who the conversation is with.
        let checked = match target.strip_prefix('@') {
            Some(peer) => client.http().open_encrypted_direct(peer).await,
            None => client.http().group(id).await,
        };
        let checked = checked.context("failed to open the conversation")?;
        anyhow::ensure!(checked.conversation_id == id, "the server returned another conversation");
        tokio::select! {
            printed = Box::pin(output.print_all(&client, device, events)) => printed,
            Err(error) = Box::pin(join_and_send(&client, device, id)) => Err(error),
        }
    };
    let result = tokio::select! {
        followed = Box::pin(follow) => followed,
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
            Ok(lines) => break lines.iter().for_each(|it| note(it)),
            Err(error) if error.is_transient() => out::note(format_args!("hearth: {error}")),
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

fn note(line: &str) {
    out::note(format_args!("hearth: {}", sanitize(line)));
}

/// Shows the approval code until the device is approved. Fails if it was deleted.
async fn await_approval(device: &Device) -> anyhow::Result<()> {
    let mut account = loop {
        match account::check(device).await {
            Err(error) if error.is_transient() => note(&error.to_string()),
            result => break result?,
        }
    };
    while let Some(code) = account.approval_code.clone() {
        account::warnings(&account).iter().for_each(|line| note(line));
        account = account::await_change(device, &code).await?;
    }
    anyhow::ensure!(account.status != Status::Deleted, account::DELETED);
    Ok(())
}

/// Returns whether a path is a regular file that ends with this text.
fn ends_with(path: &Path, text: &str) -> bool {
    let size = path.metadata().ok().filter(std::fs::Metadata::is_file).map(|it| it.len());
    let Some(start) = size.and_then(|size| size.checked_sub(text.len() as u64)) else {
        return false;
    };
    let mut end = vec![0; text.len()];
    let read = std::fs::File::open(path).and_then(|file| file.read_exact_at(&mut end, start));
    read.is_ok() && end == text.as_bytes()
}

struct Output {
    notices: Notices,
    /// The rest of the page that [`Self::retry`] has fetched.
    fetched: Vec<MessagePayload>,
    id: ConversationId,
    cursor: PathBuf,
    /// A run of messages that cannot be decrypted for the same reason is reported once.
    last_note: Option<String>,
    has_printed: bool,
}

impl Output {
    async fn print_all(
        mut self,
        client: &Client,
        device: &Device,
        mut events: Events,
    ) -> anyhow::Result<()> {
        await_approval(device).await?;
        while let Some(mut event) = events.next().await {
            if event == Event::StatusChanged {
                await_approval(device).await?;
            } else if let Event::Message { conversation, message } = &mut event
                && *conversation == self.id
            {
                self.retry(client, message).await?;
            }
            let moves_position = match &event {
                Event::Message { conversation, .. }
                | Event::Edited { conversation, .. }
                | Event::Rewound { conversation, .. } => *conversation == self.id,
                other => *other == Event::Listed,
            };
            match self.handle(event) {
                Ok(None) if moves_position => self.save(events.position())?,
                Ok(None) => {}
                Ok(Some(why)) => anyhow::bail!("{}", sanitize(&why)),
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Fetches a message again if it arrived before the device's approval or its history. Waits
    /// while its text is only temporarily missing, so that the cursor does not skip it.
    async fn retry(&mut self, client: &Client, message: &mut MessagePayload) -> anyhow::Result<()> {
        use Undecryptable::{KeysUnavailable, NotApproved, NotForDevice, Unconfirmed};
        let problem =
            |it: &MessagePayload| it.body_kind.as_deref().and_then(Undecryptable::from_kind);
        while matches!(
            problem(message),
            Some(NotApproved | NotForDevice | KeysUnavailable | Unconfirmed)
        ) {
            if self.fetched.iter().all(|it| it.seq != message.seq) {
                let after = message.seq.checked_sub(1);
                self.fetched =
                    match client.http().history(self.id, None, after, HISTORY_PAGE_MAX).await {
                        Err(HttpError::TimedOut { .. }) => {
                            tokio::time::sleep(RETRY_INTERVAL).await;
                            continue;
                        }
                        Err(HttpError::Refused {
                            code: ErrorCode::NotAMember | ErrorCode::NotFound,
                            ..
                        }) => break,
                        page => page?.messages,
                    };
            }
            let Some(at) = self.fetched.iter().position(|it| it.seq == message.seq) else { break };
            *message = self.fetched.swap_remove(at);
            if problem(message) != Some(Unconfirmed) {
                break;
            }
            self.print(&json!({"seq": message.seq}), message.body_kind.as_deref())?;
            self.fetched.clear();
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the reason if the client has stopped.
    fn handle(&mut self, event: Event) -> std::io::Result<Option<String>> {
        if let Some((about, line)) = self.notices.describe(&event)
            && about.is_none_or(|id| id == self.id)
        {
            note(&line);
        }
        match event {
            Event::Message { conversation, message } if conversation == self.id => {
                let (sender, seq, body) = (&message.sender, message.seq, &message.content.body);
                if !message.deleted {
                    let mut line = json!({"sender": sender, "seq": seq, "body": body});
                    if !message.content.attachments.is_empty() {
                        line["attachments"] = json!(message.content.attachments);
                    }
                    if message.recovered {
                        line["recovered"] = json!(true);
                    }
                    self.print(&line, message.body_kind.as_deref())?;
                }
            }
            Event::Edited { conversation, edit } if conversation == self.id => {
                let (sender, seq, body) = (&edit.sender, edit.seq, &edit.content.body);
                let line = json!({"sender": sender, "seq": seq, "body": body, "edited": true});
                self.print(&line, edit.body_kind.as_deref())?;
            }
            Event::Rewound { conversation, seq } if conversation == self.id => {
                self.fetched.clear();
                note(&format!("a restore from backup has lost the messages after {seq}"));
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
            None => {
                let line = format!("{line}\n");
                let is_first = !std::mem::replace(&mut self.has_printed, true);
                if !(is_first && ends_with(Path::new("/dev/stdout"), &line)) {
                    std::io::stdout().lock().write_all(line.as_bytes())?;
                }
            }
            Some(note) if previous.as_ref() != Some(note) => {
                out::note(format_args!("hearth: from message {}: {note}", line["seq"]));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn save(&self, position: Position) -> std::io::Result<()> {
        let Some(position) = position.only(self.id) else { return Ok(()) };
        let temporary = self.cursor.with_extension(std::process::id().to_string());
        std::fs::write(&temporary, serde_json::to_vec(&position)?)?;
        std::fs::rename(temporary, &self.cursor)
    }
}
