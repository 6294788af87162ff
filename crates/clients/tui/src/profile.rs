//! HTTP requests for profiles, blocking and personal room settings. Each returns a one-line notice.

use client::{Http, HttpError};
use wire::ConversationId;
use wire::client::person::{PatchConversationSettings, PatchMe, UserPayload};

/// A one-line message for the user, or the request's error.
pub(super) type Notice = Result<String, HttpError>;

pub(super) async fn set_name(http: Http, name: String) -> Notice {
    let patch = PatchMe { display_name: Some(Some(name)), ..PatchMe::default() };
    let me = http.change_me(&patch).await?;
    let name = me.display_name.unwrap_or(me.user_id);
    Ok(format!("your display name is now {name}; others see it in /find and /whois"))
}

pub(super) async fn whois(http: Http, user: String) -> Notice {
    let found = http.users(&[user]).await?;
    Ok(found
        .first()
        .map_or_else(|| "that user's home region is not responding".to_owned(), describe))
}

pub(super) async fn find(http: Http, prefix: String) -> Notice {
    let found = http.find_users(&prefix, None).await?.users;
    Ok(match &found[..] {
        [] => format!("no users match {prefix}"),
        found => found.iter().map(describe).collect::<Vec<_>>().join("; "),
    })
}

fn describe(user: &UserPayload) -> String {
    let UserPayload { user_id, display_name, status_text, .. } = user;
    match (display_name, status_text) {
        (Some(name), Some(status)) => format!("{user_id} is {name}: {status}"),
        (Some(name), None) => format!("{user_id} is {name}"),
        (None, Some(status)) => format!("{user_id}: {status}"),
        (None, None) => format!("{user_id} has no profile"),
    }
}

pub(super) async fn block(http: Http, user: String, blocked: bool) -> Notice {
    http.set_blocked(&user, blocked).await?;
    Ok(if blocked {
        format!("blocked {user}; use /unblock {user} to undo")
    } else {
        format!("unblocked {user}")
    })
}

pub(super) async fn pin(http: Http, id: ConversationId, pinned: bool) -> Notice {
    let patch = PatchConversationSettings { pinned: Some(pinned), ..Default::default() };
    http.configure(id, &patch).await?;
    Ok(if pinned { "room pinned to the top of the list" } else { "room unpinned" }.into())
}

pub(super) async fn mute(http: Http, id: ConversationId, muted: bool) -> Notice {
    // Mutes indefinitely, using the largest integer that is safe in a double.
    const FOREVER_MS: u64 = (1 << 53) - 1;
    let muted_until_ms = Some(muted.then_some(FOREVER_MS));
    let patch = PatchConversationSettings { muted_until_ms, ..Default::default() };
    http.configure(id, &patch).await?;
    Ok(if muted { "room muted" } else { "room unmuted" }.into())
}
