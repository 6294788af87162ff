//! One server and its clock, and the steps with which most tests begin.

use std::sync::{Arc, Mutex, MutexGuard};

use hearth_e2ee::Status;

use crate::client::Client;
use crate::machine::Operation;
use crate::server::{Kind, Response, Server};

pub(crate) const HOUR_MS: u64 = 3_600_000;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

#[derive(Clone)]
pub(crate) struct World(Arc<Mutex<Server>>);

impl World {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Server { now_ms: 1_600_000_000_000, ..Server::default() })))
    }

    /// Creates a conversation whose group has one device of each user.
    pub(crate) fn with<const N: usize>(
        kind: Kind,
        users: [&str; N],
    ) -> (Self, String, [Client; N]) {
        let world = Self::new();
        let mut clients = users.map(|user| world.sign_in(user, "phone"));
        let id = world.server().create(kind, &users);
        for client in &mut clients {
            client.core.prepare(&id).done();
            client.listen(&id).unwrap();
        }
        (world, id, clients)
    }

    #[track_caller]
    pub(crate) fn server(&self) -> MutexGuard<'_, Server> {
        self.0.try_lock().expect("the server is not in use")
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.server().now_ms
    }

    pub(crate) fn pass(&self, time_ms: u64) {
        self.server().now_ms += time_ms;
    }

    pub(crate) fn tamper(&self, tamper: impl FnMut(&str, &mut Response) + Send + 'static) {
        self.server().tamper = Some(Box::new(tamper));
    }

    pub(crate) fn sign_in(&self, user: &str, device: &str) -> Client {
        let client = Client::new(self, user, device);
        client.core.account().done();
        client
    }

    /// Signs in a further device of a user, and approves it.
    pub(crate) fn approved_by(&self, approver: &Client, device: &str) -> Client {
        let mut new = self.sign_in(&approver.name.user, device);
        assert_eq!(approver.core.approve(&new.approval_code()).done().history_error, None);
        assert_eq!(new.status(), Status::Approved);
        new.idle();
        new
    }
}
