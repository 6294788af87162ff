//! Integration tests of an edge over real sockets. On one side is a WebSocket or HTTP client. On
//! the other is a real mesh node that acts as the owner, using the production rules without a
//! store. The end-to-end tests cover the whole system.

#![allow(clippy::unwrap_used, reason = "a test should fail on any error")]

#[path = "edge/admission.rs"]
mod admission;
#[path = "edge/browsers.rs"]
mod browsers;
#[path = "edge/chaos.rs"]
mod chaos;
#[path = "edge/connections.rs"]
mod connections;
#[path = "edge/delivery.rs"]
mod delivery;
#[path = "edge/frames.rs"]
mod frames;
#[path = "edge/harness.rs"]
mod harness;
#[path = "edge/http.rs"]
mod http;
#[path = "edge/http2.rs"]
mod http2;
#[path = "edge/http_transport.rs"]
mod http_transport;
#[path = "edge/links.rs"]
mod links;
#[path = "edge/newer.rs"]
mod newer;
#[path = "edge/overload.rs"]
mod overload;
#[path = "edge/owner.rs"]
mod owner;

#[path = "edge/presence.rs"]
mod presence;
#[path = "edge/proxies.rs"]
mod proxies;
#[path = "edge/rates.rs"]
mod rates;
#[path = "edge/receipts.rs"]
mod receipts;
#[path = "edge/region.rs"]
mod region;
#[path = "edge/resume.rs"]
mod resume;
#[path = "edge/socket.rs"]
mod socket;
#[path = "edge/tls.rs"]
mod tls;
