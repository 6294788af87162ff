//! The storage quotas of a tenant and of each user. A file counts from the creation of its upload
//! until its rejection or removal.
//!
//! The tenant's counter is striped, so that concurrent uploads rarely write the same key.

mod usage;

use boxed_async::boxed_async;
use futures_util::future::join_all;
use service::Table;
use tasks::clock::unix_ms;
use wire::ErrorCode;
use wire::command::Refusal;

use self::usage::{Open, Usage};
use crate::record::{Record, State};
use crate::shared::File;

/// The tenant's table, and the key in each user's own table.
const TABLE: &str = "media/usage";

/// Reserves quota for a file. Call [`confirm`] once its record is stored, or else the reservation
/// lapses.
///
/// # Errors
/// `quota_exceeded`, in which case the bytes are released again.
#[boxed_async]
pub(crate) async fn reserve(file: &File, record: &Record) -> Result<(), Refusal> {
    let (id, open) = (&file.id.to_string(), creation(record));
    if let Some(user) = Counter::of_user(file, record) {
        let quota = file.shared.config.user_quota_bytes;
        let add = |usage: &mut Usage| {
            usage.add(id, open);
            check(usage.bytes, quota, "a user's")
        };
        match user.try_change(add).await {
            Err(refusal) if refusal.code == ErrorCode::QuotaExceeded => {
                user.settle(user.read().await?).await?;
                user.try_change(add).await?
            }
            added => added?,
        };
    }
    // The bytes are added before the check, so that concurrent uploads cannot jointly exceed the
    // quota.
    let result = match Counter::of_tenant(file).change(|usage| usage.add(id, open)).await {
        Ok(_) => check_tenant(file).await,
        Err(refusal) => Err(refusal),
    };
    if result.is_err() {
        release(file, record).await?;
    }
    result
}

/// Completes a reservation in the background. If that fails, a later upload completes it.
pub(crate) fn confirm(file: &File, record: &Record) {
    let (tasks, file, record) = (&file.shared.context.tasks, file.clone(), record.clone());
    tasks.spawn_until_stop("media quota", async move {
        let (id, open) = (&file.id.to_string(), creation(&record));
        let confirmed = for_each_counter(&file, &record, |counter| async move {
            let usage = counter.change(|usage| usage.keep(id, open)).await?;
            counter.settle(usage).await.map(drop)
        });
        if let Err(error) = confirmed.await {
            tracing::debug!(%error, media = %file.id, "a reservation of quota stays open");
        }
    });
}

/// Must precede the rejection or deletion of a record, and [`release`] must follow it.
#[boxed_async]
pub(crate) async fn prepare_release(file: &File, record: &Record) -> Result<(), Refusal> {
    let id = &file.id.to_string();
    for_each_counter(file, record, |counter| async move {
        // Each repetition follows the release of a file, so the loop ends.
        loop {
            let releases = counter.read().await?.releases;
            if !is_counted(file).await? {
                return Ok(());
            }
            let open = Open { bytes: record.declared.bytes, since_ms: unix_ms(), is_removal: true };
            let usage = counter.change(|usage| usage.reopen(id, open, releases)).await?;
            if usage.releases == releases {
                return Ok(());
            }
        }
    })
    .await
}

#[boxed_async]
pub(crate) async fn release(file: &File, record: &Record) -> Result<(), Refusal> {
    let id = &file.id.to_string();
    for_each_counter(file, record, |counter| async move {
        counter.change(|usage| usage.release(id)).await.map(drop)
    })
    .await
}

fn creation(record: &Record) -> Open {
    Open { bytes: record.declared.bytes, since_ms: record.created_ms, is_removal: false }
}

async fn is_counted(file: &File) -> Result<bool, Refusal> {
    Ok(file.record().await?.is_some_and(|record| !matches!(record.state, State::Rejected(_))))
}

async fn for_each_counter<'a, F: Future<Output = Result<(), Refusal>>>(
    file: &'a File,
    record: &Record,
    step: impl Fn(Counter<'a>) -> F,
) -> Result<(), Refusal> {
    let counters = [Some(Counter::of_tenant(file)), Counter::of_user(file, record)];
    let steps: Vec<F> = counters.into_iter().flatten().map(step).collect();
    let mut errors = join_all(steps).await.into_iter().filter_map(Result::err);
    // An erased user's counter is removed with their stream.
    errors.find(|error| error.code != ErrorCode::Erased).map_or(Ok(()), Err)
}

async fn check_tenant(file: &File) -> Result<(), Refusal> {
    let config = &file.shared.config;
    let Some(quota) = config.quotas.get(&file.tenant).copied().or(config.quota_bytes) else {
        return Ok(());
    };
    let mut used = 0;
    for (key, usage) in Counter::of_tenant(file).table.list::<Usage>("").await? {
        used += Counter { key, ..Counter::of_tenant(file) }.settle(usage).await?.bytes;
    }
    check(used, quota, "the tenant's")
}

fn check(used: u64, quota: u64, whose: &str) -> Result<(), Refusal> {
    if used <= quota {
        return Ok(());
    }
    let message = format!("{whose} files may use at most {quota} bytes");
    Err(Refusal::new(ErrorCode::QuotaExceeded, message))
}

/// One of the counters that include a file.
struct Counter<'a> {
    file: &'a File,
    table: Table,
    key: String,
}

impl<'a> Counter<'a> {
    fn of_tenant(file: &'a File) -> Self {
        let table = file.shared.context.table(&file.tenant, TABLE);
        Self { file, table, key: format!("{}/{:x}", file.id.region().0, file.id.stripe()) }
    }

    fn of_user(file: &'a File, record: &Record) -> Option<Self> {
        if record.owner.is_erased() || record.owner.is_app() {
            return None;
        }
        let table = file.shared.context.user_table(&file.tenant, &record.owner);
        Some(Self { file, table, key: TABLE.to_owned() })
    }

    async fn read(&self) -> Result<Usage, Refusal> {
        Ok(self.table.get(&self.key).await?.unwrap_or_default())
    }

    async fn change<T>(&self, change: impl Fn(&mut Usage) -> T) -> Result<Usage, Refusal> {
        let infallible = |usage: &mut Usage| {
            change(usage);
            Ok(())
        };
        self.try_change(infallible).await
    }

    async fn try_change(
        &self,
        change: impl Fn(&mut Usage) -> Result<(), Refusal>,
    ) -> Result<Usage, Refusal> {
        let update = |stored: Option<Usage>| {
            let mut usage = stored.unwrap_or_default();
            change(&mut usage)?;
            Ok(Some(usage))
        };
        Ok(Box::pin(self.table.update(&self.key, update)).await?.unwrap_or_default())
    }

    /// Closes the abandoned files of `usage` according to their records, and returns the new value.
    async fn settle(&self, mut usage: Usage) -> Result<Usage, Refusal> {
        let File { shared, tenant, .. } = self.file;
        for (id, open) in usage.abandoned(unix_ms()) {
            let Ok(file) = shared.file(tenant, &id) else { continue };
            usage = if is_counted(&file).await? {
                self.change(|usage| usage.keep(&id, open)).await?
            } else {
                self.change(|usage| usage.release(&id)).await?
            };
        }
        Ok(usage)
    }
}
