//! This device's copy of one conversation.
//!
//! The MLS state and the read position are one stored value, which is replaced after the decrypted
//! messages have been written. After a crash in between, the device still has the keys and decrypts
//! the same messages again. No ciphertext or commit leaves before the state that produced it has
//! been saved.

mod commits;
mod handshakes;
mod inbound;
mod log;
mod outbound;
mod plan;
mod readers;
mod recipients;
mod state;

use std::collections::BTreeSet;

use mls_member::Group;

pub(crate) use self::outbound::Purpose;
pub use self::outbound::{Batch, Payload, Sealed, WINDOW, Wait};
pub(crate) use self::plan::Scope;
pub use self::readers::Unreadable;
pub use self::recipients::Participant;
pub(crate) use self::state::Edited;
use self::state::State;
use crate::account::Checked;
use crate::account::key_packages::{SECRETS, Secret};
use crate::api::{Class, GroupView};
use crate::bytes::{Bytes, to_json};
use crate::contacts::Contacts;
use crate::context::{Context, jitter};
use crate::host::{Error, Guard, Job, Notice, Pending};
use crate::keys::{Keys, Status};
use crate::messages::{Messages, prefix_of};

/// Every online device could commit a proposal. Each waits for a random time that grows with the
/// group, so that few of them race.
const SETTLE_MS_PER_DEVICE: u64 = 300;
const SETTLE_MS_MIN: u64 = 500;
const SETTLE_MS_MAX: u64 = 20_000;
/// Leaves time for the backup or an edit to make a message readable.
const REPORT_DELAY_MS: u64 = 3_000;
/// Collects the Welcomes of several groups before key packages are replaced.
const REFILL_DELAY_MS: u64 = 2_000;

/// A conversation to which this task has exclusive access. Unsaved changes are lost on drop, and
/// an error may leave a change half applied, so a replica must not be saved after one.
pub(crate) struct Replica<'a> {
    context: &'a Context,
    id: &'a str,
    class: Class,
    _guard: Guard,
    pub(crate) keys: Keys,
    pub(crate) state: State,
    /// `None` while this device has no usable leaf.
    group: Option<Group>,
    pub(crate) messages: Messages<'a>,
    contacts: Contacts<'a>,
    /// The senders whose removal is further on in the log.
    leaving: BTreeSet<String>,
    /// The references of the key packages to retire at the next save, and the epochs they joined.
    welcomes: Vec<(Bytes, Bytes)>,
    /// The notices to deliver after the next save.
    notices: Vec<Notice>,
}

impl<'a> Replica<'a> {
    pub(crate) fn open(context: &'a Context, id: &'a str) -> Pending<'a, Box<Self>> {
        Box::pin(async move {
            let plain = || Error::invalid("the conversation is not encrypted");
            let class = Class::of(id).ok_or_else(plain)?;
            let guard = context.host.lock(id.to_owned()).await?;
            let mut replica = Box::new(Self {
                context,
                id,
                class,
                _guard: guard,
                keys: Keys::load(context).await?,
                state: State::default(),
                group: None,
                messages: Messages::new(context, id),
                contacts: Contacts::new(context),
                leaving: BTreeSet::new(),
                welcomes: Vec::new(),
                notices: Vec::new(),
            });
            replica.reload().await?;
            Ok(replica)
        })
    }

    /// Returns to the saved state.
    async fn reload(&mut self) -> Result<(), Error> {
        self.state = self.context.load(&self.state_key()).await?;
        let saved = self.state.group.take();
        self.group = saved.map(|it| Group::load(&self.keys.member(), &it)).transpose()?;
        self.messages = Messages::new(self.context, self.id);
        self.welcomes.clear();
        self.notices.clear();
        Ok(())
    }

    fn state_key(&self) -> String {
        format!("{}state", prefix_of(self.id))
    }

    pub(crate) async fn save(&mut self) -> Result<(), Error> {
        let host = &self.context.host;
        self.state.group = self.group.as_mut().map(Group::save).transpose()?.map(Bytes);
        for number in &self.messages.changed {
            self.state.changed.insert(*number, *number);
        }
        let mut writes = self.messages.take_writes();
        writes.push((self.state_key(), Some(to_json(&self.state))));
        host.write(writes).await?;
        self.notices.drain(..).for_each(|notice| host.notify(notice));
        self.schedule_chores();
        for (reference, epoch) in std::mem::take(&mut self.welcomes) {
            let retire = |secrets: &mut Vec<Secret>| {
                secrets.retain(|it| it.is_last_resort || it.reference != reference);
                if let Some(kept) = secrets.iter_mut().find(|it| it.reference == reference) {
                    kept.joined.push(epoch.clone());
                }
            };
            self.context.update(SECRETS, &retire).await?;
            host.schedule(Job::Account, REFILL_DELAY_MS);
        }
        Ok(())
    }

    /// Schedules the work that the stored state calls for, also after a restart.
    pub(crate) fn schedule_chores(&self) {
        if self.has_reports() && self.is_approved() {
            self.context.host.schedule(Job::Report(self.id.to_owned()), REPORT_DELAY_MS);
        }
        if !self.state.changed.0.is_empty() {
            self.context.session().changed.insert(self.id.to_owned());
            self.context.schedule_backup();
        }
        if self.state.unpruned_seq.is_some() {
            self.context.host.schedule(Job::Prune(self.id.to_owned()), 0);
        }
    }

    fn settle_soon(&self) {
        let spread_ms = SETTLE_MS_PER_DEVICE * self.state.leaves.len() as u64;
        let delay_ms = SETTLE_MS_MIN + jitter(spread_ms.min(SETTLE_MS_MAX));
        self.context.host.schedule(Job::Settle(self.id.to_owned()), delay_ms);
    }

    /// Deletes everything that is stored about the conversation.
    pub(crate) async fn forget(&self) -> Result<(), Error> {
        let keys = self.context.host.keys(prefix_of(self.id)).await?;
        let deletions = keys.into_iter().map(|key| (key, None)).collect();
        self.context.host.write(deletions).await
    }

    pub(crate) fn is_approved(&self) -> bool {
        self.keys.status == Status::Approved
    }

    /// Checks this device's status and clock with the server.
    async fn check_account(&mut self) -> Result<(), Error> {
        self.keys = Checked::open(self.context).await?.keys;
        Ok(())
    }

    /// Calls [`Self::check_account`] unless this instance has done so.
    pub(crate) async fn check_account_once(&mut self) -> Result<(), Error> {
        let is_checked = self.context.session().clock_offset_ms.is_some();
        if !is_checked {
            self.check_account().await?;
        } else if !self.is_approved() {
            // The first check may have ended since this replica was opened.
            self.keys = Keys::load(self.context).await?;
        }
        Ok(())
    }

    /// Returns the generation and the epoch of the group.
    fn epoch(&self) -> Option<(u64, u64)> {
        Some((self.state.generation, self.group.as_ref()?.epoch()))
    }

    pub(crate) fn path(&self, route: &str) -> String {
        self.context.as_device(&format!("/v1/conversations/{}/{route}", self.id))
    }

    pub(crate) async fn view(&self) -> Result<GroupView, Error> {
        self.context.get(self.path("mls")).await
    }
}
