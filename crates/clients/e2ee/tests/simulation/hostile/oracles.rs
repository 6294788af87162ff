//! Compares what the devices have read and shown with what the users wrote and saw. Every text is
//! unique, so it identifies its true author.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hearth_e2ee::{Hit, Participant, Trust};
use serde_json::json;

use super::{OUTSIDER, Run, USERS};
use crate::client::{Client, Encrypted, Shown};
use crate::encoding::{Field, Name};
use crate::machine::Operation;

#[derive(Default)]
pub(super) struct Oracles {
    pub(super) direct: String,
    /// The author of each forged text.
    pub(super) forgers: BTreeMap<String, Name>,
    /// A conversation that is not attacked, in which every client shows all honest users.
    reference: String,
    /// The view of each client there before any attack.
    genuine: Vec<Vec<Participant>>,
    confirmations: Vec<Confirmation>,
    /// The last edit that was shown, by client, conversation and `seq`.
    edits: BTreeMap<(usize, String, u64), Origin>,
}

struct Confirmation {
    client: usize,
    /// The device of the same user on which it was made.
    made_on: usize,
    contact: Participant,
    /// The number of messages that the client had encrypted.
    encrypted: usize,
}

/// The ciphertexts of an honest text, by their position among those of its client.
#[derive(Clone)]
struct Origin {
    client: usize,
    attempts: BTreeMap<usize, Arc<Encrypted>>,
}

impl Origin {
    /// Returns whether one process encrypted all of this text's attempts before any of the other's.
    fn precedes(&self, other: &Self) -> bool {
        let all = self.attempts.values().chain(other.attempts.values());
        self.client == other.client
            && all.map(|it| it.restarts).collect::<BTreeSet<_>>().len() == 1
            && self.attempts.keys().max() < other.attempts.keys().min()
    }

    fn first(&self) -> &Encrypted {
        self.attempts.values().next().unwrap()
    }
}

impl Oracles {
    pub(super) fn new(reference: &str, clients: &[Client]) -> Self {
        let genuine = clients.iter().map(|it| it.core.participants(reference).done()).collect();
        Self { reference: reference.to_owned(), genuine, ..Self::default() }
    }

    fn confirmations(&self, client: usize, user: &str) -> Vec<&Confirmation> {
        self.confirmations
            .iter()
            .filter(|it| it.client == client && it.contact.user == user)
            .collect()
    }

    fn assert_may_take_part(&self, conversation: &str, rogue: &Name, client: &Client) {
        assert_ne!(rogue.user, OUTSIDER, "a non-member took part");
        assert_ne!(rogue.user, client.name.user, "an unapproved own device took part");
        let is_third = conversation == self.direct && !USERS[..2].contains(&&*rogue.user);
        assert!(!is_third, "a third user took part in a direct conversation");
    }
}

fn recipient<'a>(sent: &'a Encrypted, name: &Name) -> Option<&'a Participant> {
    let listed = sent.participants.iter().find(|it| it.user == name.user);
    listed.filter(|it| it.is_member && it.devices.contains(&name.device))
}

impl Run {
    pub(super) fn contact(&self, client: usize, user: &str) -> Participant {
        self.clients[client].participant(&self.oracles.reference, user)
    }

    pub(super) fn record_confirmation(&mut self, made_on: usize, contact: Participant) {
        let is_own = |it: &(usize, &Client)| it.1.name.user == self.clients[made_on].name.user;
        for (client, device) in self.clients.iter().enumerate().filter(is_own) {
            let (contact, encrypted) = (contact.clone(), device.encrypted.len());
            self.oracles.confirmations.push(Confirmation { client, made_on, contact, encrypted });
        }
    }

    /// Lets every rogue try to decrypt every ciphertext, including those that were never appended.
    pub(super) fn check_secrecy(&mut self) {
        for mut rogue in std::mem::take(&mut self.rogues) {
            for (client, sender) in self.clients.iter().enumerate() {
                for (number, sent) in sender.encrypted.iter().enumerate() {
                    let outcome = match rogue.decrypt(&sent.frame["ciphertext"]) {
                        Some(_) => self.check_reader(client, number, &rogue.name),
                        None => "secret from a rogue",
                    };
                    self.counts.add(outcome);
                }
            }
            let has_file = rogue.contents().iter().any(|it| !it["attachments"].list().is_empty());
            assert!(!has_file, "{:?} has the key of an archive", rogue.name);
        }
    }

