//! A bot that replies to `!echo TEXT` in every conversation it is added to.
//!
//! `EDGE=URL TOKEN=BOT-TOKEN cargo run -p hearth-client --example bot`. See `docs/guides/hooks.md`.

use std::env;
use std::error::Error;
use std::sync::Arc;

use hearth_client::{Client, Event, Options, fixed, fixed_token};
use wire::client::MessageContent;

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

#[tokio::main]
async fn main() -> Outcome {
    run(env::var("EDGE")?, env::var("TOKEN")?).await
}

pub(crate) async fn run(edge: String, token: String) -> Outcome {
    let options = Options::new(Arc::new(net::OsNet), fixed(vec![edge]), fixed_token(token));
    let (client, mut events) = Client::connect(options);
    while let Some(event) = events.next().await {
        let Event::Message { conversation, message } = event else { continue };
        // Ignore other bots, so that two bots cannot reply to each other forever.
        if !message.bot
            && let Some(text) = message.content.body.strip_prefix("!echo ")
        {
            // Deriving the id from the incoming message deduplicates the replies of two copies of
            // this bot.
            let id = format!("re-{}", message.message_id).parse()?;
            let reply =
                MessageContent { reply_to: Some(message.seq), ..MessageContent::text(text) };
            if let Err(error) = client.queue(conversation, id, reply).await {
                eprintln!("failed to reply: {error}");
            }
        }
    }
    Ok(())
}
