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

use hearth_client::{Client, Event, Options, SendError, fixed, fixed_token};
use tokio::fs;
use wire::ConversationId;
use wire::client::MessageContent;
use wire::client::event::MessagePayload;

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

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
    while let Some(event) = events.next().await {
        if let Event::Message { conversation, message } = event {
            reply(&client, conversation, &message).await?;
        } else if let Event::Closed { why } = event {
            return Err(why.into());
        } else if event != Event::Listed {
            continue;
        }
        // Renaming is atomic, so a crash cannot leave half a file.
        let temporary = file.with_extension("tmp");
        fs::write(&temporary, serde_json::to_vec(&events.position())?).await?;
        fs::rename(&temporary, &file).await?;
    }
    Ok(())
}

async fn reply(client: &Client, conversation: ConversationId, message: &MessagePayload) -> Outcome {
    // Ignore other bots, so that two bots cannot reply to each other forever.
    let Some(text) = message.content.body.strip_prefix("!echo ").filter(|_| !message.bot) else {
        return Ok(());
    };
    // The id is derived from the message, so handling it again after a crash sends no second reply.
    let id = format!("re-{}", message.message_id).parse()?;
    let content = MessageContent { reply_to: Some(message.seq), ..MessageContent::text(text) };
    let sent = async { client.queue(conversation, id, content).await?.await };
    match sent.await {
        Ok(_) => {}
        Err(error @ SendError::Refused { .. }) => eprintln!("failed to reply: {error}"),
        Err(error @ (SendError::Full | SendError::Closed(_))) => return Err(error.into()),
    }
    Ok(())
}
