//! What comes back from the tasks, and what the model makes of it.

use client::http::SearchPage;
use client::{Ack, HttpError, SendError};
use wire::ConversationId;
use wire::client::event::{GroupPayload, MemberPayload};
use wire::client::http::{HistoryResponse, InboxEntry, InviteResponse, ReceiptsResponse};

use super::Controller;
use super::files::Transfer;
use super::search::Context;
use crate::profile::Notice;

/// What came of something that took time.
pub(in super::super) enum Outcome {
    Inbox(Result<Vec<InboxEntry>, HttpError>),
    Opened(Result<GroupPayload, HttpError>),
    Named(Result<GroupPayload, HttpError>),
    /// Others have let the user in.
    Joined(Result<GroupPayload, HttpError>),
    Changed(Result<GroupPayload, HttpError>),
    /// Of a room that the user goes to.
    Newest(ConversationId, Result<HistoryResponse, HttpError>),
    /// Asked for by the user.
    Older(ConversationId, Result<HistoryResponse, HttpError>),
    /// A thread, from its first message on.
    Thread(Result<HistoryResponse, HttpError>),
    /// Who has read what, of a room that the user goes to.
    Read(ConversationId, Result<ReceiptsResponse, HttpError>),
    Members(Result<Vec<MemberPayload>, HttpError>),
    /// Something of the room or of a message. The event tells what it is now.
    Set(Result<(), HttpError>),
    Left(Result<(), HttpError>),
    Invited(Result<InviteResponse, HttpError>),
    Notice(Notice),
    Found(Result<SearchPage, HttpError>),
    Jumped(Result<Context, HttpError>),
    Transfer(Transfer),
    Sent(ConversationId, String, Result<Ack, SendError>),
}

impl Controller {
    pub(super) fn note(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Inbox(inbox) => {
                self.opening -= 1;
                match inbox {
                    Ok(entries) => self.listed(&entries),
                    Err(error) => self.failed(format!("your inbox cannot be read: {error}")),
                }
                self.open_wanted();
            }
            Outcome::Opened(opened) => {
                self.opening -= 1;
                match opened {
                    Ok(group) => {
                        let n = self.model.upsert(&group);
                        self.go(n);
                    }
                    Err(error) => {
                        // What comes next is not meant for the room from before.
                        self.model.current = None;
                        self.failed(format!("the conversation cannot be opened: {error}"));
                    }
                }
            }
            Outcome::Named(Ok(group)) => drop(self.model.upsert(&group)),
            Outcome::Joined(Ok(group)) => {
                let n = self.model.upsert(&group);
                let title = self.model.rooms[n].title.clone();
                self.model.aside(format!("you are in {title} now: /switch {}", n + 1));
            }
            Outcome::Named(Err(_)) | Outcome::Joined(Err(_)) => {}
            // Who came and who went is told by the event.
            Outcome::Changed(Ok(group)) => drop(self.model.upsert(&group)),
            Outcome::Changed(Err(error)) => {
                self.failed(format!("the members were not changed: {error}"))
            }
            Outcome::Newest(id, Ok(page)) | Outcome::Older(id, Ok(page)) => {
                for message in &page.messages {
                    self.model.message(id, message, false);
                }
            }
            Outcome::Newest(_, Err(error)) => {
                self.model.aside(format!("what was said before cannot be read: {error}"));
            }
            Outcome::Older(_, Err(error)) => {
                self.failed(format!("the history cannot be read: {error}"))
            }
            Outcome::Thread(Ok(page)) => self.model.thread(&page),
            Outcome::Thread(Err(error)) => {
                self.failed(format!("the thread cannot be read: {error}"));
            }
            Outcome::Read(id, Ok(receipts)) => self.model.receipts(id, &receipts),
            // The ticks rise with what comes.
            Outcome::Read(_, Err(_)) => {}
            Outcome::Members(Ok(members)) => self.list_members(&members),
            Outcome::Members(Err(error)) => {
                self.failed(format!("the members cannot be read: {error}"))
            }
            Outcome::Set(Ok(())) => {}
            Outcome::Set(Err(error)) => self.failed(format!("nothing was changed: {error}")),
            // The event says that the user is out.
            Outcome::Left(Ok(())) => {}
            Outcome::Left(Err(error)) => self.failed(format!("you are still in it: {error}")),
            Outcome::Invited(outcome) => self.invited(outcome),
            Outcome::Notice(Ok(told)) => self.model.aside(cli_io::text::sanitize(&told)),
            Outcome::Notice(Err(error)) => self.failed(format!("that was not done: {error}")),
            Outcome::Found(page) => self.found(page),
            Outcome::Jumped(context) => self.jumped(context),
            Outcome::Transfer(transfer) => self.transferred(transfer),
            Outcome::Sent(id, message_id, outcome) => {
                self.sending -= 1;
                if let Err(error) = &outcome {
                    self.failures.push(format!("not sent: {error}"));
                }
                self.model.sent(id, &message_id, outcome.as_ref().map_err(ToString::to_string));
            }
        }
    }
}
