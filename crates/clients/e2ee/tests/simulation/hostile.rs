//! Random runs against a server that drops, replays, reorders and forges, and that has devices of
//! its own: a member, an outsider and impostors.

mod attacks;
mod mutation;
mod oracles;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hearth_e2ee::{Outgoing, Trust};

use self::oracles::Oracles;
use crate::client::{Client, edit, text};

use crate::encoding::Field;
use crate::machine::Operation;
use crate::random::{Counts, Random, seeds};
use crate::rogue::Rogue;
use crate::server::{Conversation, Directory, Kind};
use crate::world::{DAY_MS, World};

/// The honest users. The direct conversation is between the first two.
const USERS: [&str; 3] = ["ann", "bob", "cy"];
/// The server never lists this user as a member.
const OUTSIDER: &str = "eve";
const MEMBER: &str = "mal";
/// A server can make a conversation unusable, so each lasts only this many steps.
const STEPS: usize = 30;

#[test]
fn a_hostile_server_reads_and_forges_nothing_unnoticed() {
    let counts = simulate(seeds(2));
    assert!(counts.of("shown: authentic") > 100 && counts.of("shown: rejected") > 20);
    assert!(counts.of("secret from a rogue") > 100 && counts.of("mutated") > 10);
    assert!(counts.of("read by a listed member") > 0);
}

#[test]
fn the_backup_does_not_swap_two_messages_of_which_each_device_has_accepted_one() {
    simulate([1_799_410_522_055]);
}

#[test]
#[ignore = "soak: mls"]
fn a_hostile_server_reads_and_forges_nothing_unnoticed_in_many_runs() {
    let counts = simulate(seeds(100));
    let outcomes =
        ["read by an impostor after a warning", "shown: impostor with a warning", "backup"];
    for name in attacks::ALL.iter().map(|(name, _)| name).chain(&outcomes) {
        assert!(counts.of(name) > 0, "{name} did not occur");
    }
}

fn simulate(seeds: impl IntoIterator<Item = u64>) -> Counts {
    let mut counts = Counts::default();
    for seed in seeds {
        println!("HEARTH_SEED={seed}");
        let mut run = Run::new(seed, counts);
        for kind in [Kind::Group, Kind::Direct, Kind::RegionalGroup] {
            run.start_conversation(kind);
            (0..STEPS).for_each(|_| run.step());
            (0..run.clients.len()).for_each(|client| run.check_store(client));
        }
        run.attack_backup();
        run.check_secrecy();
        counts = run.counts;
    }
    println!("{counts:#?}");
    counts
}

struct Run {
    world: World,
    random: Random,
    counts: Counts,
    clients: Vec<Client>,
    rogues: Vec<Rogue>,
    /// The conversation under attack, and earlier states of it.
    id: String,
    copies: Vec<Conversation>,
    honest_directory: Directory,
    oracles: Oracles,
}

impl Run {
    fn new(seed: u64, counts: Counts) -> Self {
        let (world, id, clients) = World::with(Kind::Group, USERS);
        let mut clients = Vec::from(clients);
        assert!(clients[0].verify(&id, &clients[1]));
        clients.push(world.approved_by(&clients[0], "laptop"));
        clients.iter_mut().for_each(Client::idle);
        world.server().at(&id).members.clear();
        let names = [
            (MEMBER, "phone"),
            (OUTSIDER, "phone"),
            ("bob", "phone"),
            ("bob", "raw"),
            ("ann", "rogue"),
        ];
        let mut rogues = Vec::from(names.map(|(user, device)| Rogue::new(&world, user, device)));
        rogues[0].list_identity();
        rogues[0].publish();
        rogues[3].identity.certificate.clear();
        world.server().is_lax = true;
        let honest_directory = world.server().directory.clone();
        let oracles = Oracles::new(&id, &clients);
        Self {
            world,
            random: Random(seed),
            counts,
            clients,
            rogues,
            id,
            copies: Vec::new(),
            honest_directory,
            oracles,
        }
    }

