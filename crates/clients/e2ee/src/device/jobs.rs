//! The work that no caller waits for.

use super::Device;
use crate::account::{Checked, PROMPT_APPROVAL_CHECKS};
use crate::api::{self, HistoryPage, PAGE_MAX};
use crate::host::{Error, Job, Pending};
use crate::keys::Status;
use crate::messages::conversations;
use crate::replica::Scope;

const ACCOUNT_INTERVAL_MS: u64 = 3_600_000;
/// The same interval while the device waits for approval.
const APPROVAL_INTERVAL_MS: u64 = 15_000;
/// The same after [`PROMPT_APPROVAL_CHECKS`].
const IDLE_APPROVAL_INTERVAL_MS: u64 = 300_000;
/// A device that stays connected still has to update its keys in quiet conversations.
const INBOX_INTERVAL_MS: u64 = 24 * 3_600_000;

impl Device {
    /// Schedules the work that follows a sign-in and each new connection.
    pub fn on_connected(&self) {
        for job in [Job::Account, Job::Inbox] {
            self.context.host.schedule(job, 0);
        }
    }

    /// Runs a job. The host should also run [`Job::Settle`] for a conversation that it learns of
    /// without an event, or whose events it has missed.
    pub fn run<'a>(&'a self, job: &'a Job) -> Pending<'a, ()> {
        Box::pin(async move {
            let (id, result) = match job {
                Job::Account => return self.keep_account().await,
                Job::Inbox => return self.visit_inbox().await,
                Job::Import => return self.read_backup().await,
                Job::Backup => return self.write_backup().await,
                Job::Visit(id) => (id, self.visit(id).await),
                Job::Settle(id) => (id, self.settle(id, Scope::Proposals).await),
                Job::Invite(id) => (id, self.settle(id, Scope::Members).await),
                Job::Report(id) => (id, self.may_acknowledge(id, 0).await.map(drop)),
                Job::Prune(id) => (id, self.prune(id).await),
            };
            match result {
                Err(error) if error.is_gone() => self.forget_if_left(id).await,
                result => result,
            }
        })
    }

    async fn keep_account(&self) -> Result<(), Error> {
        self.context.host.schedule(Job::Account, ACCOUNT_INTERVAL_MS);
        let mut account = Checked::open(&self.context).await?;
        account.refill_key_packages().await?;
        if matches!(account.keys.status, Status::Unapproved | Status::Replaced) {
            self.context.session().approval_checks += 1;
            let is_idle = self.context.session().approval_checks > PROMPT_APPROVAL_CHECKS;
            let delay_ms = if is_idle { IDLE_APPROVAL_INTERVAL_MS } else { APPROVAL_INTERVAL_MS };
            self.context.host.schedule(Job::Account, delay_ms);
        }
        account.keep_recovery().await
    }

    async fn visit_inbox(&self) -> Result<(), Error> {
        let host = &self.context.host;
        host.schedule(Job::Inbox, INBOX_INTERVAL_MS);
        let mut left = conversations(&self.context).await?;
        for row in api::inbox(&self.context).await? {
            let (id, head_seq) = (row.conversation_id, row.head_seq);
            if let Some((seq, ver)) =
                head_seq.zip(row.message_ver.or(head_seq.filter(|it| *it == 0)))
            {
                self.context.session().listed.push((id.clone(), seq, ver));
            }
            left.remove(&id);
            host.schedule(Job::Visit(id), 0);
        }
        for id in left.into_iter().filter(|_| self.context.options.forget_left) {
            host.schedule(Job::Settle(id), 0);
        }
        host.schedule(Job::Import, 0);
        Ok(())
    }

    /// Commits and proposals can wait until the conversation is next read or written.
    async fn visit(&self, id: &str) -> Result<(), Error> {
        let listed = self.context.session().listed.extract_if(.., |it| it.0 == id).last();
        let mut replica = self.lock(id).await?;
        let (last_seq, ver) = (replica.state.last_seq, replica.state.ver);
        let is_quiet = listed.is_some_and(|(_, head_seq, message_ver)| {
            head_seq == last_seq && Some(message_ver) <= ver
        });
        if is_quiet && replica.is_settled(Scope::Proposals).await? {
            replica.schedule_chores();
            return Ok(());
        }
        drop(replica);
        self.settle(id, Scope::Proposals).await
    }

    async fn settle(&self, id: &str, scope: Scope) -> Result<(), Error> {
        let mut replica = self.lock(id).await?;
        replica.check_account_once().await?;
        replica.schedule_chores();
        if replica.is_approved() { replica.settle(scope).await } else { replica.pull(0).await }
    }

    async fn forget_if_left(&self, id: &str) -> Result<(), Error> {
        if !self.context.options.forget_left {
            return Ok(());
        }
        // The user may have been added again, which only the home knows for sure.
        let replica = self.lock(id).await?;
        match replica.view().await {
            Err(error) if error.is_gone() => replica.forget().await,
            result => result.map(drop),
        }
    }

    /// Compares one page of history with the stored messages. Saving schedules the next.
    async fn prune(&self, id: &str) -> Result<(), Error> {
        let mut replica = self.lock(id).await?;
        replica.pull(0).await?;
        let Some(checked) = replica.state.unpruned_seq.take() else { return Ok(()) };
        if let Some(next) = replica.messages.next_after(checked).await? {
            let ver = replica.state.ver.unwrap_or_default();
            let query = format!("after={}&limit={PAGE_MAX}&at_least_ver={ver}", next - 1);
            let page: HistoryPage =
                self.context.get(format!("/v1/conversations/{id}/messages?{query}")).await?;
            replica.messages.expire(page.first_seq).await?;
            for message in &page.messages {
                let stored = replica.messages.get(message.seq).await?;
                if message.deleted || stored.is_some_and(|it| !it.is_same(message)) {
                    replica.on_deletion(message.seq).await?;
                }
            }
            replica.state.unpruned_seq = page.messages.last().map(|last| last.seq.max(next));
        }
        replica.save().await
    }
}
