//! The device's background task. It keeps key packages available at the server, joins groups,
//! commits proposals and imports archives.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use wire::ConversationId;
use wire::client::mls::{Base64, PutKeyPackages};

use super::commits::Scope;
use super::keys::{DeviceFile, KeyPackageSecret};
use super::{Device, DeviceError, RETRY_DELAY, Shared, now_ms};

/// Number of key packages in one upload.
const KEY_PACKAGES: usize = 20;
/// More are uploaded when fewer than this remain.
const AVAILABLE_MIN: u32 = 10;
/// Maximum number of unused private keys. The oldest are deleted first.
const SECRETS_MAX: usize = 500;
/// Key packages are valid for 80 days, and new ones are uploaded after this long.
const REPUBLISH_MS: u64 = 30 * 24 * 3_600_000;
/// Interval at which the server's supply is checked, in addition to after each Welcome.
const CHECK_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    KeyPackages,
    /// Schedules `Settle` for every encrypted conversation of the user.
    Inbox,
    Settle(ConversationId),
    Import(ConversationId),
}

/// The scheduled jobs. Each appears once, so the user's conversations bound their number.
#[derive(Default)]
pub(super) struct Jobs {
    due: Mutex<BTreeMap<Job, Instant>>,
    changed: Notify,
}

impl Jobs {
    /// Runs `job` after `delay`, or earlier if it is already scheduled.
    pub(super) fn schedule(&self, job: Job, delay: Duration) {
        let at = Instant::now() + delay;
        self.due.lock().entry(job).and_modify(|due| *due = at.min(*due)).or_insert(at);
        self.changed.notify_one();
    }

    async fn next(&self) -> Job {
        loop {
            let first = self.due.lock().iter().map(|(job, at)| (*at, *job)).min();
            match first {
                Some((at, job)) => tokio::select! {
                    () = sleep_until(at) => {
                        self.due.lock().remove(&job);
                        return job;
                    }
                    () = self.changed.notified() => {}
                },
                None => self.changed.notified().await,
            }
        }
    }
}

impl Device {
    pub(super) async fn run_jobs(self) {
        loop {
            let job = self.0.jobs.next().await;
            if let Err(error) = Box::pin(self.run_job(job)).await {
                tracing::debug!(?job, %error, "a background job failed");
                if error.is_transient() {
                    self.0.jobs.schedule(job, RETRY_DELAY);
                }
            }
        }
    }

    async fn run_job(&self, job: Job) -> Result<(), DeviceError> {
        match job {
            Job::KeyPackages => {
                self.0.jobs.schedule(job, CHECK_INTERVAL);
                self.publish_key_packages().await?;
            }
            Job::Inbox => {
                let inbox = self.0.http.inbox().await?;
                for id in inbox.iter().map(|it| it.conversation_id).filter(|id| id.is_encrypted()) {
                    self.0.jobs.schedule(Job::Settle(id), Duration::ZERO);
                }
            }
            Job::Settle(id) => self.lock(id).await?.settle(Scope::Proposals).await?,
            Job::Import(id) => self.import_archives(id).await?,
        }
        Ok(())
    }

    /// Makes sure that the server has key packages, with which others add this device to groups
    /// while it is offline. The client does this in the background, so call it only to wait for the
    /// result, for example before a short-lived program exits.
    ///
    /// # Errors
    /// See [`DeviceError`].
    pub async fn publish_key_packages(&self) -> Result<(), DeviceError> {
        let (http, keys) = (&self.0.http, &self.0.keys);
        let _lock = keys.lock_publishing().await?;
        let is_old = now_ms().saturating_sub(keys.device_file()?.published_ms) >= REPUBLISH_MS;
        if !is_old && http.key_package_count(keys.device()).await?.available >= AVAILABLE_MIN {
            return Ok(());
        }
        // A repeated request fails if its first attempt was accepted, so check before giving up.
        let publish = async {
            // The last-resort package is replaced too, because it may have been used many times.
            let mut key_packages = self.0.new_key_packages(KEY_PACKAGES + 1, true).await?;
            let last_resort = key_packages.pop();
            let put = PutKeyPackages { key_packages, last_resort };
            Ok::<_, DeviceError>(http.put_key_packages(keys.device(), &put).await?)
        };
        if let Err(error) = publish.await
            && (error.is_transient()
                || http.key_package_count(keys.device()).await?.available < AVAILABLE_MIN)
        {
            return Err(error);
        }
        Ok(keys.update(|file| file.published_ms = now_ms()).await?)
    }
}

impl Shared {
    /// Generates key packages and saves their private keys.
    pub(super) async fn new_key_packages(
        &self,
        count: usize,
        ends_with_last_resort: bool,
    ) -> Result<Vec<Base64>, DeviceError> {
        let (mut messages, mut secrets) = (Vec::new(), Vec::new());
        for number in 1..=count {
            let package = self.keys.identity.key_package()?;
            messages.push(Base64(package.message.into()));
            secrets.push(KeyPackageSecret {
                reference: Base64(package.reference.into()),
                secret: Base64(package.secret.into()),
                is_last_resort: ends_with_last_resort && number == count,
            });
        }
        let save = |file: &mut DeviceFile| {
            file.key_packages.extend(secrets);
            file.key_packages.drain(..file.key_packages.len().saturating_sub(SECRETS_MAX));
        };
        self.keys.update(save).await?;
        Ok(messages)
    }
}
