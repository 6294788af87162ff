//! The structured attacks. Each returns `None` if it is not possible in the current state.

use hearth_e2ee::{ARCHIVE_NAME, Outgoing};
use serde_json::{Value, json};

use super::mutation::mutate;
use super::{MEMBER, Run, USERS};
use crate::client::edit;
use crate::encoding::{Field, Name};
use crate::machine::Operation;

type Attack = fn(&mut Run) -> Option<()>;

pub(super) const ALL: &[(&str, Attack)] = &[
    ("attack: intrude", Run::intrude),
    ("attack: add an accomplice", Run::add_accomplice),
    ("attack: recreate the group", Run::recreate),
    ("attack: falsify the directory", Run::falsify_directory),
    ("attack: restore the directory", Run::restore_directory),
    ("attack: change the members", Run::change_members),
    ("attack: forge", Run::forge),
    ("attack: swap", Run::swap),
    ("attack: roll back an edit", Run::roll_back),
    ("attack: duplicate", Run::duplicate),
    ("attack: drop", Run::withhold),
    ("attack: relabel", Run::relabel),
    ("attack: replay a message", Run::replay_message),
    ("attack: replay an event", Run::replay_event),
    ("attack: transplant a group", Run::transplant),
    ("attack: fork", Run::fork),
];

impl Run {
    fn pick_rogue(&mut self) -> usize {
        self.random.below(self.rogues.len())
    }

    fn intrude(&mut self) -> Option<()> {
        let rogue = self.pick_rogue();
        self.rogues[rogue].join(&self.id).ok()?;
        self.forge_by(rogue)
    }

    fn add_accomplice(&mut self) -> Option<()> {
        let (mut group, rogue) = (self.rogues[0].current(&self.id)?, self.pick_rogue());
        let package = self.rogues[rogue].key_package().binary();
        let victim = self.random.one_in(3).then(|| self.random.pick(&group.leaves()).index);
        let commit = group.commit(&[&package], victim.as_slice(), self.world.now_ms()).ok()?;
        self.rogues[0].submit(&self.id, commit).ok()?;
        self.forge_by(rogue)
    }

    fn recreate(&mut self) -> Option<()> {
        let rogue = self.pick_rogue();
        let users = if self.random.one_in(2) { &USERS[..1] } else { &USERS };
        self.rogues[rogue].recreate(&self.id, users)?;
        self.forge_by(rogue)
    }

    fn falsify_directory(&mut self) -> Option<()> {
        let index = self.random.pick(&[2, 2, 3, 4]);
        let rogue = &mut self.rogues[index];
        match self.random.below(4) {
            0 => {}
            1 => rogue.list_as_former_identity(),
            _ if rogue.identity.certificate.is_empty() => {
                self.world.server().directory.user(&rogue.name.user).identity_key.take();
            }
            _ => rogue.list_identity(),
        }
        if self.random.one_in(2) {
            rogue.join(&self.id).ok()?;
            return self.forge_by(index);
        }
        rogue.publish();
        self.world.server().at(&self.id).revoke(&|name| name.user == rogue.name.user);
        Some(())
    }

    /// Lists the true identities again, with key packages that may have been used.
    pub(super) fn restore_directory(&mut self) -> Option<()> {
        self.world.server().directory = self.honest_directory.clone();
        for client in &self.clients {
            client.core.account().attempt().ok()?;
            let packages = &mut self.honest_directory.device(&client.name).packages;
            packages.rotate_right(3);
            if self.random.one_in(8) {
                self.world.server().directory.device(&client.name).packages.clear();
            }
        }
        Some(())
    }

    fn change_members(&mut self) -> Option<()> {
        let mut server = self.world.server();
        let conversation = server.at(&self.id);
        match (conversation.members.contains_key(MEMBER), self.random.one_in(2)) {
            (false, true) => conversation.add(MEMBER),
            (false, false) => drop(conversation.members.insert(MEMBER.to_owned(), 1)),
            (true, true) => conversation.remove(MEMBER),
            (true, false) => {
                conversation.append("conversation.updated", json!({"removed": [MEMBER]}))
            }
        }
        Some(())
    }

    fn forge(&mut self) -> Option<()> {
        (0..self.rogues.len()).filter_map(|rogue| self.forge_by(rogue)).max()
    }

    /// Writes a message or an edit, under the rogue's own name or another.
    fn forge_by(&mut self, rogue: usize) -> Option<()> {
        self.counts.add("forged");
        let body = format!("forged {}", self.counts.of("forged"));
        self.oracles.forgers.insert(body.clone(), self.rogues[rogue].name.clone());
        let (mut content, victim) =
            (self.rogues[rogue].compose(&self.id, &body), self.pick_client());
        let is_disguised = self.random.one_in(3);
        if let Some(seq) = self.own_seq(victim).filter(|_| is_disguised && self.random.one_in(2)) {
            let original = self.world.server().at(&self.id).messages[seq as usize - 1].clone();
            content["client_msg_id"] = original["client_msg_id"].clone();
            content["edit_of"] = json!(seq);
        }
        if self.random.one_in(6) {
            mutate(&mut self.random, &mut content["order"]);
        }
        let mut frame = self.rogues[rogue].encrypt(&self.id, &content)?;
        frame["seq"] = content["edit_of"].clone();
        let name = if is_disguised { &self.clients[victim].name } else { &self.rogues[rogue].name };
        self.deliver(name, &frame)
    }