    fn check_reader(&self, client: usize, number: usize, rogue: &Name) -> &'static str {
        let sent = &self.clients[client].encrypted[number];
        let shown = recipient(sent, rogue).expect("a reader is shown as a recipient");
        self.oracles.assert_may_take_part(&sent.conversation, rogue, &self.clients[client]);
        let Some(genuine) = self.oracles.genuine[client].iter().find(|it| it.user == rogue.user)
        else {
            return "read by a listed member";
        };
        assert_ne!(shown.safety_number, genuine.safety_number, "an impostor has the true number");
        let mut confirmations = self.oracles.confirmations(client, &rogue.user);
        confirmations.retain(|it| it.encrypted <= number);
        let latest = BTreeMap::from_iter(confirmations.iter().map(|it| (it.made_on, &it.contact)));
        assert!(!latest.is_empty() || genuine.trust != Trust::Verified, "no confirmation");
        let is_confirmed = latest.values().any(|it| it.safety_number == shown.safety_number);
        assert!(is_confirmed || shown.trust == Trust::Changed, "no warning");
        "read by an impostor after a warning"
    }

    fn origin(&self, body: &str) -> Option<Origin> {
        self.clients.iter().enumerate().find_map(|(client, sender)| {
            let all = sender.encrypted.iter().cloned().enumerate();
            let attempts: BTreeMap<_, _> = all.filter(|(_, it)| it.message.body == body).collect();
            (!attempts.is_empty()).then_some(Origin { client, attempts })
        })
    }

    /// Checks what a client has shown since the last call.
    pub(super) fn check_shown(&mut self, client: usize) {
        for shown in std::mem::take(&mut self.clients[client].shown) {
            let outcome = match self.origin(&shown.opened.body) {
                _ if shown.opened.body.is_empty() => "shown: rejected",
                Some(origin) => self.check_honest(client, &shown, origin),
                None => self.check_forged(client, &shown),
            };
            self.counts.add(outcome);
        }
    }

    fn check_honest(&mut self, client: usize, shown: &Shown, origin: Origin) -> &'static str {
        let (Shown { conversation, seq, opened, .. }, sent) = (shown, origin.first());
        assert_eq!(author(shown), self.clients[origin.client].name, "wrong author");
        assert_eq!(*conversation, sent.conversation, "wrong conversation");
        // The approved devices of a user share their backup.
        let user = &self.clients[client].name.user;
        let mut readers = self.clients.iter().map(|it| &it.name).filter(|it| it.user == *user);
        let is_listed = |reader| origin.attempts.values().any(|it| recipient(it, reader).is_some());
        assert!(readers.any(is_listed), "hidden reader");
        if opened.recovered {
            return "shown: marked as recovered";
        }
        if let Some(edit_of) = sent.message.edit_of {
            assert_eq!(edit_of, *seq, "moved edit");
            let last =
                self.oracles.edits.insert((client, conversation.clone(), *seq), origin.clone());
            assert!(last.is_none_or(|last| !origin.precedes(&last)), "rolled back to {shown:?}");
        } else {
            let references = [sent.message.reply_to, sent.message.thread];
            assert_eq!([opened.reply_to, opened.thread], references, "changed references");
        }
        "shown: authentic"
    }

    fn check_forged(&self, client: usize, shown: &Shown) -> &'static str {
        let rogue = &self.oracles.forgers[&shown.opened.body];
        assert_eq!(author(shown), *rogue, "wrong author");
        self.oracles.assert_may_take_part(&shown.conversation, rogue, &self.clients[client]);
        if !USERS.contains(&&*rogue.user) {
            return "shown: hostile member";
        }
        let trust = self.contact(client, &rogue.user).trust;
        let is_warned = matches!(trust, Trust::Changed | Trust::NeedsConfirmation)
            || !self.oracles.confirmations(client, &rogue.user).is_empty();
        assert!(is_warned, "an impostor is shown as {trust:?}: {shown:?}");
        "shown: impostor with a warning"
    }

    /// Shows all of a client's stored messages at once, and checks for duplicates and their order.
    pub(super) fn check_store(&mut self, client: usize) {
        self.listen(client);
        self.check_shown(client);
        let mut hits = self.clients[client].core.search(&|_| true, usize::MAX).done();
        hits.retain(|hit| hit.conversation == self.id);
        hits.sort_by_key(|hit| hit.seq);
        let listed = |hit: &Hit| json!({"seq": hit.seq, "sender": hit.sender, "ciphertext": ""});
        let page = json!({"messages": Vec::from_iter(hits.iter().map(listed))});
        self.clients[client].open(&self.id, &page).unwrap();
        let (mut texts, mut earlier) = (BTreeSet::new(), Vec::new());
        for shown @ Shown { opened, .. } in &self.clients[client].shown {
            let origin =
                self.origin(&opened.body).filter(|it| it.first().message.edit_of.is_none());
            let Some(origin) = origin else { continue };
            assert!(texts.insert(&opened.body), "duplicate {shown:?}");
            if !opened.recovered {
                assert!(!earlier.iter().any(|it| origin.precedes(it)), "reordered {shown:?}");
                earlier.push(origin);
            }
        }
        self.check_shown(client);
    }
}

fn author(shown: &Shown) -> Name {
    Name::new(&shown.sender, shown.opened.device_id.as_ref().unwrap())
}
