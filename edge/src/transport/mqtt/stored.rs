//! Persistent sessions. Each is one entry in the table of the user's own stream, so it has the
//! residency, durability and erasure of the user's other data.
//!
//! A connection writes its entry by compare-and-swap, which fences the connection that it replaces.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use limits::TokenBucket;
use serde::{Deserialize, Serialize};
use tasks::Backoff;
use tasks::clock::unix_ms;
use tokio::time::Instant;
use wire::change::Stored;
use wire::command::{Actor, Answer, Query, Refusal, TableWrite};
use wire::mqtt::{CLAIM_KEY, SESSION_PREFIX, session_key};
use wire::{ConversationId, ErrorCode, codec};

use super::topics::Subscriptions;
use crate::client::Session;
use crate::client::mqtt::table_write;
use crate::problem::internal;
use crate::route::OwnerRequest;
use crate::shared::Shared;
use crate::transport::reader::Position;

/// The longest time for which a session outlives its connection.
pub(super) const EXPIRY_MAX_S: u32 = 30 * 24 * 3_600;
/// The timeout for the previous connection to store its final position.
const HANDOVER_WAIT: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// Every checkpoint is a commit, so a busy session makes one per second after an initial burst.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
const CHECKPOINT_BURST: u32 = 16;

/// A stored session.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    /// Whether a connection was using the session, whose position may then still advance.
    pub(super) is_open: bool,
    /// In Unix milliseconds.
    pub(super) expires_ms: u64,
    pub(super) subscriptions: Subscriptions,
    /// The client has acknowledged everything up to here.
    pub(super) position: Position,
    /// Whether the client may have received something after that. Encoded as an optional field.
    #[serde(skip)]
    pub(super) is_client_ahead: bool,
}

impl Record {
    /// Returns `None` if the session has expired or is unreadable.
    fn decode(stored: &Stored) -> Option<Self> {
        let mut reader = codec::Reader::new(stored.value.as_deref()?);
        let mut record: Self = reader.fields().ok()?;
        record.is_client_ahead = reader.optional().ok()?;
        (record.expires_ms > unix_ms()).then_some(record)
    }

    fn encode(&self) -> Bytes {
        let mut bytes = Vec::new();
        codec::write(&(self, self.is_client_ahead), &mut bytes);
        bytes.into()
    }
}

/// The table entry of one client ID.
#[derive(Clone)]
pub(super) struct Entry {
    shared: Arc<Shared>,
    session: Arc<Session>,
    stream: ConversationId,
    /// The etag of the last read or write, or 0 if the entry does not exist.
    etag: u64,
}

impl Entry {
    /// Claims the session's client ID, which ends any other connection with it, and reads its stored
    /// session. With `resumes`, the result includes the final position of that connection.
    pub(super) async fn claim(
        shared: &Arc<Shared>,
        session: &Arc<Session>,
        resumes: bool,
    ) -> Result<(Self, Option<Record>), Refusal> {
        let Actor { tenant, user, .. } = &session.actor;
        let stream = shared.env.world.user_stream_id(tenant, user).ok_or_else(internal)?;
        let mut entry = Self { shared: shared.clone(), session: session.clone(), stream, etag: 0 };
        let client_id = Bytes::copy_from_slice(entry.client_id().as_bytes());
        let claim = table_write(CLAIM_KEY, Some(client_id), None);
        entry.send(TableWrite { etag: session.claim_etag(resumes), ..claim }).await?;
        let (deadline, mut backoff) = (Instant::now() + HANDOVER_WAIT, BACKOFF);
        loop {
            let record = entry.load().await?;
            let is_open = record.as_ref().is_some_and(|record| record.is_open);
            if !resumes || !is_open || Instant::now() >= deadline {
                return Ok((entry, record));
            }
            backoff.pause().await;
        }
    }

    pub(super) fn exists(&self) -> bool {
        self.etag != 0
    }

    /// Writes the entry, or deletes it.
    ///
    /// # Errors
    /// `conflict` if a connection that replaces this one has written it. A write by an earlier
    /// connection is overwritten, so the later of two racing connections always survives.
    pub(super) async fn store(&mut self, record: Option<&Record>) -> Result<(), Refusal> {
        loop {
            let write = table_write(&self.key(), record.map(Record::encode), Some(self.etag));
            let etag = if record.is_some() { write.etag } else { 0 };
            let Err(refusal) = self.send(write).await else {
                self.etag = etag;
                return Ok(());
            };
            if refusal.code != ErrorCode::Conflict {
                return Err(refusal);
            }
            self.load().await?;
            if self.session.mqtt.is_replaced() || self.session.outbox.closing().is_some() {
                return Err(refusal);
            }
        }
    }

    async fn load(&mut self) -> Result<Option<Record>, Refusal> {
        let key = self.key();
        let stored = self.read(&key, None, 1).await?.0.pop().filter(|it| it.key == key);
        self.etag = stored.as_ref().map_or(0, |stored| stored.etag);
        Ok(stored.as_ref().and_then(Record::decode))
    }

