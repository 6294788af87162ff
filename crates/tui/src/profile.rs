//! What the user says of themself, whom they block, what they want of a room: asked over HTTP, and told
//! in one line.

use client::{Http, HttpError};
use wire::ConversationId;
use wire::client::person::{PatchConversationSettings, PatchMe, UserPayload};

/// What the user is told, in one line.
pub(super) type Notice = Result<String, HttpError>;

pub(super) async fn name(http: Http, name: String) -> Notice {
    let patch = PatchMe { display_name: Some(Some(name)), ..PatchMe::default() };
    let me = http.change_me(&patch).await?;
    let name = me.display_name.unwrap_or(me.user_id);
    Ok(format!("you are called {name} now: /find and /whois tell others"))
}

pub(super) async fn whois(http: Http, user: String) -> Notice {
    let found = http.users(&[user]).await?;
    Ok(found.first().map_or_else(|| "their home does not answer now".to_owned(), words))
}

pub(super) async fn find(http: Http, begins: String) -> Notice {
    let found = http.find_users(&begins).await?;
    Ok(match &found[..] {
        [] => format!("nobody is called {begins}"),
        found => found.iter().map(words).collect::<Vec<_>>().join("; "),
    })
}

fn words(user: &UserPayload) -> String {
    let UserPayload { user_id, display_name, status_text, .. } = user;
    match (display_name, status_text) {
        (Some(name), Some(status)) => format!("{user_id} is {name}: {status}"),
        (Some(name), None) => format!("{user_id} is {name}"),
        (None, Some(status)) => format!("{user_id}: {status}"),
        (None, None) => format!("{user_id} has said nothing of themself"),
    }
}

pub(super) async fn block(http: Http, user: String, blocked: bool) -> Notice {
    http.set_blocked(&user, blocked).await?;
    Ok(if blocked {
        format!("you hear nothing more from {user}; /unblock {user} ends it")
    } else {
        format!("{user} may write to you")
    })
}

pub(super) async fn pin(http: Http, id: ConversationId, pinned: bool) -> Notice {
    let patch = PatchConversationSettings { pinned: Some(pinned), ..Default::default() };
    http.configure(id, &patch).await?;
    Ok(if pinned { "this room comes first now" } else { "this room is one of many now" }.into())
}

pub(super) async fn mute(http: Http, id: ConversationId, muted: bool) -> Notice {
    // For good is far away: a double holds no larger whole number.
    const FOR_GOOD_MS: u64 = (1 << 53) - 1;
    let muted_until_ms = Some(muted.then_some(FOR_GOOD_MS));
    let patch = PatchConversationSettings { muted_until_ms, ..Default::default() };
    http.configure(id, &patch).await?;
    Ok(if muted {
        "you hear nothing of this room while you are in another"
    } else {
        "you hear of this room again"
    }
    .into())
}
