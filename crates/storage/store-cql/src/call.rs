//! Executes one request: admission, retries and classification of the driver's errors.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use scylla::deserialize::row::DeserializeRow;
use scylla::errors::{DbError, ExecutionError, RequestAttemptError};
use scylla::response::{PagingState, PagingStateResponse};
use scylla::serialize::row::SerializeRow;
use scylla::statement::bound::BoundStatement;
use scylla::statement::prepared::PreparedStatement;
use store::contract::StoreError;
use tokio::time::{Instant, sleep};

use super::Scylla;
use super::routing::Routing;
use super::speculation;

/// Maximum number of attempts of an unconditional request, including the first.
const ATTEMPTS_MAX: u32 = 3;
/// No attempt is started after this time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// Delay between attempts. Connection errors occur immediately, but reconnecting takes a moment.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const REJECTION_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The effect of a failed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The request was not applied. `answering` is the number of reachable replicas.
    NotApplied { answering: usize },
    /// The request may have been applied.
    InDoubt { answering: usize },
}

impl Failure {
    pub(super) fn answering(self) -> usize {
        match self {
            Self::NotApplied { answering } | Self::InDoubt { answering } => answering,
        }
    }
}

pub(super) fn unavailable(routing: &Routing, answering: usize) -> StoreError {
    StoreError::Unavailable { zone: routing.zone, needed: routing.needed, reachable: answering }
}

/// Returns the reason if the statement itself is the cause of an error, and not an outage.
pub(super) fn rejection_reason(error: &ExecutionError) -> Option<String> {
    match error {
        ExecutionError::LastAttemptError(RequestAttemptError::DbError(
            DbError::Invalid | DbError::SyntaxError | DbError::Unauthorized | DbError::ConfigError,
            reason,
        )) => {
            // Cassandra also responds with `Unauthorized` if the replicas of its roles are down.
            (!reason.contains("Unable to perform authorization")).then(|| reason.clone())
        }
        ExecutionError::BadQuery(_)
        | ExecutionError::LastAttemptError(
            RequestAttemptError::SerializationError(_)
            | RequestAttemptError::CqlRequestSerialization(_),
        ) => Some(error.to_string()),
        _ => None,
    }
}

/// Logs rejected statements at a limited rate, because callers retry them many times per second.
#[derive(Default)]
pub(super) struct Rejections {
    warned_at: Mutex<Option<Instant>>,
}

impl Rejections {
    /// Returns [`StoreError::Rejected`] if the error has a [`rejection_reason`].
    pub(super) fn check(&self, error: &ExecutionError) -> Result<(), StoreError> {
        let Some(detail) = rejection_reason(error) else { return Ok(()) };
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= REJECTION_WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(detail, "the database rejected a statement");
        }
        Err(StoreError::Rejected { detail })
    }
}

/// Classifies a driver error that has passed [`Rejections::check`]. Only errors raised before
/// anything was sent to a replica count as [`Failure::NotApplied`].
pub(super) fn classify(error: &ExecutionError) -> Failure {
    let count = |answering: i32| usize::try_from(answering).unwrap_or(0);
    match error {
        // No coordinator was available or connected.
        ExecutionError::ConnectionPoolError(_)
        | ExecutionError::EmptyPlan
        | ExecutionError::LastAttemptError(RequestAttemptError::UnableToAllocStreamId) => {
            Failure::NotApplied { answering: 0 }
        }
        ExecutionError::LastAttemptError(RequestAttemptError::DbError(error, _)) => match error {
            DbError::Unavailable { alive, .. } => Failure::NotApplied { answering: count(*alive) },
            DbError::IsBootstrapping | DbError::Unauthorized => {
                Failure::NotApplied { answering: 0 }
            }
            DbError::ReadTimeout { received, .. }
            | DbError::WriteTimeout { received, .. }
            | DbError::ReadFailure { received, .. }
            | DbError::WriteFailure { received, .. } => {
                Failure::InDoubt { answering: count(*received) }
            }
            _ => Failure::InDoubt { answering: 0 },
        },
        _ => Failure::InDoubt { answering: 0 },
    }
}

/// Returns whether replicas aborted a read, as Cassandra does after too many tombstones.
pub(super) fn is_read_failure(error: &ExecutionError) -> bool {
    matches!(
        error,
        ExecutionError::LastAttemptError(RequestAttemptError::DbError(
            DbError::ReadFailure { .. },
            _
        ))
    )
}

/// Returns whether Cassandra aborted a read at `tombstone_failure_threshold`. In version 4 of the
/// protocol, only the message has the reason.
pub(super) fn has_too_many_tombstones(error: &ExecutionError) -> bool {
    is_read_failure(error) && error.to_string().contains("READ_TOO_MANY_TOMBSTONES")
}

