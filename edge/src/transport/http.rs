//! Sessions over plain HTTP, for networks that block WebSockets: [server-sent events](events) and
//! [long polling](poll).
//!
//! These sessions only receive; clients send through the [API](crate::api). A session ends with its
//! request, so each event carries a [cursor] from which the next request continues, at any edge.

mod cursor;
pub(crate) mod events;
pub(crate) mod poll;
mod signals;

use std::sync::Arc;
use std::task::{Context, Poll};

use conversation::delivery::cursor::LISTED_MAX;
use tasks::clock::unix_ms;
use wire::client::request::PresenceChoice;
use wire::command::Refusal;
use wire::{ErrorCode, UserId};

use super::reader::{Next, OpenSession, Position, RECONNECT, Reader, Scope, bind_device};
use crate::client::DEVICE_REMOVED;
use crate::extract::user_list;
use crate::outbox::frame::{self, Echo};
use crate::outbox::{Bound, Outgoing};
use crate::problem::Refused;
use crate::session::requests::watch_presence;
use crate::shared::Shared;

impl Reader {
    /// Opens a session that continues from the cursor, or from now if there is none. If `list` is
    /// set, a `sync.done` that lists all conversations follows `hello`.
    async fn begin(
        shared: Arc<Shared>,
        claims: auth::Claims,
        (device, presence): (Option<String>, Option<PresenceChoice>),
        from: Option<Position>,
        list: bool,
    ) -> Result<Self, Refused> {
        let (open, attached) = OpenSession::begin(shared, bind_device(claims, device)?).await?;
        if let Some(choice) = presence {
            open.shared.presences.set(&open.session, choice.into());
        }
        let scope = Scope {
            includes: &|_| true,
            changed_max: 2 * LISTED_MAX,
            list,
            is_sync_unlimited: false,
            waits_for_homes: false,
            is_cursor_stored: false,
        };
        Self::start(open, attached, from, scope).await
    }

    /// Subscribes the session to the presence of users, as `presence.watch` does.
    fn watch(&self, users: Vec<UserId>) -> Result<(), Refused> {
        let OpenSession { shared, session, .. } = &self.open;
        if !users.is_empty() {
            watch_presence(&shared.sessions, session, users)?;
        }
        Ok(())
    }

    /// Returns the cursor after the events sent so far.
    fn cursor(&self, poll: cursor::PollState) -> String {
        cursor::encode(
            &self.open.session.actor,
            &(self.tracker.cursor(), self.era),
            poll,
            unix_ms(),
        )
    }

    /// Returns the next item, or `None` when the session has ended.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Next>> {
        loop {
            let OpenSession { shared, session, .. } = &self.open;
            session.outbox.register(cx);
            let closing = session.outbox.closing();
            if closing == Some(DEVICE_REMOVED) && !self.is_removal_reported {
                // HTTP has no close code, and without a reason the client would reconnect.
                self.is_removal_reported = true;
                let refusal = Refusal::new(ErrorCode::Forbidden, DEVICE_REMOVED.reason);
                session.outbox.respond(frame::error(Echo::default(), refusal));
            }
            if closing.is_some() && session.outbox.responses() == 0 {
                return Poll::Ready(None);
            }
            let mut taken = None;
            session.outbox.take(Bound::new(&shared.env.limits), 0, |next| taken = Some(next));
            let Some(taken) = taken else { return Poll::Pending };
            // Polling the session counts as activity.
            session.mark_alive(shared.env.now_ms());
            match taken {
                Outgoing::Ping => return Poll::Ready(Some(Next::Ping)),
                Outgoing::Frame(frame) => {
                    if let Some(event) = self.process_frame(&frame) {
                        if self.tracker.is_full() {
                            self.open.session.outbox.close(RECONNECT);
                        }
                        return Poll::Ready(Some(event));
                    }
                }
            }
        }
    }
}

/// Parses the `watch` parameter, which may be empty.
fn watch_list(list: Option<&str>) -> Result<Vec<UserId>, Refused> {
    list.filter(|list| !list.is_empty()).map_or(Ok(Vec::new()), |list| user_list("watch", list))
}
