//! A bot that replies to `!echo TEXT` in every conversation it is added to, including messages that
//! were sent while it was not running.
//!
//! `EDGE=URL TOKEN=BOT-TOKEN cargo run -p hearth-client --example bot`. It stores its position in the
//! file `POSITION_FILE`, by default `bot-position.json`. See `docs/guides/hooks.md`.
//! List several edges, separated by commas, so that it can start while one of them is down.

use std::env;
use std::error::Error;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hearth_client::{Ack, Client, Event, Options, Pending, SendError, fixed, fixed_token};
use tokio::fs;
use wire::ConversationId;
use wire::client::MessageContent;
use wire::client::event::MessagePayload;

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Fewer than the outbox holds.
const REPLIES_MAX: usize = 1_000;

#[tokio::main]
async fn main() -> Outcome {
    let file = env::var_os("POSITION_FILE").unwrap_or_else(|| "bot-position.json".into());
    run(env::var("EDGE")?, env::var("TOKEN")?, file.into()).await
}

pub(crate) async fn run(urls: String, token: String, file: PathBuf) -> Outcome {
    // The client discovers the other edges, and continues there if its own fails.
    let edges = fixed(urls.split(',').map(str::to_owned).collect());
    let mut options = Options::new(Arc::new(net::OsNet), edges, fixed_token(token));
    match fs::read(&file).await {
        Ok(json) => options.position = serde_json::from_slice(&json)?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error.into()),
    }
    let (client, mut events) = Client::connect(options);
    // Replies do not wait for each other, so an unavailable conversation delays only its own.
    let mut replies = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(sent) = replies.next() => check(sent)?,
            event = events.next(), if replies.len() < REPLIES_MAX => match event {
                Some(Event::Message { conversation, message }) => {
                    replies.extend(reply(&client, conversation, &message)?);
                }
                Some(Event::Listed) => {}
                Some(Event::Closed { why }) => return Err(why.into()),
                Some(_) => continue,
                None => return Ok(()),
            },
        }
        // The position covers every event received, so it must wait for their replies.
        if replies.is_empty() {
            // Renaming is atomic, so a crash cannot leave half a file.
            let temporary = file.with_extension("tmp");
            fs::write(&temporary, serde_json::to_vec(&events.position())?).await?;
            fs::rename(&temporary, &file).await?;
        }
    }
}

/// Queues the reply to a message, if it needs one.
fn reply(
    client: &Client,
    conversation: ConversationId,
    message: &MessagePayload,
) -> Outcome<Option<Pending>> {
    // Ignore other bots, so that two bots cannot reply to each other forever.
    let Some(text) = message.content.body.strip_prefix("!echo ").filter(|_| !message.bot) else {
        return Ok(None);
    };
    // The id is derived from the message, so handling it again after a crash sends no second reply.
    let id = format!("re-{}", message.message_id).parse()?;
    let content = MessageContent { reply_to: Some(message.seq), ..MessageContent::text(text) };
    match client.try_queue(conversation, id, content) {
        Ok(pending) => Ok(Some(pending)),
        Err(error) => check(Err(error)).map(|()| None),
    }
}

/// Reports a rejected reply, and fails if the bot cannot go on.
fn check(sent: Result<Ack, SendError>) -> Outcome {
    match sent {
        Ok(_) => {}
        Err(error @ SendError::Refused { .. }) => eprintln!("failed to reply: {error}"),
        Err(error @ (SendError::Full | SendError::Closed(_))) => return Err(error.into()),
    }
    Ok(())
}
