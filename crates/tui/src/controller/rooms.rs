//! Lists the user's rooms and opens the initial one.

use wire::client::http::InboxEntry;
use wire::{ConversationId, ConversationKind};

use super::{Controller, Outcome};

impl Controller {
    /// Requests the inbox, after which the initial room is opened.
    pub(super) fn load_inbox(&mut self) {
        self.opening += 1;
        self.spawn_request(|http| async move {
            let (inbox, blocks) = tokio::join!(Box::pin(http.inbox()), Box::pin(http.blocks()));
            // Without the list, messages are not folded.
            Outcome::Inbox(inbox, blocks.unwrap_or_default())
        });
    }

    /// Starts over in the current room, because any room or message may have been lost.
    pub(super) fn on_restored(&mut self) {
        let current = self.model.room().map(|room| room.id.to_string());
        self.initial_room = self.initial_room.take().or(current);
        self.hits.clear();
        self.model.on_restored();
        self.load_inbox();
    }

    pub(super) fn list_rooms(&mut self) {
        if self.model.rooms.is_empty() {
            self.model
                .show_status("you have no rooms yet; use /new NAME [USER…] or /direct USER".into());
        }
        for n in 0..self.model.rooms.len() {
            let room = &self.model.rooms[n];
            let unread =
                if room.unread > 0 { format!(", {} unread", room.unread) } else { String::new() };
            let line = format!("{}. {}{unread}  {}", n + 1, room.title, room.id);
            self.model.show_status(line);
        }
    }

    pub(super) fn on_inbox(&mut self, entries: &[InboxEntry]) {
        for entry in entries.iter().filter(|entry| entry.kind != ConversationKind::User) {
            let id = entry.conversation_id;
            self.model.on_inbox_entry(entry);
            // Following guarantees that no later message is missed, even across reconnects. It
            // fails only if the client has closed, which is reported as an event.
            let _ = self.client.follow(id, entry.head_seq);
            if entry.kind == ConversationKind::Direct {
                self.spawn_request(
                    move |http| async move { Outcome::Details(http.group(id).await) },
                );
            }
        }
    }

    pub(super) fn open_initial_room(&mut self) {
        let Some(target) = self.initial_room.take() else { return self.list_rooms() };
        if let Some(n) = self.model.find(&target).filter(|_| target.parse::<usize>().is_err()) {
            self.switch_room(n);
        } else if let Some(user) = target.strip_prefix('@') {
            let user = user.to_owned();
            self.spawn_open(move |http| async move { http.open_direct(&user).await });
        } else if let Ok(id) = target.parse::<ConversationId>() {
            self.spawn_open(move |http| async move { http.group(id).await });
        } else {
            self.fail(format!(
                "{target:?} is not one of your conversations; specify cnv_…, @user or the \
                 name of one of your groups"
            ));
        }
    }
}
