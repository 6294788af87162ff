//! Search results and their surrounding messages.

use client::http::SearchPage;
use control_api::text::sanitize;
use wire::client::event::MessagePayload;

use super::Model;
use super::messages::{body_of, sender_of};

impl Model {
    pub(in super::super) fn show_hits(&mut self, page: &SearchPage) {
        for (number, hit) in (1..).zip(&page.hits) {
            let room = self.rooms.iter().find(|room| room.id == hit.conversation_id);
            let title = room.map_or("", |room| &room.title);
            let day =
                self.local_time(hit.ts_ms).map(|at| at.date().to_string()).unwrap_or_default();
            let line = format!("{number}. {title} {day} {}: {}", hit.sender, hit.marked("«", "»"));
            self.show_status(sanitize(&line));
        }
        let end = if page.hits.is_empty() { "no results" } else { "use /jump N to open a result" };
        let older = if page.next.is_some() { "; add more words to find older results" } else { "" };
        let gaps = if page.complete { "" } else { "; the results may be incomplete" };
        self.show_status(format!("{end}{older}{gaps}"));
    }

    pub(in super::super) fn show_context(&mut self, seq: u64, messages: &[MessagePayload]) {
        for message in messages.iter().filter(|message| !message.deleted) {
            let mark = if message.seq == seq { '▶' } else { '│' };
            let (time, body) =
                (self.format_time(message.ts_ms), body_of(message).replace('\n', " "));
            self.show_status(format!("{mark} {time} {}: {body}", sender_of(message)));
        }
    }
}
