//! Random runs with an honest server. Every acknowledged message must be readable by each member,
//! or its sender must be told.

mod events;
mod oracles;

use std::collections::{BTreeMap, BTreeSet};

use hearth_e2ee::{Error, Notice, Outgoing, Status};

use crate::client::{Client, edit, text};
use crate::encoding::{Field, Name};
use crate::machine::{Fault, Operation, Storage};
use crate::random::{Counts, Random, seeds};
use crate::server::{Conversation, Kind, Stranded};
use crate::world::World;

#[derive(Clone, Copy)]
struct Settings {
    /// Whether keys get lost: with devices, identities, restored copies and regions.
    has_losses: bool,
    steps: usize,
    burst_max: usize,
}

#[test]
fn crashes_and_changes_of_members_make_no_message_unreadable() {
    let mut counts = Counts::default();
    seeds(1).for_each(|seed| {
        simulate(seed, Settings { has_losses: false, steps: 150, burst_max: 4 }, &mut counts)
    });
    println!("{counts:#?}");
    assert!(counts.of("readable") > 30 && counts.of("crash") > 0);
}

#[test]
fn no_message_is_silently_unreadable_when_keys_are_lost() {
    let mut counts = Counts::default();
    seeds(1).for_each(|seed| {
        simulate(seed, Settings { has_losses: true, steps: 250, burst_max: 4 }, &mut counts)
    });
    println!("{counts:#?}");
    assert!(counts.of("readable") > 30 && counts.of("crash") > 0);
}

/// With this seed, one of Dave's devices skips 32 messages while he is not a member.
#[test]
fn a_device_imports_the_messages_that_it_skipped_during_a_removal() {
    let settings = Settings { has_losses: true, steps: 200, burst_max: 64 };
    simulate(1_799_185_159_015, settings, &mut Counts::default());
}

#[test]
#[ignore = "soak: mls"]
fn no_message_of_100_000_is_silently_unreadable() {
    let mut counts = Counts::default();
    for seed in seeds(1_000) {
        simulate(
            seed,
            Settings { has_losses: seed % 4 > 0, steps: 200, burst_max: 64 },
            &mut counts,
        );
        if counts.of("checked messages") >= 100_000 {
            break;
        }
    }
    println!("{counts:#?}");
    assert!(counts.of("checked messages") >= 100_000);
    assert!((1..counts.of("readable") / 5).contains(&counts.of("told")));
    assert!(counts.of("marked without a loss") < counts.of("readable") / 100);
    for (name, _) in events::HARMLESS.iter().chain(events::LOSSES) {
        assert!(counts.of(name) > 0, "{name} did not occur");
    }
}

fn simulate(seed: u64, settings: Settings, counts: &mut Counts) {
    println!("HEARTH_SEED={seed}");
    let mut run = Run::new(seed, settings, counts);
    (0..settings.steps).for_each(|_| run.step());
    run.finish();
    run.check();
    run.check_backups();
}

struct Run<'a> {
    world: World,
    random: Random,
    settings: Settings,
    counts: &'a mut Counts,
    clients: Vec<Client>,
    deleted: Vec<Client>,
    offline: BTreeSet<Name>,
    /// A group, a group with `region` durability, and a direct conversation.
    ids: [String; 3],
    copies: BTreeMap<Name, Storage>,
    /// The number of acks that each device had received when it was last restored.
    restored: BTreeMap<Name, usize>,
    /// The users and conversations that have lost keys, or have been without a device.
    affected: BTreeSet<String>,
    /// The users who have started a new identity.
    replaced: BTreeSet<String>,
    /// The state of the regional group that a failover would continue from.
    replica: Option<Conversation>,
    stranded: Stranded,
    names: usize,
}

impl<'a> Run<'a> {
    fn new(seed: u64, settings: Settings, counts: &'a mut Counts) -> Self {
        let (world, users) = (World::new(), ["ann", "bob", "carol", "dave"]);
        let clients = users.iter().map(|user| world.sign_in(user, "phone")).collect();
        let kinds = [(Kind::Group, 4), (Kind::RegionalGroup, 3), (Kind::Direct, 2)];
        Self {
            ids: kinds.map(|(kind, size)| world.server().create(kind, &users[..size])),
            world,
            random: Random(seed),
            settings,
            counts,
            clients,
            deleted: Vec::new(),
            offline: BTreeSet::new(),
            copies: BTreeMap::new(),
            restored: BTreeMap::new(),
            affected: BTreeSet::new(),
            replaced: BTreeSet::new(),
            replica: None,
            stranded: Stranded::default(),
            names: 0,
        }
    }

    fn new_name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    fn conversations_of(&self, client: usize) -> Vec<String> {
        let mut ids = self.world.server().inbox(&self.clients[client].name.user);
        ids.retain(|id| self.ids.contains(id));
        ids
    }

    fn step(&mut self) {
        self.world.pass(2_000);
        let client = self.random.below(self.clients.len());
        if self.random.one_in(4) {
            let is_loss = self.settings.has_losses && self.random.one_in(3);
            let (name, event) =
                self.random.pick(if is_loss { events::LOSSES } else { events::HARMLESS });
            if event(self, client).is_some() {
                self.counts.add(name);
            }
        } else if !self.offline.contains(&self.clients[client].name) {
            self.with_fault(client, |run| run.act(client));
            if self.random.one_in(4) && self.approve(client).is_some() {
                self.counts.add("approval");
            }
        }
    }

