//! Applies the results of background tasks to the model.

use client::http::SearchPage;
use client::{Ack, HttpError, SendError};
use wire::ConversationId;
use wire::client::event::{GroupPayload, MemberPayload};
use wire::client::http::{HistoryResponse, InboxEntry, InviteResponse, ReceiptsResponse};

use super::Controller;
use super::encryption::KeyOutcome;
use super::files::Transfer;
use super::search::Context;
use crate::profile::Notice;

/// The result of a background task.
pub(in super::super) enum Outcome {
    /// The inbox and the blocked users, loaded at startup.
    Inbox(Result<Vec<InboxEntry>, HttpError>, Vec<String>),
    Opened(Result<GroupPayload, HttpError>),
    Details(Result<GroupPayload, HttpError>),
    /// Details of a conversation to which another user added this user.
    Joined(Result<GroupPayload, HttpError>),
    MembersChanged(Result<GroupPayload, HttpError>),
    /// The newest page of history, loaded when the user opens a room.
    Newest(ConversationId, Result<HistoryResponse, HttpError>),
    /// An older page of history that the user requested.
    Older(ConversationId, Result<HistoryResponse, HttpError>),
    /// A thread, starting at its first message.
    Thread(Result<HistoryResponse, HttpError>),
    /// The read receipts of a room that the user opened.
    Receipts(ConversationId, Result<ReceiptsResponse, HttpError>),
    Members(Result<Vec<MemberPayload>, HttpError>),
    /// A change to a room or a message. The new state arrives as an event.
    Updated(Result<(), HttpError>),
    Left(Result<(), HttpError>),
    Invited(Result<InviteResponse, HttpError>),
    Notice(Notice),
    Keys(KeyOutcome),
    SearchResults(Result<SearchPage, HttpError>),
    Jumped(Result<Context, HttpError>),
    Transfer(Transfer),
    Sent(ConversationId, String, Result<Ack, SendError>),
}

impl Controller {
    fn on_started(&mut self, inbox: Result<Vec<InboxEntry>, HttpError>, blocked: &[String]) {
        blocked.iter().for_each(|user| self.model.set_blocked(user, true));
        self.opening -= 1;
        match inbox {
            Ok(entries) => self.on_inbox(&entries),
            Err(error) => self.fail(format!("failed to load your inbox: {error}")),
        }
        self.open_initial_room();
    }

    pub(super) fn apply_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Inbox(inbox, blocked) => self.on_started(inbox, &blocked),
            Outcome::Opened(opened) => {
                self.opening -= 1;
                match opened {
                    Ok(group) => {
                        let index = self.model.upsert(&group);
                        self.switch_room(index);
                    }
                    Err(error) => {
                        // Later input must not go to the previous room.
                        self.model.current = None;
                        self.fail(format!("failed to open the conversation: {error}"));
                    }
                }
            }
            // Added and removed members are reported when the event arrives.
            Outcome::Details(Ok(group)) | Outcome::MembersChanged(Ok(group)) => {
                self.model.upsert(&group);
            }
            Outcome::Joined(Ok(group)) => {
                let index = self.model.upsert(&group);
                let title = self.model.rooms[index].title.clone();
                let status = format!("you joined {title}; open it with /switch {}", index + 1);
                self.model.show_status(status);
            }
            Outcome::Details(Err(_)) | Outcome::Joined(Err(_)) => {}
            Outcome::MembersChanged(Err(error)) => {
                self.fail(format!("failed to change the members: {error}"))
            }
            Outcome::Newest(id, Ok(page)) | Outcome::Older(id, Ok(page)) => {
                for message in &page.messages {
                    self.model.add_message(id, message, false);
                }
            }
            Outcome::Newest(_, Err(error)) => {
                self.model.show_status(format!("failed to load recent messages: {error}"));
            }
            Outcome::Older(_, Err(error)) => {
                self.fail(format!("failed to load the history: {error}"))
            }
            Outcome::Thread(Ok(page)) => self.model.show_thread(&page),
            Outcome::Thread(Err(error)) => {
                self.fail(format!("failed to load the thread: {error}"));
            }
            Outcome::Receipts(id, Ok(receipts)) => self.model.apply_receipts(id, &receipts),
            // Later receipt events still update the check marks.
            Outcome::Receipts(_, Err(_)) => {}
            Outcome::Members(Ok(members)) => self.list_members(&members),
            Outcome::Members(Err(error)) => {
                self.fail(format!("failed to load the members: {error}"))
            }
            Outcome::Updated(Err(error)) => self.fail(format!("the change failed: {error}")),
            // The room is updated or removed when the event arrives.
            Outcome::Updated(Ok(())) | Outcome::Left(Ok(())) => {}
            Outcome::Left(Err(error)) => self.fail(format!("failed to leave the room: {error}")),
            Outcome::Invited(outcome) => self.on_invite(outcome),
            Outcome::Notice(Ok(info)) => self.model.show_status(control_api::text::sanitize(&info)),
            Outcome::Notice(Err(error)) => self.fail(format!("the command failed: {error}")),
            Outcome::Keys(outcome) => self.on_key_outcome(outcome),
            Outcome::SearchResults(page) => self.on_search_results(page),
            Outcome::Jumped(context) => self.on_jump(context),
            Outcome::Transfer(transfer) => self.on_transfer(transfer),
            Outcome::Sent(id, message_id, outcome) => {
                self.sending -= 1;
                if let Err(error) = &outcome {
                    self.failures.push(format!("not sent: {error}"));
                }
                let result = outcome.as_ref().map_err(ToString::to_string);
                self.model.on_send_result(id, &message_id, result);
            }
        }
    }
}
