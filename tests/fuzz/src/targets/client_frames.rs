//! WebSocket text frames sent by clients.

use wire::client::Request;
use wire::client::request::{RequestBody, RequestError};
use wire::command::Amendment;
use wire::{ErrorCode, limits};

use crate::{ERROR_BYTES_MAX, documented_frames};

fuzz!(documented_frames(), |input| {
    let Ok(text) = str::from_utf8(input) else { return };
    match Request::parse(text) {
        Ok(request) => {
            check_limits(&request, text);
            assert_eq!(Request::parse(&request.to_json()), Ok(request));
        }
        Err(error) => check_error(&error),
    }
});

fn check_limits(request: &Request, text: &str) {
    let id = request.id.as_deref().unwrap_or_default();
    assert!(id.chars().count() <= limits::REQUEST_ID_CHARS);
    match &request.body {
        RequestBody::Send { draft, .. }
        | RequestBody::Amend {
            amendment: Amendment::Edit(wire::command::Edit { draft, .. }),
            ..
        } => {
            let body = draft.body.text().expect("clients send only text bodies");
            assert!(body.len() <= limits::BODY_BYTES);
            assert!(!body.is_empty() || !draft.attachments.is_empty());
            assert!(draft.attachments.len() <= limits::ATTACHMENTS);
            assert!(draft.mentions.len() <= limits::MENTIONS);
            let meta = draft.meta.as_deref().unwrap_or_default();
            assert!(meta.len() <= limits::META_BYTES);
            assert!(text.contains(meta), "`meta` must be preserved verbatim");
        }
        RequestBody::Sync { after, .. } | RequestBody::Resume { after, .. } => {
            assert!(after.len() <= limits::SYNC_CONVERSATIONS)
        }
        RequestBody::WatchPresence(users) | RequestBody::UnwatchPresence(users) => {
            assert!(users.len() <= limits::PRESENCE_WATCHES);
        }
        RequestBody::Amend { .. }
        | RequestBody::Typing { .. }
        | RequestBody::SetPresence(_)
        | RequestBody::Receipt { .. }
        | RequestBody::RenewToken { .. }
        | RequestBody::Ping => {}
    }
}

fn check_error(error: &RequestError) {
    use ErrorCode::{BadFrame, BadRequest, TooLarge, UnknownType};
    assert!([BadFrame, BadRequest, TooLarge, UnknownType].contains(&error.code));
    assert!(error.message.len() <= ERROR_BYTES_MAX, "{}", error.message);
    let echoed = [&error.re, &error.conversation_id, &error.client_msg_id];
    let echoed = echoed.into_iter().flatten().map(|text| text.chars().count());
    assert!(echoed.max().unwrap_or_default() <= limits::NAME_BYTES);
}