/// Returns an error with the statement's table and the server's message.
pub(super) fn read_failed(statement: &PreparedStatement, error: &ExecutionError) -> StoreError {
    let keyspace = statement.get_keyspace_name().unwrap_or_default();
    let table = statement.get_table_name().unwrap_or_default();
    StoreError::ScanFailed { detail: format!("{keyspace}.{table}: {error}") }
}

/// Like [`classify`], for a request that the driver may have sent twice through speculative
/// execution. The driver reports only one of the errors.
fn classify_speculative(started: Instant, error: &ExecutionError) -> Failure {
    match classify(error) {
        Failure::NotApplied { answering } if started.elapsed() >= speculation::DELAY_MIN => {
            Failure::InDoubt { answering }
        }
        failure => failure,
    }
}

impl Scylla {
    /// Returns the number of requests that this connection's store handles have made. A batch
    /// counts as one. Retries and further pages of a result do not count.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.admission.requests.load(Ordering::Relaxed)
    }

    /// Binds values to a statement. Both are defined in this crate, so a mismatch means that the
    /// table has a different schema.
    pub(super) fn bind(
        &self,
        statement: &PreparedStatement,
        values: &impl SerializeRow,
    ) -> Result<BoundStatement, StoreError> {
        statement.clone().bind(values).map_err(|error| StoreError::Corrupt {
            region: self.options.region,
            detail: format!("a table does not match this version's schema: {error}"),
        })
    }

    /// Executes an unconditional write, retrying it unchanged until it is confirmed or
    /// [`RETRY_TIMEOUT`] has passed.
    ///
    /// # Errors
    /// Returns [`StoreError::Rejected`] at once. Returns [`StoreError::Unavailable`] only if no
    /// attempt can have written anything, and otherwise [`StoreError::Unknown`].
    pub(super) async fn write(
        &self,
        routing: &Routing,
        mut bound: BoundStatement,
    ) -> Result<(), StoreError> {
        bound.set_execution_profile_handle(Some(routing.profile.clone()));
        bound.set_is_idempotent(true);
        let request =
            || -> BoxFuture<'_, _> { Box::pin(self.session.execute_bound_unpaged(&bound)) };
        self.retry_idempotent(routing, request).await
    }

    /// Like [`Scylla::write`], for any idempotent request.
    pub(super) async fn retry_idempotent<'a, T>(
        &self,
        routing: &Routing,
        request: impl Fn() -> BoxFuture<'a, Result<T, ExecutionError>>,
    ) -> Result<(), StoreError> {
        let _permit = self.admission.acquire(routing).await?;
        let started = Instant::now();
        let (mut outcome_unknown, mut attempt) = (false, 0);
        loop {
            attempt += 1;
            let attempt_started = Instant::now();
            let Err(error) = request().await else {
                routing.record_success(attempt_started);
                return Ok(());
            };
            self.rejections.check(&error)?;
            let failure = classify_speculative(attempt_started, &error);
            tracing::debug!(%error, ?failure, attempt, "write attempt failed");
            outcome_unknown |= matches!(failure, Failure::InDoubt { .. });
            if attempt == ATTEMPTS_MAX || started.elapsed() >= RETRY_TIMEOUT {
                return Err(if outcome_unknown {
                    StoreError::Unknown
                } else {
                    unavailable(routing, failure.answering())
                });
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Executes a query and returns at most `limit` rows, fetched in pages of the statement's page
    /// size.
    ///
    /// # Errors
    /// Returns [`StoreError::Unavailable`], [`StoreError::Rejected`], [`StoreError::ScanFailed`] if
    /// the replicas aborted the read, or [`StoreError::Corrupt`] if a column has another type.
    pub(super) async fn rows<R>(
        &self,
        routing: &Routing,
        mut bound: BoundStatement,
        limit: usize,
    ) -> Result<Vec<R>, StoreError>
    where
        R: for<'frame> DeserializeRow<'frame, 'frame>,
    {
        bound.set_execution_profile_handle(Some(routing.profile.clone()));
        bound.set_is_idempotent(true);
        let permit = self.admission.acquire(routing).await?;
        let mut state = PagingState::start();
        let mut rows = Vec::new();
        while rows.len() < limit {
            let (page, next) = match self.fetch_page(routing, &bound, &state).await {
                Ok(page) => page,
                Err(error) => {
                    permit.finish(false);
                    return Err(error);
                }
            };
            let malformed = |error: &dyn std::error::Error| StoreError::Corrupt {
                region: self.options.region,
                detail: format!("unexpected result format: {error}"),
            };
            let page = page.into_rows_result().map_err(|error| malformed(&error))?;
            for row in page.rows::<R>().map_err(|error| malformed(&error))? {
                rows.push(row.map_err(|error| malformed(&error))?);
            }
            match next {
                PagingStateResponse::HasMorePages { state: next } => state = next,
                PagingStateResponse::NoMorePages => break,
            }
        }
        permit.finish(true);
        rows.truncate(limit);
        Ok(rows)
    }

    async fn fetch_page(
        &self,
        routing: &Routing,
        bound: &BoundStatement,
        state: &PagingState,
    ) -> Result<(scylla::response::query_result::QueryResult, PagingStateResponse), StoreError>
    {
        let started = Instant::now();
        let mut attempt = 0;
        loop {
            attempt += 1;
            let attempt_started = Instant::now();
            let error = match self.session.execute_bound_single_page(bound, state.clone()).await {
                Ok(page) => {
                    routing.record_success(attempt_started);
                    return Ok(page);
                }
                Err(error) => error,
            };
            self.rejections.check(&error)?;
            let failure = classify(&error);
            tracing::debug!(%error, ?failure, attempt, "read attempt failed");
            if has_too_many_tombstones(&error) {
                return Err(read_failed(bound.prepared(), &error));
            }
            if attempt == ATTEMPTS_MAX || started.elapsed() >= RETRY_TIMEOUT {
                if is_read_failure(&error) {
                    tracing::warn!(%error, "the replicas are reachable, but failed a read");
                    return Err(read_failed(bound.prepared(), &error));
                }
                return Err(unavailable(
                    routing,
                    failure.answering().min(routing.needed.saturating_sub(1)),
                ));
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    /// Executes a query and returns its only row, if any.
    ///
    /// # Errors
    /// Same as [`Scylla::rows`].
    pub(super) async fn row<R>(
        &self,
        routing: &Routing,
        bound: BoundStatement,
    ) -> Result<Option<R>, StoreError>
    where
        R: for<'frame> DeserializeRow<'frame, 'frame>,
    {
        Ok(self.rows(routing, bound, 1).await?.pop())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use scylla::statement::Consistency;

    use super::*;

    fn db(error: DbError) -> ExecutionError {
        ExecutionError::LastAttemptError(RequestAttemptError::DbError(error, String::new()))
    }

    #[test]
    fn only_errors_before_sending_count_as_not_applied() {
        let consistency = Consistency::Quorum;
        let refused = db(DbError::Unavailable { consistency, required: 2, alive: 1 });
        assert_eq!(classify(&refused), Failure::NotApplied { answering: 1 });
        assert_eq!(classify(&ExecutionError::EmptyPlan), Failure::NotApplied { answering: 0 });
        let write_type = scylla::errors::WriteType::Simple;
        let timeout =
            db(DbError::WriteTimeout { consistency, required: 2, received: 1, write_type });
        assert_eq!(classify(&timeout), Failure::InDoubt { answering: 1 });
        for error in [DbError::Overloaded, DbError::ServerError, DbError::Other(0x1700)] {
            assert_eq!(classify(&db(error)), Failure::InDoubt { answering: 0 });
        }
        let client_timeout = ExecutionError::RequestTimeout(Duration::from_secs(3));
        assert_eq!(classify(&client_timeout), Failure::InDoubt { answering: 0 });
    }

    #[test]
    fn unreadable_permissions_are_an_outage_and_not_a_rejection() {
        let reason = "Unable to perform authorization of permissions: Cannot achieve consistency";
        let error = RequestAttemptError::DbError(DbError::Unauthorized, reason.into());
        let rejections = Rejections::default();
        assert_eq!(rejections.check(&ExecutionError::LastAttemptError(error)), Ok(()));
        assert!(rejections.check(&db(DbError::Unauthorized)).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_minute_of_rejections_is_logged_six_times() {
        let (rejections, mut warnings) = (Rejections::default(), BTreeSet::new());
        for _ in 0..1_200 {
            assert!(rejections.check(&db(DbError::Unauthorized)).is_err());
            warnings.insert(*rejections.warned_at.lock());
            tokio::time::advance(Duration::from_millis(50)).await;
        }
        assert_eq!(warnings.len(), 6);
    }

    #[tokio::test(start_paused = true)]
    async fn an_error_after_speculative_execution_leaves_the_outcome_in_doubt() {
        let error = ExecutionError::EmptyPlan;
        let started = Instant::now();
        assert_eq!(classify_speculative(started, &error), Failure::NotApplied { answering: 0 });
        tokio::time::advance(speculation::DELAY_MIN).await;
        assert_eq!(classify_speculative(started, &error), Failure::InDoubt { answering: 0 });
    }
}
