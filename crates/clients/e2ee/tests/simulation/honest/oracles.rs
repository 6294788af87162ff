//! Compares the server's final history with what the devices have shown.

use std::collections::{BTreeMap, BTreeSet};

use hearth_e2ee::{Error, Notice, Status, Undecryptable};
use serde_json::Value;

use super::Run;
use crate::client::{Client, Encrypted};
use crate::encoding::Field;
use crate::machine::Operation;
use crate::server::Conversation;

/// The texts that any device of a user has shown.
type Seen<'a> = BTreeSet<(&'a str, &'a str)>;

impl Run<'_> {
    /// Checks that a failed operation had a cause.
    pub(super) fn check_error(&mut self, client: usize, error: &Error) {
        let client = &self.clients[client];
        let is_expected = match &*error.code {
            // An injected fault, a race, a removal, and the edit of a message that is gone.
            "interrupted" | "overloaded" | "not_a_member" | "not_found" => true,
            "forbidden" => client.status() != Status::Approved,
            _ => false,
        };
        assert!(is_expected, "{:?} failed with {error:?}", client.name);
        self.counts.add(&format!("error: {}", error.code));
    }

    pub(super) fn check(&mut self) {
        for client in 0..self.clients.len() {
            for id in self.conversations_of(client) {
                self.clients[client].read(&id);
            }
        }
        let all = || self.clients.iter().chain(&self.deleted);
        let mut seen = Seen::new();
        for client in all() {
            self.check_alarms(client);
            seen.extend(client.shown.iter().map(|it| (&*client.name.user, &*it.opened.body)));
        }
        let mut outcomes = Vec::new();
        for id in &self.ids {
            let conversation = self.world.server().at(id).clone();
            all().for_each(|sender| {
                outcomes.extend(self.check_sender(sender, id, &conversation, &seen))
            });
        }
        outcomes.into_iter().for_each(|outcome| self.counts.add(outcome));
    }

    /// Checks that the uploads end, and that a user's devices can then all read the same messages.
    pub(super) fn check_backups(&mut self) {
        self.clients.iter().for_each(|client| _ = client.core.back_up(None).done());
        let mut uploads = Vec::new();
        for _ in 0..6 {
            self.world.pass(60_000);
            self.clients.iter_mut().for_each(Client::idle);
            uploads.push(self.world.server().files.len());
        }
        assert_eq!(uploads[4], uploads[5], "the uploads do not end: {uploads:?}");
        let mut histories = BTreeMap::new();
        for client in 0..self.clients.len() {
            for id in self.conversations_of(client) {
                let client = &mut self.clients[client];
                let mut texts = client.read(&id);
                texts.retain(|text| !text.starts_with('<'));
                let other = histories.insert((client.name.user.clone(), id), texts.clone());
                assert_eq!(other.as_ref().unwrap_or(&texts), &texts, "{:?}", client.name);
            }
        }
    }

    fn check_alarms(&self, client: &Client) {
        for warning in client.warnings() {
            let has_cause =
                warning.strip_prefix("changed ").is_some_and(|it| self.replaced.contains(it));
            assert!(has_cause, "false alarm at {:?}: {warning}", client.name);
        }
        let is_alarm = |problem| problem == Some(Undecryptable::NotAuthentic);
        let alarm = client.shown.iter().find(|it| is_alarm(it.opened.problem));
        assert!(alarm.is_none(), "false alarm at {:?}: {alarm:?}", client.name);
    }

    /// Returns the outcome of each acknowledged message of a device, for each other member.
    fn check_sender(
        &self,
        sender: &Client,
        id: &str,
        conversation: &Conversation,
        seen: &Seen<'_>,
    ) -> Vec<&'static str> {
        let by = |field: &str| {
            BTreeMap::from_iter(conversation.messages.iter().map(|it| (it[field].text(), it)))
        };
        let (by_id, by_ciphertext) = (by("client_msg_id"), by("ciphertext"));
        let others = conversation.members.keys().filter(|user| **user != sender.name.user);
        let marks: BTreeMap<_, _> =
            others.map(|user| (user, self.marks(sender, id, conversation, user))).collect();
        let mut outcomes = Vec::new();
        for sent in sender.acknowledged.iter().filter(|it| it.conversation == id) {
            let body = &*sent.message.body;
            let Some(stored) = by_ciphertext.get(sent.frame["ciphertext"].text()) else {
                let is_superseded = sent.message.edit_of.is_some() || by_id.contains_key(body);
                outcomes.push(if is_superseded {
                    "edited or deleted"
                } else {
                    self.check_loss(sender, sent, conversation)
                });
                continue;
            };
            outcomes.push("checked messages");
            let (seq, ver) = (stored["seq"].number(), stored["ver"].number());
            for (user, marks) in marks.iter().filter(|(user, _)| conversation.members[**user] < ver)
            {
                let is_marked = marks.iter().any(|(from, to)| (from..=to).contains(&&seq));
                let has_cause = self.replaced.contains(*user)
                    || [user, id].iter().any(|it| self.affected.contains(*it));
                let is_told = is_marked || sent.unreachable.contains(user);
                outcomes.push(match (seen.contains(&(user.as_str(), body)), is_told) {
                    (true, false) => "readable",
                    (true, true) if !self.settings.has_losses => "marked without a loss",
                    (true, true) => "readable, but not on every device",
                    (false, true) if has_cause => "told",

                    (false, _) => panic!(
                        "{user} cannot read {body} of {:?} at {id}/{seq}; told: {is_told}",
                        sender.name
                    ),
                });
            }
        }
        outcomes
    }

    fn is_present(&self, sender: &Client, conversation: &Conversation) -> bool {
        conversation.members.contains_key(&sender.name.user)
            && self.clients.iter().any(|it| it.name == sender.name)
    }

    /// Returns what a sender shows as unreadable for a user. If the sender is gone, it suffices
    /// that the log has a report.
    fn marks(
        &self,
        sender: &Client,
        id: &str,
        conversation: &Conversation,
        user: &str,
    ) -> Vec<(u64, u64)> {
        if self.is_present(sender, conversation) {
            return sender.unreadable_for(id, user);
        }
        let mut marked = BTreeSet::new();
        let edits = conversation.events("message.edited");
        for report in
            conversation.events("mls.unreadable").iter().filter(|it| it["user_id"] == user)
        {
            let seqs = report["from_seq"].number()..=report["to_seq"].number();
            let read_seq = report["read_seq"].number();
            let read = conversation.messages.iter().find(|it| it["seq"] == read_seq);
            let is_later =
                |edit: &&Value| read.is_none_or(|it| it["ver"].number() < edit["ver"].number());
            let edited: BTreeSet<_> =
                edits.iter().filter(is_later).map(|it| it["seq"].number()).collect();
            if report["withdrawn"] == true {
                marked.retain(|seq| !seqs.contains(seq));
            } else {
                marked.extend(seqs.filter(|seq| *seq > read_seq || edited.contains(seq)));
            }
        }
        marked.into_iter().map(|seq| (seq, seq)).collect()
    }

    fn check_loss(
        &self,
        sender: &Client,
        sent: &Encrypted,
        conversation: &Conversation,
    ) -> &'static str {
        // A copy does not know the messages that were sent after it was made.
        let mut forgotten = sender
            .acknowledged
            .iter()
            .take(self.restored.get(&sender.name).copied().unwrap_or_default());
        if !self.is_present(sender, conversation)
            || forgotten.any(|it| it.message.body == sent.message.body)
        {
            return "lost with a region, and the sender is gone";
        }
        let client_msg_id = sent.message.client_msg_id.clone();
        let notice = Notice::Lost { conversation: sent.conversation.clone(), client_msg_id };
        assert!(sender.has_noticed(&notice), "{:?} lacks {notice:?}", sender.name);
        "lost with a region, and told"
    }
}