    /// Sometimes lets a host call fail or crash the client, which then restarts.
    fn with_fault(&mut self, client: usize, action: impl FnOnce(&mut Self) -> Result<(), Error>) {
        let machine = self.clients[client].machine.clone();
        if self.random.one_in(3) {
            let calls_max = self.random.pick(&[10, 30, 100]);
            let (calls_before, is_crash) = (self.random.below(calls_max), !self.random.one_in(3));
            machine.state().fault =
                Some(Fault { calls_before, is_crash, random: self.random.split() });
        }
        let outcome = action(self);
        machine.state().fault = None;
        machine.state().race = None;
        if machine.state().has_crashed {
            self.counts.add("crash");
            // The frames in flight may still arrive, but their acks do not.
            for id in self.ids.iter().filter(|_| self.random.one_in(2)) {
                self.clients[client].transmit(id).unwrap();
            }
            self.clients[client].restart();
        } else if let Err(error) = outcome {
            self.check_error(client, &error);
        }
    }

    fn act(&mut self, client: usize) -> Result<(), Error> {
        let ids = self.conversations_of(client);
        let Some(id) = ids.get(self.random.below(ids.len().max(1))) else { return Ok(()) };
        if self.random.one_in(4) {
            self.arrange_race(client, id);
        }
        if self.random.one_in(2) {
            self.clients[client].listen(id)?;
        }
        match self.random.below(10) {
            0 | 1 => self.clients[client].work().pop().map_or(Ok(()), Err),
            2 | 3 => self.read(client, id),
            choice => {
                for _ in 0..=self.random.below(self.settings.burst_max) {
                    let message = self.compose(client, id);
                    self.clients[client].enqueue(id, message);
                }
                let client = &mut self.clients[client];
                if choice < 6 { client.seal(id) } else { client.flush(id) }.map(drop)
            }
        }
    }

    /// Lets another device commit, or the members change, between two requests of a client.
    fn arrange_race(&mut self, client: usize, id: &str) {
        let rival = self.random.below(self.clients.len());
        let Client { core, name, .. } = &self.clients[rival];
        if rival == client || self.offline.contains(name) {
            return;
        }
        let (world, core, user, id) =
            (self.world.clone(), core.clone(), name.user.clone(), id.to_owned());
        let changes_members = id != self.ids[2] && self.random.one_in(2);
        let race = move || {
            if changes_members {
                events::toggle_member(&world, &id, &user);
            }
            _ = core.prepare(&id).attempt();
        };
        self.clients[client].machine.state().race = Some((self.random.below(6), Box::new(race)));
    }

    fn compose(&mut self, client: usize, id: &str) -> Outgoing {
        let body = self.new_name("m");
        let Client { shown, name, .. } = &self.clients[client];
        // The model does not salvage edits and references.
        let targets = shown.iter().filter(|it| it.conversation == id && id != self.ids[1]);
        let target =
            targets.rev().filter(|it| !it.opened.body.is_empty()).nth(self.random.below(4));
        match (self.random.below(8), target) {
            (0 | 1, Some(target)) if target.sender == name.user => edit(target.seq, &body),
            (2, Some(target)) => Outgoing { reply_to: Some(target.seq), ..text(&body) },
            (3, Some(target)) => Outgoing { thread: Some(target.seq), ..text(&body) },
            _ => text(&body),
        }
    }

    /// Shows the messages after the device's read receipt and the edited ones, and moves the receipt.
    fn read(&mut self, client: usize, id: &str) -> Result<(), Error> {
        let client = &mut self.clients[client];
        let after = self.world.server().at(id).receipts.get(&client.name).copied().unwrap_or(0);
        let mut page = self.world.server().at(id).history(0, usize::MAX);
        let seq = after.max(page["messages"].list().len() as u64);
        let messages = page["messages"].as_array_mut().unwrap();
        messages.retain(|it| it["seq"].number() > after || !it["edited_ts_ms"].is_null());
        client.open(id, &page)?;
        let earlier = client.machine.state().notices.len();
        if client.core.may_acknowledge(id, seq).attempt()? {
            // Like the real clients, this one shows the page again after an import.
            let is_import = |notice: &Notice| matches!(notice, Notice::Imported { .. });
            if client.machine.state().notices[earlier..].iter().any(is_import) {
                client.open(id, &page)?;
            }
            self.world.server().at(id).receipts.insert(client.name.clone(), seq);
        }
        Ok(())
    }

    /// Brings every device online and lets it empty its outbox.
    fn finish(&mut self) {
        self.salvage();
        self.clients.iter().for_each(|client| _ = client.status());
        for client in 0..self.clients.len() {
            while self.clients[client].status() != Status::Approved {
                self.approve(client);
            }
        }
        self.world.pass(60_000);
        for client in 0..self.clients.len() {
            for id in self.conversations_of(client) {
                while let Err(error) = self.clients[client].flush(&id) {
                    assert!(!error.is_transient && error.code != "forbidden", "{error:?}");
                    self.check_error(client, &error);
                }
                assert!(self.clients[client].outboxes[&id].queue.is_empty(), "messages still wait");
            }
        }
        for _ in 0..2 {
            for client in &mut self.clients {
                client.core.on_connected();
                client.idle();
            }
        }
    }
}
