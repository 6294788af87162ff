//! `GET /v1/inbox`: the user's conversations, most recently active first, read from the user's own
//! stream.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use axum::Json as JsonResponse;
use axum::extract::State;
use limits::overload::Work;
use serde::Deserialize;
use wire::ErrorCode;
use wire::change::JoinPolicy;
use wire::client::Meta;
use wire::client::event::SettingsPayload;
use wire::client::http::{InboxEntry, InboxResponse, LastEntry};
use wire::command::{Answer, InboxCursor, InboxItem, InboxPreview, LastMessage};
use wire::limits::{INBOX_PAGE_DEFAULT, INBOX_PAGE_MAX};

use crate::extract::{self, UserQuery};
use crate::known_users;
use crate::problem::Refused;
use crate::problem::internal;
use crate::shared::Shared;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PageParams {
    limit: Option<u16>,
    cursor: Option<String>,
}

pub(crate) async fn inbox(
    State(shared): State<Arc<Shared>>,
    UserQuery(user, PageParams { limit, cursor }): UserQuery<PageParams>,
) -> Result<JsonResponse<InboxResponse>, Refused> {
    shared.admission.shedding.admit(Work::Reads)?;
    let cursor = cursor.map(|text| text.parse()).transpose()?;
    let limit = extract::limit(limit, INBOX_PAGE_DEFAULT, INBOX_PAGE_MAX)?;
    let user_stream = shared.env.world.user_stream_id(&user.actor.tenant, &user.actor.user);
    let user_stream =
        user_stream.ok_or_else(|| Refused::new(ErrorCode::Forbidden, "tenant not served here"))?;
    let after = cursor.map(|Cursor(after)| after);
    shared.sign_ins.settled(&user.actor).await;
    let answer = shared.dispatcher.read_recent(user_stream, &user.actor, after, limit).await?;
    let Answer::Recent { mut lines, next } = answer else { return Err(internal().into()) };
    if lines.is_empty() && cursor.is_none() {
        known_users::register(&shared.route, &user.actor).await?;
    }
    for last in lines.iter_mut().filter_map(|line| line.preview.last.as_mut()) {
        if shared.auth.erased.contains(&user.actor.tenant, &last.sender) {
            *last = LastMessage::erased(last.seq, last.ts_ms);
        }
    }
    let conversations = lines.into_iter().map(entry).collect();
    Ok(JsonResponse(InboxResponse {
        conversations,
        next: next.map(|next| Cursor(next).to_string()),
    }))
}

/// The prefix of a cursor that points among the pinned conversations.
const PINNED: &str = "p";

/// The start of a page. Its text form is opaque to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cursor(InboxCursor);

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let InboxCursor { as_of_ms, active_ms, conversation, is_pinned } = self.0;
        let pinned = if is_pinned { PINNED } else { "" };
        write!(f, "{pinned}{as_of_ms}.{active_ms}.{conversation}")
    }
}

impl FromStr for Cursor {
    type Err = Refused;

    fn from_str(text: &str) -> Result<Self, Refused> {
        let invalid = "invalid cursor";
        let id = |text: &str| {
            text.parse().map_err(|_| match extract::looks_like_an_id(text) {
                true => Refused::new(ErrorCode::NotFound, invalid),
                false => Refused::bad_request(invalid),
            })
        };
        let unpinned = text.strip_prefix(PINNED);
        let (is_pinned, text) = (unpinned.is_some(), unpinned.unwrap_or(text));
        let (as_of_ms, rest) = text.split_once('.').ok_or_else(|| Refused::bad_request(invalid))?;
        let (active_ms, conversation) =
            rest.split_once('.').ok_or_else(|| Refused::bad_request(invalid))?;
        let time = |text: &str| text.parse().map_err(|_| Refused::bad_request(invalid));
        Ok(Self(InboxCursor {
            as_of_ms: time(as_of_ms)?,
            active_ms: time(active_ms)?,
            conversation: id(conversation)?,
            is_pinned,
        }))
    }
}

fn entry(item: InboxItem) -> InboxEntry {
    let unread = item.unread();
    let InboxItem { conversation, name, head_seq, read_seq, last_ts_ms, .. } = item;
    let InboxPreview { last, mentions, counterpart, avatar, app_settings, .. } = item.preview;
    let SettingsPayload { external_id, frozen, join_policy, .. } =
        SettingsPayload::new(&app_settings, &[]);
    let last = last.map(|last| LastEntry {
        seq: last.seq,
        sender: last.sender.to_string(),
        preview: last.preview,
        ts_ms: last.ts_ms,
        deleted: last.deleted,
        attachment_count: Some(last.attachment_count).filter(|count| *count > 0),
    });
    InboxEntry {
        conversation_id: conversation,
        kind: conversation.kind,
        name: name.map(Into::into),
        head_seq,
        read_seq,
        unread,
        last_ts_ms,
        mentions,
        last,
        counterpart: counterpart.map(|user| user.to_string()),
        avatar_media_id: avatar.map(Into::into),
        settings: item.settings.into(),
        encryption: wire::client::mls::Encryption::of(&conversation),
        external_id,
        meta: Meta::of_group(&app_settings),
        frozen,
        join_policy: (join_policy != JoinPolicy::Invite).then_some(join_policy),
        message_ver: Some(item.preview_ver).filter(|ver| *ver > 0 && conversation.is_encrypted()),
    }
}
