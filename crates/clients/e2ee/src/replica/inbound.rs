//! Decrypts messages and edits, and checks that they are in the place for which they were written.

use mls_member::epoch_of;

use super::Replica;
use crate::account::queue_import;
use crate::api::{ERASED, Message};
use crate::bytes::{Bytes, digest};
use crate::contacts::{Quarantine, Recipient};
use crate::content::Undecryptable::{self, Damaged, NotAuthentic, NotForDevice};
use crate::content::{Content, Plaintext, Reference, Serial, short_id};
use crate::host::Error;
use crate::messages::{Opened, Origin, Stored};

/// The number of messages among which a second copy is recognized. A server obtains one by
/// rejecting a message that it keeps, so that the sender encrypts it again.
const RECENT_MAX: usize = 128;

/// Content from an approved device of the claimed sender, for this conversation.
struct Authentic {
    device: String,
    plaintext: Plaintext,
    content: Content,
    quarantine: Option<Quarantine>,
}

impl Authentic {
    fn parse(device: String, plaintext: Plaintext, quarantine: Option<Quarantine>) -> Option<Self> {
        Some(Self { device, content: plaintext.parse()?, plaintext, quarantine })
    }
}

type Verdict<T> = Result<T, Undecryptable>;

impl Replica<'_> {
    pub(super) async fn on_message(&mut self, message: &Message) -> Result<(), Error> {
        if message.seq <= self.state.last_seq {
            return Ok(());
        }
        self.state.last_seq = message.seq;
        if std::mem::take(&mut self.state.is_rewound) {
            self.truncate_readers(message.seq - 1);
        }
        if message.deleted || message.sender == ERASED {
            self.on_echo(message);
            return self.on_deletion(message.seq).await;
        }
        let mut stored = Stored::new(message);
        // The ciphertext of an edit is decrypted at the position of that edit.
        if message.edited_ts_ms.is_none() {
            stored.plaintext = match self.decrypt(message).await? {
                Ok(it) if self.take_place(message, &it) => self.accept(&mut stored, it).await?,
                Ok(_) => Err(NotAuthentic),
                Err(problem) => Err(problem),
            };
        }
        self.on_echo(message);
        // An imported copy is better than an explanation.
        if stored.plaintext.is_err()
            && let Some(known) =
                self.messages.get(message.seq).await?.filter(|it| it.is_same(message))
        {
            stored = Stored { ver: message.ver, ..known.clone() };
        }
        self.store(message.seq, stored).await
    }

    /// Notes that the log has a message of this user. If it is from this device and unknown, the
    /// state was restored from a copy.
    fn on_echo(&mut self, message: &Message) {
        if message.sender != self.context.user() {
            return;
        }
        self.state.own_seq = message.seq;
        let id = message.client_msg_id.as_ref();
        match self.state.sent.iter_mut().find(|sent| Some(&sent.client_msg_id) == id) {
            Some(sent) => sent.plaintext = None,
            None => {
                let device = message.device_id.as_ref().filter(|device| !device.is_empty());
                self.state.epoch.is_spent |=
                    device.is_none_or(|it| *it == self.context.options.device);
            }
        }
    }

    /// Checks a new message's id and its place in the order, and records both.
    fn take_place(&mut self, message: &Message, it: &Authentic) -> bool {
        let Content { client_msg_id, order, edit_of, .. } = &it.content;
        let id = short_id(&message.sender, client_msg_id);
        let recent = &self.state.recent;
        if edit_of.is_some()
            || message.client_msg_id.as_ref() != Some(client_msg_id)
            || recent.iter().any(|(_, other)| *other == id || order.before.contains(other))
        {
            return false;
        }
        if !message.recovered {
            let sender = format!("{}\0{}", message.sender, it.device);
            let last = self.state.epoch.orders.entry(sender).or_default();
            if message.seq <= order.after_seq || !last.may_precede(order.counter) {
                return false;
            }
            if order.counter > last.counter {
                last.clone_from(order);
            }
        }
        self.remember(message.seq, id);
        true
    }

    fn remember(&mut self, seq: u64, id: u64) {
        let recent = &mut self.state.recent;
        let newer = recent.iter().take_while(|(other, _)| *other > seq).count();
        recent.insert(newer, (seq, id));
        recent.truncate(RECENT_MAX);
    }

    /// Like [`Self::take_place`], for a message from the backup. A server can show the user's devices
    /// the same message at different positions.
    pub(crate) fn take_imported_place(&mut self, seq: u64, message: &Stored) -> bool {
        let Some(client_msg_id) = &message.client_msg_id else { return true };
        let id = short_id(&message.sender, client_msg_id);
        if let Some((known_seq, _)) = self.state.recent.iter().find(|(_, other)| *other == id) {
            return *known_seq == seq;
        }
        if seq <= self.state.last_seq {
            self.remember(seq, id);
        }
        true
    }

    /// Returns whether a message from the backup contradicts the order of its sender's stored ones.
    /// A server can swap two messages, and let each of the user's devices accept another.
    pub(crate) async fn is_swapped(&mut self, seq: u64, message: &Stored) -> Result<bool, Error> {
        let Some(serial) = message.serial_in_place() else { return Ok(false) };
        let reach = RECENT_MAX as u64;
        for other_seq in seq.saturating_sub(reach)..=seq.saturating_add(reach) {
            let other = self.messages.get(other_seq).await?;
            if let Some(other) = other.filter(|it| other_seq != seq && it.sender == message.sender)
                && let Some(Serial { stream, number }) = other.serial_in_place()
                && stream == serial.stream
                && (other_seq < seq) != (number < serial.number)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) async fn on_edit(&mut self, edit: &Message) -> Result<(), Error> {
        self.track_edit(edit.seq);
        let is_own = edit.sender == self.context.user();
        let known = self.messages.get(edit.seq).await?.cloned();
        let mut stored = known.unwrap_or_else(|| Stored { ver: 0, ..Stored::new(edit) });
        let ciphertext = edit.ciphertext.as_deref().unwrap_or_default();
        let is_applied = stored.plaintext.is_ok() && stored.digest == digest(ciphertext);
        if ciphertext.is_empty() || is_applied || edit.recovered {
            // The edit has been superseded, so it is unknown which device has spent a key on it.
            self.state.epoch.is_spent |=
                is_own && !self.context.session().caught_up.contains(self.id);
            return Ok(());
        }
        stored.plaintext = match self.decrypt(edit).await? {
            Ok(it) if self.may_replace(&stored, edit, &it) => self.accept(&mut stored, it).await?,
            Ok(_) => Err(NotAuthentic),
            Err(problem) => Err(problem),
        };
        stored.digest = digest(ciphertext);
        stored.edited_ms = edit.ts_ms;
        if let Some(at) = self.state.sent.iter().position(|it| *it.ciphertext == *ciphertext)
            && stored.plaintext.is_ok()
        {
            let instance = self.state.sent[at].instance.clone();
            let superseded = self.state.sent[..=at].iter_mut();
            superseded
                .filter(|it| it.edit_of == Some(edit.seq) && it.instance == instance)
                .for_each(|it| it.plaintext = None);
        }
        self.store(edit.seq, stored).await
    }

    /// Returns whether an edit is for this message, and is not older than its current version.
    fn may_replace(&self, stored: &Stored, edit: &Message, it: &Authentic) -> bool {
        let Content { client_msg_id, order, edit_of, .. } = &it.content;
        let is_outdated = stored.origin.as_ref().is_some_and(|last| {
            (&last.device, last.commit_ver) == (&it.device, self.state.commit_ver)
                && !last.order.may_precede(order.counter)
        });
        stored.sender == edit.sender
            && edit_of
                .is_some_and(|seq| seq == edit.seq || (stored.recovered && self.class.may_fork))
            && stored.client_msg_id.as_ref().is_none_or(|id| id == client_msg_id)
            && !is_outdated
    }

    pub(crate) async fn on_deletion(&mut self, seq: u64) -> Result<(), Error> {
        let edits = self.state.sent.iter_mut().filter(|sent| sent.edit_of == Some(seq));
        edits.for_each(|sent| sent.plaintext = None);
        self.state.unreported.remove(seq, seq);
        self.messages.remove(seq).await
    }

    pub(crate) async fn store(&mut self, seq: u64, message: Stored) -> Result<(), Error> {
        if message.plaintext.is_ok() && message.quarantine.is_none() {
            self.state.unreported.remove(seq, seq);
        } else {
            self.state.unreported.insert(seq, seq);
        }
        self.messages.insert(seq, message).await
    }

    async fn decrypt(&mut self, message: &Message) -> Result<Verdict<Authentic>, Error> {
        let is_possible = !message.recovered || self.class.may_fork;
        let Some(ciphertext) = message.ciphertext.as_ref().filter(|_| is_possible) else {
            return Ok(Err(NotAuthentic));
        };
        // The home accepts only the current epoch, so any other was withheld or is a later edit.
        let is_current = self.epoch().is_none_or(|(_, epoch)| epoch_of(ciphertext) == Some(epoch));
        if !is_current && !message.recovered {
            return Ok(Err(if self.state.epoch.has_gap { NotForDevice } else { NotAuthentic }));
        }
        let opened = match self.known_plaintext(message, ciphertext) {
            Some(known) => Ok(known),
            None => self.decrypt_with_group(message, ciphertext).await?,
        };
        Ok(opened.and_then(|it| {
            let is_in_place = it.content.conversation_id == self.id
                && (message.recovered || self.take_serial(&message.sender, &it.content));
            is_in_place.then_some(it).ok_or(NotAuthentic)
        }))
    }

    /// Returns false if a later message of the same process has arrived first. The edits of each
    /// message are a stream of their own, because the last one appears in place of the first.
    fn take_serial(&mut self, sender: &str, content: &Content) -> bool {
        let Some(Serial { stream, number }) = content.order.serial else { return true };
        let id = short_id(sender, &format!("{stream}/{}", content.edit_of.unwrap_or_default()));
        let serials = &mut self.state.serials;
        if serials.iter().any(|&(other, highest)| other == id && highest > number) {
            return false;
        }
        serials.retain(|(other, _)| *other != id);
        serials.insert(0, (id, number));
        serials.truncate(RECENT_MAX);
        true
    }

    /// Finds a message whose key is gone, because this device has sent it or has read it before a
    /// failover.
    fn known_plaintext(&mut self, message: &Message, ciphertext: &Bytes) -> Option<Authentic> {
        let is_same = |it: &Stored| it.is_same(message) && it.digest == digest(ciphertext);
        if message.recovered
            && let Some(at) = self.state.lost.iter().position(is_same)
        {
            let lost = self.state.lost.remove(at);
            return Authentic::parse(lost.origin?.device, lost.plaintext.ok()?, lost.quarantine);
        }
        let sent = self.state.sent.iter().find(|sent| sent.ciphertext == *ciphertext)?;
        let is_in_place = message.sender == self.context.user()
            && (message.recovered || sent.commit_ver == self.state.commit_ver);
        let plaintext = sent.plaintext.clone().filter(|_| is_in_place)?;
        Authentic::parse(self.context.options.device.clone(), plaintext, None)
    }

    async fn decrypt_with_group(
        &mut self,
        Message { sender, recovered, .. }: &Message,
        ciphertext: &[u8],
    ) -> Result<Verdict<Authentic>, Error> {
        let Some(group) = &mut self.group else { return Ok(Err(NotForDevice)) };
        let Ok(message) = group.decrypt(ciphertext) else {
            self.state.epoch.is_spent |= sender == self.context.user();
            return Ok(Err(Damaged));
        };
        let leaf = Recipient::among(&self.state.leaves, &message.sender);
        if leaf.user != *sender {
            return Ok(Err(NotAuthentic));
        }
        if !self.may_send(&leaf).await? {
            // The message may have been valid when it was sent, so it is hidden without an alarm.
            let is_outdated = *recovered || self.is_of_former_identity(&leaf);
            return Ok(Err(if is_outdated { Damaged } else { NotAuthentic }));
        }
        let plaintext = Plaintext::verify(&message.data, &message.authenticated_data);
        let quarantine = self.contact(sender).await?.quarantine(&leaf);
        Ok(plaintext
            .and_then(|it| Authentic::parse(leaf.device, it, quarantine))
            .ok_or(NotAuthentic))
    }

    /// Checks the references of a version, and makes it the current one.
    async fn accept(
        &mut self,
        stored: &mut Stored,
        it: Authentic,
    ) -> Result<Verdict<Plaintext>, Error> {
        let Authentic { device, plaintext, mut content, quarantine } = it;
        let reply_to = self.resolve(content.reply_to, stored.reply_to, stored.recovered).await?;
        let thread = self.resolve(content.thread, stored.thread, stored.recovered).await?;
        let (Ok(reply_to), Ok(thread)) = (reply_to, thread) else { return Ok(Err(NotAuthentic)) };
        if content.archive
            && stored.sender == self.context.user()
            && device != self.context.options.device
        {
            self.context.session().archives.insert(self.id.to_owned());
            queue_import(self.context, content.attachments.pop()).await?;
        }
        stored.reply_to = reply_to;
        stored.thread = thread;
        stored.quarantine = quarantine;
        stored.client_msg_id = Some(content.client_msg_id);
        stored.origin =
            Some(Origin { device, commit_ver: self.state.commit_ver, order: content.order });
        Ok(Ok(plaintext))
    }

    /// Returns the `seq` of the message that the sender referred to. `shown` is the server's claim.
    async fn resolve(
        &mut self,
        reference: Option<Reference>,
        shown: Option<u64>,
        is_recovered: bool,
    ) -> Result<Verdict<Option<u64>>, Error> {
        let Some(Reference { seq, id }) = reference else {
            return Ok(shown.map_or(Ok(None), |_| Err(NotAuthentic)));
        };
        let actual = self.messages.get(shown.unwrap_or(seq)).await?.and_then(Stored::id);
        let is_same = id.zip(actual).map(|(id, actual)| id == actual);
        // A salvage renumbers the messages that it recovers.
        if is_recovered {
            return Ok(Ok(shown.filter(|shown| is_same.unwrap_or(*shown == seq))));
        }
        let is_intact = is_same != Some(false) && shown.is_none_or(|shown| shown == seq);
        Ok(if is_intact { Ok(Some(seq)) } else { Err(NotAuthentic) })
    }

    /// Returns what to show for a message that the log has reached.
    pub(crate) async fn show(&mut self, message: &Message) -> Result<Opened, Error> {
        if message.deleted {
            return Ok(Opened { thread: message.thread, ..Opened::default() });
        }
        let opened = match self.messages.get(message.seq).await? {
            _ if message.ciphertext.is_none() || self.state.is_disputed => Err(NotAuthentic),
            Some(it) if self.contacts.hides(&it.sender, it.quarantine.as_ref()).await? => {
                Err(Undecryptable::Unconfirmed)
            }
            Some(stored) => stored.open(message),
            None => Err(NotForDevice),
        };
        Ok(opened.unwrap_or_else(|problem| {
            let is_unapproved = problem == NotForDevice && !self.is_approved();
            let problem = if is_unapproved { Undecryptable::NotApproved } else { problem };
            Opened { thread: message.thread, ..problem.into() }
        }))
    }
}