    fn start_conversation(&mut self, kind: Kind) {
        let members = [&USERS[..], &[MEMBER]].concat();
        let members = if kind == Kind::Direct { &members[..2] } else { &members };
        self.world.server().at(&self.id).members.clear();
        self.id = self.world.server().create(kind, members);
        self.copies.clear();
        self.restore_directory();
        if kind == Kind::Direct {
            self.oracles.direct.clone_from(&self.id);
            for client in &self.clients {
                let peer = if client.name.user == "ann" { "bob" } else { "ann" };
                client.core.bind_direct(&self.id, peer).done();
            }
        }
        self.send(0);
    }

    /// Returns a client of a user who belongs in the conversation.
    fn pick_client(&mut self) -> usize {
        self.random.pick(if self.id == self.oracles.direct { &[0, 1, 1, 3] } else { &[0, 1, 2, 3] })
    }

    fn step(&mut self) {
        self.copies.push(self.world.server().at(&self.id).clone());
        let (name, attack) = self.random.pick(attacks::ALL);
        if attack(self).is_some() {
            self.counts.add(name);
        }
        let mutations = Arc::new(AtomicUsize::new(0));
        if self.random.one_in(3) {
            self.world.tamper(mutation::of_responses(self.random.split(), mutations.clone()));
        }
        let client = self.pick_client();
        if !self.random.one_in(4) {
            self.listen(client);
        }
        self.act(client);
        self.world.server().tamper = None;
        (0..mutations.load(Ordering::Relaxed)).for_each(|_| self.counts.add("mutated"));
        self.check_shown(client);
    }

    fn listen(&mut self, client: usize) {
        let mut frames = self.clients[client].poll(&self.id);
        if self.random.one_in(5) {
            mutation::mutate(&mut self.random, &mut frames);
        }
        _ = self.clients[client].receive(&self.id, frames.list());
    }

    fn act(&mut self, client: usize) {
        match self.random.below(20) {
            0 => self.clients[client].restart(),
            1 => self.confirm(client),
            2..=4 => {
                self.world.pass(if self.random.one_in(10) { 7 * DAY_MS } else { 20_000 });
                self.clients[client].work();
            }
            5..=8 => {
                let mut page = self.world.server().at(&self.id).history(0, usize::MAX);
                mutation::mutate(&mut self.random, &mut page);
                _ = self.clients[client].open(&self.id, &page);
            }
            _ => self.send(client),
        }
    }

    fn compose(&mut self, client: usize) -> Outgoing {
        self.counts.add("composed");
        let body = format!("honest {}", self.counts.of("composed"));
        let seq = self.random.below(self.world.server().at(&self.id).messages.len() + 1) as u64;
        match (self.random.below(6), self.own_seq(client)) {
            (0, Some(seq)) => edit(seq, &body),
            (1, _) => Outgoing { reply_to: Some(seq), ..text(&body) },
            (2, _) => Outgoing { thread: Some(seq), ..text(&body) },
            _ => text(&body),
        }
    }

    fn own_seq(&self, client: usize) -> Option<u64> {
        let (mut server, user) = (self.world.server(), &self.clients[client].name.user);
        server.at(&self.id).messages.iter().rfind(|it| it["sender"] == *user)?["seq"].as_u64()
    }

    fn send(&mut self, client: usize) {
        let message = self.compose(client);
        _ = self.clients[client].try_send(&self.id, message);
    }

    /// The user accepts whichever identities have changed.
    fn confirm(&mut self, client: usize) {
        self.check_shown(client);
        for user in USERS {
            let shown = self.contact(client, user);
            if matches!(shown.trust, Trust::Changed | Trust::NeedsConfirmation) {
                self.clients[client].core.confirm(user, Some(&shown.safety_number)).done();
                self.record_confirmation(client, shown);
            }
        }
    }
}
