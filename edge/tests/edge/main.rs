//! Integration tests of an edge over real sockets. On one side is a WebSocket or HTTP client. On
//! the other is a real mesh node that acts as the owner, using the production rules without a
//! store. The end-to-end tests cover the whole system.

#![allow(clippy::unwrap_used, reason = "a test should fail on any error")]

mod admission;
mod browsers;
mod chaos;
mod connections;
mod delivery;
mod frames;
mod harness;
mod http;
mod http2;
mod http_transport;
mod links;
mod mqtt;
mod newer;
mod overload;
mod owner;
mod presence;
mod proxies;
mod rates;
mod receipts;
mod region;
mod restore;
mod resume;
mod socket;
mod tls;
