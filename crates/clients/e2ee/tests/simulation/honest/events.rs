//! Events of devices, users and the server. An event returns `None` if it does not apply.

use hearth_e2ee::{ARCHIVE_NAME, Status};

use super::Run;
use crate::client::Client;
use crate::machine::Operation;
use crate::world::{DAY_MS, World};

type Event = fn(&mut Run<'_>, usize) -> Option<()>;

/// These users never leave.
const FOUNDERS: [&str; 2] = ["ann", "bob"];
const DEVICES_MAX: usize = 7;

/// The events that must not make any message unreadable.
pub(super) const HARMLESS: &[(&str, Event)] = &[
    ("event: offline or online", |run, client| run.toggle_connection(client)),
    ("event: new device", |run, client| run.add_device(client)),
    ("event: change of members", |run, client| {
        let id = run.random.pick(&run.ids[..2]);
        toggle_member(&run.world, &id, &run.clients[client].name.user)
    }),
    ("event: erasure", |run, client| run.erase(client)),
    ("event: deleted message", |run, _| run.delete_message()),
    ("event: deleted part of a backup", |run, _| run.delete_part()),
    ("event: takeover", |run, _| {
        run.world.server().at(&run.random.pick(&run.ids)).epoch += 1;
        Some(())
    }),
    ("event: two days", |run, _| {
        run.world.pass(2 * DAY_MS);
        Some(())
    }),
    ("event: copy", |run, _| {
        run.copies = run.clients.iter().map(|it| (it.name.clone(), it.copy())).collect();
        Some(())
    }),
    ("event: replication", |run, _| {
        run.salvage();
        run.replica = Some(run.world.server().at(&run.ids[1]).clone());
        Some(())
    }),
];

pub(super) const LOSSES: &[(&str, Event)] = &[
    ("event: deleted device", |run, client| run.delete_device(client)),
    ("event: restored copy", |run, client| run.restore(client)),
    ("event: new identity", |run, client| {
        run.random.one_in(2).then(|| run.replace_identity(client))
    }),
    ("event: reset", |run, client| {
        run.clients[client].core.reset(&run.random.pick(&run.ids)).attempt().ok()
    }),
    ("event: failover", |run, _| {
        run.stranded = run.world.server().at(&run.ids[1]).fail_over(run.replica.take()?);
        run.affected.insert(run.ids[1].clone());
        Some(())
    }),
];

pub(super) fn toggle_member(world: &World, id: &str, user: &str) -> Option<()> {
    let mut server = world.server();
    let conversation = Some(server.at(id)).filter(|_| !FOUNDERS.contains(&user))?;
    if conversation.members.contains_key(user) {
        conversation.remove(user);
    } else {
        conversation.add(user);
    }
    Some(())
}

impl Run<'_> {
    fn toggle_connection(&mut self, client: usize) -> Option<()> {
        if self.offline.len() > 1 {
            let name = self.random.pick(&Vec::from_iter(self.offline.clone()));
            self.offline.remove(&name);
            self.clients.iter_mut().find(|it| it.name == name)?.restart();
        }
        self.offline.insert(self.clients[client].name.clone()).then_some(())
    }

    /// Without losses, a device is set up at once. Otherwise that happens in its later steps.
    fn sign_in(&mut self, user: &str) {
        let device = self.new_name("device");
        let client = Client::new(&self.world, user, &device);
        client.machine.state().clock_error_ms = self.random.pick(&[0, -7_200_000, 1 << 36]);
        self.clients.push(client);
        let new = self.clients.len() - 1;
        if !self.settings.has_losses {
            while self.approve(new).is_some() {}
            self.clients[new].idle();
        }
    }

    fn add_device(&mut self, client: usize) -> Option<()> {
        let user = self.clients[client].name.user.clone();
        (self.clients.len() < DEVICES_MAX).then(|| self.sign_in(&user))
    }

    /// Tries to approve a device, and starts a new identity if its user has no approved one.
    pub(super) fn approve(&mut self, client: usize) -> Option<()> {
        let code = self.clients[client].core.account().done().approval_code?;
        let user = &self.clients[client].name.user;
        let may_approve = |it: &Client| it.name.user == *user && it.status() == Status::Approved;
        let Some(approver) = self.clients.iter().position(may_approve) else {
            self.replace_identity(client);
            return Some(());
        };
        let [old, new] = [approver, client].map(|it| self.clients[it].core.clone());
        if self.random.one_in(3) {
            let code = old.back_up(None).done();
            self.with_fault(client, |_| new.restore(&code).attempt().map(drop));
        } else {
            self.with_fault(approver, |_| old.approve(&code).attempt().map(drop));
            self.with_fault(client, |_| new.account().attempt().map(drop));
        }
        Some(())
    }

    fn replace_identity(&mut self, client: usize) {
        self.replaced.insert(self.clients[client].name.user.clone());
        self.with_fault(client, |run| run.clients[client].core.reset_identity().attempt());
    }

    fn delete_device(&mut self, client: usize) -> Option<()> {
        let name = self.clients[client].name.clone();
        let is_last = self.clients.iter().filter(|it| it.name.user == name.user).count() == 1;
        if is_last {
            self.random.one_in(3).then(|| self.sign_in(&name.user))?;
        }
        self.world.server().delete_device(&name);
        self.affected.insert(name.user);
        self.deleted.push(self.clients.remove(client));
        Some(())
    }

    fn restore(&mut self, client: usize) -> Option<()> {
        let storage_id = self.new_name("storage");
        let client = &mut self.clients[client];
        let copy = self.copies.get(&client.name)?.clone();
        if self.random.one_in(2) {
            client.options.storage_id = storage_id;
        }
        client.restore(copy);
        self.restored.insert(client.name.clone(), client.acknowledged.len());
        self.affected.insert(client.name.user.clone());
        Some(())
    }

    /// Erases a user, and puts a new one in their place.
    fn erase(&mut self, client: usize) -> Option<()> {
        let user = self.clients[client].name.user.clone();
        if FOUNDERS.contains(&&*user) || self.random.one_in(2) {
            return None;
        }
        self.salvage();
        self.replica = None;
        let (ids, successor) = (self.conversations_of(client), self.new_name("user"));
        self.clients.retain(|it| it.name.user != user);
        self.deleted.retain(|it| it.name.user != user);
        self.sign_in(&successor);
        self.affected.extend(self.settings.has_losses.then(|| successor.clone()));
        for id in &ids {
            self.world.server().at(id).remove(&user);
            self.world.server().at(id).add(&successor);
            // Otherwise the erasure resets the group.
            if self.random.one_in(2) {
                _ = self.clients[0].core.prepare(id).attempt();
            }
        }
        self.world.server().erase(&user);
        Some(())
    }

    fn delete_message(&mut self) -> Option<()> {
        let mut server = self.world.server();
        let conversation = server.at(&self.ids[self.random.pick(&[0, 2])]);
        let seq = conversation.messages.iter().nth_back(self.random.below(8))?["seq"].as_u64()?;
        conversation.delete(seq);
        Some(())
    }

    fn delete_part(&mut self) -> Option<()> {
        let mut server = self.world.server();
        let mut archives = server.conversations.values_mut().filter(|it| it.name == ARCHIVE_NAME);
        let archive = archives.nth(self.random.below(2))?;
        let mut parts = archive.messages.iter().filter(|it| it["deleted"] != true);
        let seq = parts.nth_back(self.random.below(2))?["seq"].as_u64()?;
        archive.delete(seq);
        Some(())
    }

    pub(super) fn salvage(&mut self) {
        self.world.server().at(&self.ids[1]).salvage(std::mem::take(&mut self.stranded));
    }
}
