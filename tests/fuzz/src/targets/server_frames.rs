//! Frames sent by a server, which the SDK must parse safely even if the server is hostile.

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use wire::client::event::{self, Envelope, Event};

use crate::documented_frames;

fuzz!(documented_frames(), |input| {
    let Ok(text) = str::from_utf8(input) else { return };
    let Ok((envelope, event)) = event::parse(text) else { return };
    let Envelope { id, kind, conversation_id, client_msg_id, re, payload: () } = envelope.clone();
    let payload = payload(&event);
    let serialized = Envelope { id, kind, conversation_id, client_msg_id, re, payload }.to_json();
    assert_eq!(
        event::parse(&serialized).expect("a serialized event can be parsed again"),
        (envelope, event)
    );
});

fn payload(event: &Event) -> Box<RawValue> {
    match event {
        Event::Hello(payload) => json(payload),
        Event::Ack(payload) => json(payload),
        Event::Message(payload) => json(payload),
        Event::Edited(payload) => json(payload),
        Event::Deleted(payload) => json(payload),
        Event::Reaction(payload) => json(payload),
        Event::Joined(payload) => json(payload),
        Event::Left(payload) => json(payload),
        Event::Updated(payload) => json(payload),
        Event::Thread(payload) => json(payload),
        Event::Settings(payload) => json(payload),
        Event::Me(payload) => json(payload),
        Event::User(payload) => json(payload),
        Event::Blocked(payload) => json(payload),
        Event::Typing(payload) => json(payload),
        Event::Receipt(payload) => json(payload),
        Event::Presence(payload) => json(payload),
        Event::Behind(payload) => json(payload),
        Event::SyncDone(payload) => json(payload),
        Event::SyncReset(payload) => json(payload),
        Event::Goaway(payload) => json(payload),
        Event::Error(payload) => json(payload),
        Event::Pong(payload) => json(payload),
        Event::Mls(payload) => json(payload),
        Event::TokenRenewed(payload) => json(payload),
        Event::Unknown(_) => json(&()),
    }
}

fn json(payload: &impl Serialize) -> Box<RawValue> {
    to_raw_value(payload).expect("plain data in memory always serializes")
}