    /// Deletes the user's expired sessions, and if there is still no room for another one, the
    /// closed session that expires first.
    pub(super) async fn make_room(&self) -> Result<(), Refusal> {
        let (mut sessions, mut has_more) = (Vec::new(), true);
        while has_more {
            let after = sessions.last().map(|(_, key, _): &(_, String, _)| key.as_str());
            let page;
            (page, has_more) = self.read(SESSION_PREFIX, after, u16::MAX).await?;
            sessions.extend(page.iter().map(|stored| {
                let rank = Record::decode(stored).map(|it| (it.is_open, it.expires_ms));
                (rank, stored.key.to_string(), stored.etag)
            }));
        }
        let limits = self.shared.admission.rates.limits(&self.session.actor.tenant);
        let surplus = (sessions.len() + 1).saturating_sub(2 * limits.sessions_per_user as usize);
        sessions.sort();
        for (index, (rank, key, etag)) in sessions.into_iter().enumerate() {
            if rank.is_some() && index >= surplus {
                break;
            }
            match self.send(table_write(&key, None, Some(etag))).await {
                Err(refusal) if refusal.code != ErrorCode::Conflict => return Err(refusal),
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn client_id(&self) -> &str {
        self.session.actor.device.as_ref().map_or("", |device| device.as_str())
    }

    fn key(&self) -> String {
        session_key(self.client_id())
    }

    async fn read(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u16,
    ) -> Result<(Vec<Stored>, bool), Refusal> {
        let query = Query::Entries { prefix: prefix.into(), after: after.map(Into::into), limit };
        match self.shared.route.query(self.stream, Some(self.session.actor.clone()), query).await? {
            Answer::Entries { entries, has_more, .. } => Ok((entries, has_more)),
            _ => Err(internal()),
        }
    }

    /// Retries until the home responds. It recognizes a retry by its etag.
    async fn send(&self, write: TableWrite) -> Result<(), Refusal> {
        let mut backoff = BACKOFF;
        loop {
            let request = OwnerRequest::Write(self.session.actor.clone(), write.clone());
            match self.shared.route.call(self.stream, request).await {
                Err(refusal) if refusal.code.is_retryable() => backoff.pause().await,
                result => return result.map(drop),
            }
        }
    }
}

/// Writes the state of an open session whenever it has changed, one write at a time.
pub(super) struct Checkpoints {
    entry: Entry,
    expiry_s: u32,
    is_dirty: bool,
    /// Whether the next write ignores the rate limit.
    is_urgent: bool,
    writing: Option<BoxFuture<'static, Result<Entry, Refusal>>>,
    delay: Option<BoxFuture<'static, ()>>,
    rate: TokenBucket,
}

impl Checkpoints {
    pub(super) fn new(entry: Entry, expiry_s: u32) -> Self {
        Self {
            entry,
            expiry_s: expiry_s.min(EXPIRY_MAX_S),
            is_dirty: false,
            is_urgent: false,
            writing: None,
            delay: None,
            rate: TokenBucket::new(
                CHECKPOINT_INTERVAL,
                CHECKPOINT_BURST,
                Instant::now().into_std(),
            ),
        }
    }

    pub(super) fn outlives_connection(&self) -> bool {
        self.expiry_s > 0
    }

    pub(super) fn set_expiry(&mut self, expiry_s: u32) {
        self.expiry_s = expiry_s.min(EXPIRY_MAX_S);
    }

    /// Stores the first state of a connection.
    pub(super) async fn begin(&mut self, record: Record) -> Result<(), Refusal> {
        self.entry.store(Some(&record)).await
    }

    pub(super) fn request(&mut self, is_urgent: bool) {
        self.is_dirty = true;
        self.is_urgent |= is_urgent;
    }

    /// Returns the expiry time to store. If the edge fails, the connection's end is never recorded,
    /// so an open session is assumed to last as long as a connection can.
    pub(super) fn expires_ms(&self, is_open: bool) -> u64 {
        let limits = &self.entry.shared.env.limits;
        let ends_ms = if is_open { limits.session_ends_ms(u64::MAX, unix_ms()) } else { unix_ms() };
        ends_ms + u64::from(self.expiry_s) * 1_000
    }

    /// Ready when every requested checkpoint is stored. `record` returns the current state.
    ///
    /// # Errors
    /// `conflict` if another connection has taken the session over.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        record: impl Fn(&Self) -> Record,
    ) -> Poll<Result<(), Refusal>> {
        loop {
            if let Some(writing) = &mut self.writing {
                let written = ready!(writing.poll_unpin(cx));
                self.writing = None;
                self.entry = written?;
            }
            if !self.is_dirty {
                return Poll::Ready(Ok(()));
            }
            if !self.is_urgent {
                let now = Instant::now().into_std();
                if let Err(wait) = self.rate.check(1, now) {
                    let delay = self.delay.get_or_insert_with(|| tokio::time::sleep(wait).boxed());
                    ready!(delay.poll_unpin(cx));
                }
                self.rate.charge(1, now);
            }
            (self.delay, self.is_dirty, self.is_urgent) = (None, false, false);
            let (mut entry, record) = (self.entry.clone(), record(self));
            let writing = async move { entry.store(Some(&record)).await.map(|()| entry) };
            self.writing = Some(writing.boxed());
        }
    }

    /// Stores the final state, or deletes the session if it does not outlive the connection.
    pub(super) async fn finish(&mut self, record: Record) -> Result<(), Refusal> {
        if let Some(writing) = self.writing.take() {
            self.entry = writing.await?;
        }
        let is_kept = self.outlives_connection();
        self.entry.store(Some(&record).filter(|_| is_kept)).await
    }
}
