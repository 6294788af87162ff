//! Obtains and renews a certificate with ACME (RFC 8555) and the TLS-ALPN-01 challenge (RFC 8737),
//! which needs no port except the one that serves clients.
//!
//! CAs limit the rate of both failures and certificates, so the certificate and the backoff are
//! kept in a file. A server that restarts in a loop sends no more orders than one that runs.

mod order;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use control_api::discovery::LocalMesh;
use control_api::out;
use edge::Tls;
use instant_acme::Account;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub(super) use self::order::Authority;
use self::order::{Pem, problem_type};

/// The pause after each consecutive attempt. Let's Encrypt allows five failed validations at once,
/// and then five per hour.
const PAUSES_S: [u64; 6] = [5, 20, 80, 320, 1_280, 3_600];
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(300);
/// Timers stop while a machine is suspended, so the wall clock is read at least this often.
const POLL_S: u64 = 60;

/// The contents of `keys/acme.json`.
#[derive(Default, Serialize, Deserialize)]
struct Cache {
    /// The settings to which the other fields apply.
    authority: Option<Authority>,
    /// Serialized `AccountCredentials`, which cannot be cloned.
    account: Option<String>,
    certificate: Option<Pem>,
    /// The number of attempts since the last success.
    attempts: usize,
    last_attempt_s: u64,
    error: Option<String>,
}

impl Cache {
    /// Keeps the parts that are still valid with the current settings.
    fn adapted_to(self, authority: &Authority) -> Self {
        let mut adapted = Self { authority: Some(authority.clone()), ..Self::default() };
        if self.authority == adapted.authority {
            return self;
        }
        if let Some(old) = self.authority.filter(|old| old.directory == authority.directory) {
            adapted.account = self.account.filter(|_| old.email == authority.email);
            adapted.certificate = self.certificate.filter(|_| old.host == authority.host);
        }
        adapted
    }

    fn remaining_pause_s(&self, now_s: u64) -> u64 {
        let pause_s = PAUSES_S.into_iter().take(self.attempts).next_back().unwrap_or(0);
        // A clock that was set back must not postpone the attempt indefinitely.
        pause_s.saturating_sub(now_s.abs_diff(self.last_attempt_s))
    }
}

/// Replaces the edge's configuration for new handshakes.
type Install = Box<dyn Fn(Tls) + Send + Sync>;

/// Keeps the certificate of the public edge valid.
pub(super) struct Renewer {
    authority: Authority,
    file: PathBuf,
    cache: Cache,
    current: Tls,
    install: Install,
}

impl Renewer {
    /// Installs the cached certificate, unless it has expired, is damaged, or is from other settings.
    pub(super) fn new(authority: &Authority, dir: &Path, install: Install) -> anyhow::Result<Self> {
        let file = LocalMesh::keys(dir).join("acme.json");
        let bytes = match fs::read(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            bytes => bytes.with_context(|| format!("cannot read {}", file.display()))?,
        };
        let cache =
            serde_json::from_slice::<Cache>(&bytes).unwrap_or_default().adapted_to(authority);
        let current = match cache.certificate.as_ref().map(|pem| pem.tls(&authority.host)) {
            Some(Ok(tls)) => tls,
            Some(Err(_)) | None => Tls::without_certificate()?,
        };
        install(current.clone());
        Ok(Self { authority: authority.clone(), file, cache, current, install })
    }

    /// Orders a certificate whenever one is due. `retry` ends a pause, and `publish` receives the
    /// error of the last attempt. Never returns.
    pub(super) async fn run(mut self, retry: &Notify, publish: impl Fn(Option<&str>)) {
        self.report_failure();
        loop {
            publish(self.cache.error.as_deref());
            let wait_s = self.due_in_s().max(self.cache.remaining_pause_s(now_s()));
            if wait_s == 0 {
                self.attempt().await;
                continue;
            }
            tokio::select! {
                () = tokio::time::sleep(Duration::from_secs(wait_s.min(POLL_S))) => {}
                () = retry.notified() => self.cache.last_attempt_s = 0,
            }
        }
    }

    /// A certificate is renewed when a third of its lifetime is left.
    fn due_in_s(&self) -> u64 {
        self.current.expires_at().saturating_sub(now_s() + self.current.lifetime_s() / 3)
    }

    async fn attempt(&mut self) {
        // The attempt counts even if the process does not survive it.
        self.cache.attempts += 1;
        self.cache.last_attempt_s = now_s();
        self.cache.error = Some("the last attempt was interrupted".to_owned());
        self.save();
        let outcome = tokio::time::timeout(ATTEMPT_TIMEOUT, Box::pin(self.renew())).await;
        let outcome = outcome.context("the ACME server did not finish the order").flatten();
        self.cache.last_attempt_s = now_s();
        self.cache.error = outcome.err().map(|error| self.authority.explain(&error));
        // With a wrong clock, even a new certificate can be due.
        if self.due_in_s() > 0 {
            self.cache.attempts = 0;
        }
        self.save();
        (self.install)(self.current.clone());
        self.report_failure();
    }

    async fn renew(&mut self) -> anyhow::Result<()> {
        let pem = match self.order().await {
            Err(error) if problem_type(&error) == Some("accountDoesNotExist") => {
                self.cache.account = None;
                self.order().await?
            }
            ordered => ordered?,
        };
        self.current = pem.tls(&self.authority.host).context("the new certificate is unusable")?;
        self.cache.certificate = Some(pem);
        out::note(format_args!("obtained a certificate for {}", self.authority.host));
        Ok(())
    }

    async fn order(&mut self) -> anyhow::Result<Pem> {
        let account = self.account().await?;
        let present = |challenge: Pem| {
            (self.install)(self.current.with_acme_challenge(&challenge.chain, &challenge.key)?);
            anyhow::Ok(())
        };
        Box::pin(self.authority.order(&account, present)).await
    }

    async fn account(&mut self) -> anyhow::Result<Account> {
        if let Ok(credentials) = serde_json::from_str(self.cache.account.as_deref().unwrap_or("")) {
            return Ok(self.authority.client()?.from_credentials(credentials).await?);
        }
        let (account, credentials) = self.authority.register().await?;
        self.cache.account = Some(serde_json::to_string(&credentials)?);
        self.save();
        Ok(account)
    }

    /// A full disk must not prevent a renewal, so an error is only logged.
    fn save(&self) {
        let bytes = serde_json::to_vec_pretty(&self.cache).map_err(std::io::Error::other);
        if let Err(error) = bytes.and_then(|bytes| auth::private::replace(&self.file, &bytes)) {
            tracing::error!(%error, file = %self.file.display(), "cannot save the ACME state");
        }
    }

    fn report_failure(&self) {
        if let Some(error) = &self.cache.error {
            tracing::error!(
                "cannot obtain a certificate for {}: {error}. Retrying in {} s, or on `hearth reload`",
                self.authority.host,
                self.cache.remaining_pause_s(now_s())
            );
        }
    }
}

fn now_s() -> u64 {
    tasks::clock::unix_time().as_secs()
}
