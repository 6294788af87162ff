//! Commands with which a room's admins manage its incoming webhooks.

use client::Http;
use client::http::Hook;
use wire::ConversationId;

use super::Controller;
use crate::input::Hooks;
use crate::profile::Notice;

impl Controller {
    pub(super) fn hooks(&mut self, command: Hooks) {
        self.with_room(|controller, id| controller.spawn_notice(|http| run(http, id, command)));
    }
}

async fn run(http: Http, id: ConversationId, command: Hooks) -> Notice {
    Ok(match command {
        Hooks::List => match &http.hooks(id).await?[..] {
            [] => "this room has no webhooks; use /hooks add NAME to create one".to_owned(),
            hooks => {
                format!("webhooks: {}", hooks.iter().map(describe).collect::<Vec<_>>().join("; "))
            }
        },
        Hooks::Add(name) => {
            let url = http.create_hook(id, &name).await?.url.unwrap_or_default();
            format!(r#"POST {{"body":"…"}} to this URL, which is shown only once: {url}"#)
        }
        Hooks::Remove(hook) => {
            http.delete_hook(id, &hook).await?;
            "webhook removed; its URL no longer works".to_owned()
        }
    })
}

fn describe(Hook { hook_id, name, .. }: &Hook) -> String {
    format!("{hook_id} ({})", name.as_deref().unwrap_or("no name"))
}
