//! The incoming webhooks of a room, for its admins.

use client::Http;
use client::http::Hook;
use wire::ConversationId;

use super::{Outcome, Talk};
use crate::input::Hooks;
use crate::person::Told;

impl Talk {
    pub(super) fn hooks(&mut self, command: Hooks) {
        self.here(|talk, id| {
            talk.ask(move |http| async move { Outcome::Told(run(&http, id, command).await) });
        });
    }
}

async fn run(http: &Http, id: ConversationId, command: Hooks) -> Told {
    Ok(match command {
        Hooks::List => match &http.hooks(id).await?[..] {
            [] => "no hook posts here; /hooks add NAME makes one".to_owned(),
            hooks => format!("hooks: {}", hooks.iter().map(words).collect::<Vec<_>>().join("; ")),
        },
        Hooks::Add(name) => {
            let url = http.create_hook(id, &name).await?.url.unwrap_or_default();
            format!(r#"POST {{"body":"…"}} to this URL, which is shown only once: {url}"#)
        }
        Hooks::Remove(hook) => {
            http.delete_hook(id, &hook).await?;
            "the hook's URL no longer works".to_owned()
        }
    })
}

fn words(Hook { hook_id, name, .. }: &Hook) -> String {
    format!("{hook_id} ({})", name.as_deref().unwrap_or("no name"))
}
