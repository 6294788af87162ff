//! The Rust SDK for Hearth: a client for one user on one device, with automatic failover between
//! edges.
//!
//! A [`Client`] keeps one WebSocket open to the nearest edge of the mesh. When the connection fails or the
//! edge redirects it, the client connects to the next edge with jittered backoff. There it presents
//! the previous session's ticket (`resume`), requests the events it missed, and resends
//! unacknowledged messages unchanged. [`Events`] therefore yields the same stream as without the
//! interruption: every message of every conversation once, in `seq` order and without gaps, along
//! with the changes to earlier messages.
//!
//! The modules, in the order in which a message passes through them:
//!
//! | module | purpose |
//! |---|---|
//! | [`endpoint`] | sources of edge URLs and tokens, queried before every connection and before a token expires |
//! | `token_guard` | protects the client from a faulty source of tokens |
//! | `nearest` | discovers the edges of a mesh and sorts them by latency |
//! | [`Trust`] | the certificate authorities trusted for `https://` edges |
//! | `handle` | [`Client`], the application's entry point |
//! | `outbox` | unacknowledged messages, in order per conversation |
//! | `rotation` | edge selection and reconnect backoff |
//! | `dialer` | races connection attempts, also to replace a silent or distant edge |
//! | `dial` | one connection attempt: lookup, TCP, token, upgrade, `hello` |
//! | `service` | the task that owns the connection |
//! | `order` | `seq` order per conversation: drops duplicates and repairs gaps |
//! | `changes` | edits, deletions, reactions and membership changes, in `ver` order |
//! | [`Position`] | how far the application has read each conversation, for use after a restart |
//! | `events` | the queue that the application reads through [`Events`] |
//! | [`http`](mod@http) | groups, members, history, inbox, push, search, files, hooks and reports |
//! | [`e2ee`] | end-to-end encrypted conversations |
//!
//! ```no_run
//! # use hearth_client as client;
//! # use std::sync::Arc;
//! # type Id = wire::ConversationId;
//! # async fn example(net: Arc<dyn net::Net>, token: String, conversation: Id) {
//! use client::{Client, Event, Options};
//!
//! let edges = vec!["http://127.0.0.1:4000".to_owned()];
//! let options = Options::new(net, client::fixed(edges), client::fixed_token(token));
//! let (client, mut events) = Client::connect(options);
//! let ack = client.send(conversation, "hello").await.expect("acknowledged");
//! while let Some(event) = events.next().await {
//!     if let Event::Message { message, .. } = event {
//!         println!("{} <{}> {}", message.seq, message.sender, message.content.body);
//!     }
//! }
//! # drop(ack);
//! # }
//! ```

#![warn(missing_docs)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod changes;
mod dial;
mod dialer;
mod drafts;
pub mod e2ee;
pub mod endpoint;
mod events;
mod handle;
pub mod http;
mod login;
mod nearest;
mod options;
mod order;
mod outbox;
mod position;
mod presence;
mod rotation;
mod send_error;
mod service;
mod state;
mod token_guard;
mod trust;

pub use drafts::{Drafts, StreamedDraft};
pub use endpoint::{Endpoints, TokenError, Tokens, fixed, fixed_token};
pub use events::Event;
pub use handle::{Client, Events, Pending};
pub use http::{Http, HttpError};
pub use login::Login;
pub use options::{Options, Read};
pub use position::Position;
pub use send_error::SendError;
pub use state::State;
pub use trust::{Trust, TrustError};
pub use wire::client::event::AckPayload as Ack;