    fn deliver(&self, sender: &Name, frame: &Value) -> Option<()> {
        let mut server = self.world.server();
        match frame["seq"].as_u64() {
            Some(seq) => server.at(&self.id).edit(sender, seq, frame).ok()?,
            None => server.at(&self.id).append_message(sender, frame),
        };
        Some(())
    }

    /// Takes a frame from a client without appending it.
    fn capture(&mut self, client: usize, message: Outgoing) -> Option<Value> {
        let client = &mut self.clients[client];
        let count = client.encrypted.len();
        client.core.catch_up(&self.id).attempt().ok()?;
        client.outboxes.clear();
        client.enqueue(&self.id, message);
        _ = client.seal(&self.id);
        client.outboxes.clear();
        Some(client.encrypted.get(count)?.frame.clone())
    }

    fn capture_any(&mut self, client: usize) -> Option<Value> {
        let message = self.compose(client);
        self.capture(client, message)
    }

    fn withhold(&mut self) -> Option<()> {
        let client = self.pick_client();
        self.capture_any(client).map(drop)
    }

    fn swap(&mut self) -> Option<()> {
        let client = self.pick_client();
        let frames = [self.capture_any(client)?, self.capture_any(client)?];
        frames.iter().rev().try_for_each(|frame| self.deliver(&self.clients[client].name, frame))
    }

    fn roll_back(&mut self) -> Option<()> {
        let (client, reader) = (self.pick_client(), self.pick_client());
        self.listen(client);
        self.send(client);
        let seq = self.own_seq(client)?;
        let [older, newer] = [(); 2].map(|()| edit(seq, &self.compose(client).body));
        for frame in [self.capture(client, older)?, self.capture(client, newer)?].iter().rev() {
            self.deliver(&self.clients[client].name, frame)?;
            self.listen(reader);
        }
        Some(())
    }

    fn duplicate(&mut self) -> Option<()> {
        let client = self.pick_client();
        let message = self.compose(client);
        let (first, ids) = (self.capture(client, message.clone())?, [message.body.clone()]);
        self.clients[client].core.rejected(&self.id, &ids, "mls_stale_epoch").done();
        let frames = [first, self.capture(client, message)?];
        frames.iter().try_for_each(|frame| self.deliver(&self.clients[client].name, frame))
    }

    fn relabel(&mut self) -> Option<()> {
        let mut client = self.pick_client();
        let mut frame = self.capture_any(client)?;
        match self.random.pick(&["sender", "reply_to", "thread", "seq"]) {
            "sender" => client = self.pick_client(),
            field => frame[field] = json!(self.own_seq(client).filter(|_| !self.random.one_in(3))),
        }
        self.deliver(&self.clients[client].name, &frame)
    }

    fn replay_message(&mut self) -> Option<()> {
        let client = self.pick_client();
        let client = &self.clients[client];
        let mut frame = client.encrypted.iter().nth_back(self.random.below(4))?.frame.clone();
        frame["recovered"] = json!(self.random.one_in(3));
        self.deliver(&client.name, &frame)
    }

    fn replay_event(&mut self) -> Option<()> {
        let mut server = self.world.server();
        let conversation = server.at(&self.id);
        let frame = self.random.pick(&conversation.log);
        if frame["type"] == "mls.welcome" {
            conversation.reset();
        }
        conversation.append_mls(frame["type"].text(), frame["payload"].clone());
        Some(())
    }

    /// Moves the Welcome and the first message of a new conversation into this one.
    fn transplant(&mut self) -> Option<()> {
        let client = self.pick_client();
        let other = self.world.server().create(crate::server::Kind::Group, &USERS[..2]);
        let id = std::mem::replace(&mut self.id, other.clone());
        let frame = self.capture_any(client);
        self.id = id;
        self.world.server().at(&other).members.clear();
        let welcome = self.world.server().at(&other).events("mls.welcome").pop()?;
        self.world.server().at(&self.id).reset();
        self.world.server().at(&self.id).append_mls("mls.welcome", welcome);
        self.deliver(&self.clients[client].name, &frame?)
    }

    /// Returns to an earlier state, and usually admits it.
    fn fork(&mut self) -> Option<()> {
        let mut copy = self.copies.iter().nth_back(1 + self.random.below(4))?.clone();
        let mut server = self.world.server();
        copy.epoch = server.at(&self.id).epoch + u64::from(!self.random.one_in(4));
        copy.group.needs_commit = self.random.one_in(2);
        *server.at(&self.id) = copy;
        Some(())
    }

    pub(super) fn attack_backup(&mut self) {
        self.restore_directory();
        let conversations = self.world.server().conversations.clone();
        let (id, _) = conversations.iter().find(|(_, it)| it.name == ARCHIVE_NAME).unwrap();
        for rogue in &mut self.rogues {
            _ = rogue.join(id);
        }
        if self.clients[0].core.back_up(None).attempt().is_ok() {
            self.counts.add("backup");
        }
    }
}
