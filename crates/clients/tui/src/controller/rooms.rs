//! Lists, creates and opens the user's rooms.

use wire::client::http::{CreateGroup, InboxEntry};
use wire::client::mls::Encryption;
use wire::{ConversationId, ConversationKind};

use super::{Controller, Outcome};
use crate::encrypted;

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
            let line = format!("{}. {}{unread}  {}", n + 1, room.label(), room.id);
            self.model.show_status(line);
        }
    }

    pub(super) fn on_inbox(&mut self, entries: &[InboxEntry]) {
        for entry in entries.iter().filter(|entry| entry.kind != ConversationKind::User) {
            let id = entry.conversation_id;
            if self.hides(id, entry.name.as_deref()) {
                continue;
            }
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

    pub(super) fn create_room(
        &mut self,
        kind: ConversationKind,
        name: String,
        members: Vec<String>,
    ) {
        let encryption = self.model.prefers_encrypted.then_some(Encryption::Mls);
        let new = CreateGroup { kind: Some(kind), name, members, encryption, ..Default::default() };
        self.spawn_open(move |http| async move { http.create_group(&new).await });
    }

    pub(super) fn open_direct(&mut self, user: String) {
        if self.model.prefers_encrypted {
            self.spawn_open(move |http| async move { http.open_encrypted_direct(&user).await });
        } else {
            self.spawn_open(move |http| async move { http.open_direct(&user).await });
        }
    }

    pub(super) fn open_initial_room(&mut self) {
        let Some(target) = self.initial_room.take() else { return self.list_rooms() };
        // `@user` names the plain conversation, even if only the encrypted one exists so far.
        let is_other_direct =
            |n: usize| target.starts_with('@') && self.model.rooms[n].id.is_encrypted();
        let found = self.model.find(&target).filter(|_| target.parse::<usize>().is_err());
        if self.model.prefers_encrypted {
            self.spawn_open(move |http| encrypted::open(http, target));
        } else if let Some(n) = found.filter(|n| !is_other_direct(*n)) {
            self.switch_room(n);
        } else if let Some(user) = target.strip_prefix('@') {
            self.open_direct(user.to_owned());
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
