//! Lists the user's rooms and opens the initial one.

use wire::client::http::InboxEntry;
use wire::{ConversationId, ConversationKind};

use super::{Controller, Outcome};

impl Controller {
    pub(super) fn list_rooms(&mut self) {
        if self.model.rooms.is_empty() {
            self.model.aside("you have no rooms yet; use /new NAME [USER…] or /direct USER".into());
        }
        for n in 0..self.model.rooms.len() {
            let room = &self.model.rooms[n];
            let unread =
                if room.unread > 0 { format!(", {} unread", room.unread) } else { String::new() };
            let line = format!("{}. {}{unread}  {}", n + 1, room.title, room.id);
            self.model.aside(line);
        }
    }

    pub(super) fn listed(&mut self, entries: &[InboxEntry]) {
        for entry in entries.iter().filter(|entry| entry.kind != ConversationKind::User) {
            let id = entry.conversation_id;
            self.model.listed(entry);
            // Following guarantees that no later message is missed, even across reconnects. It
            // fails only if the client has closed, which is reported as an event.
            let _ = self.client.follow(id, entry.head_seq);
            if entry.kind == ConversationKind::Direct {
                self.spawn_request(move |http| async move { Outcome::Named(http.group(id).await) });
            }
        }
    }

    pub(super) fn open_wanted(&mut self) {
        let Some(wanted) = self.wanted.take() else { return self.list_rooms() };
        if let Some(n) = self.model.find(&wanted).filter(|_| wanted.parse::<usize>().is_err()) {
            self.go(n);
        } else if let Some(user) = wanted.strip_prefix('@') {
            let user = user.to_owned();
            self.open(move |http| async move { http.open_direct(&user).await });
        } else if let Ok(id) = wanted.parse::<ConversationId>() {
            self.open(move |http| async move { http.group(id).await });
        } else {
            self.failed(format!(
                "{wanted:?} is not one of your conversations; specify cnv_…, @user or the \
                 name of one of your groups"
            ));
        }
    }
}
