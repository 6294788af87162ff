//! The storage of a tenant's [revoked tokens](wire::revocation). Each user has one entry of bounded
//! size, in one of 64 tables. Edges poll an index of versions, and read only the tables that changed.
//!
//! Entries never expire, because the identity provider decides how long a token lasts.

use boxed_async::boxed_async;
use wire::command::Refusal;
use wire::revocation::{Cutoffs, TokenRevocation};
use wire::{Subject, TenantId};

use crate::context::ServiceContext;
use crate::table::Table;

/// The table whose values are the name and the version of each partition in use.
pub const INDEX: &str = "revocations";
const PARTITIONS: u8 = 64;

/// Returns the name of a partition's table, whose values are [`Cutoffs`].
#[must_use]
pub fn table_name(partition: &str) -> String {
    format!("{INDEX}/{partition}")
}

/// Stores a revocation. Idempotent. After an error, edges may not notice it until the next one.
#[boxed_async]
pub async fn add(
    context: &ServiceContext,
    tenant: &TenantId,
    revocation: &TokenRevocation,
) -> Result<(), Refusal> {
    let subject = &revocation.subject;
    let merge =
        |known: Option<Cutoffs>| Ok(Some(Cutoffs::from(revocation.clone()).merged(known.as_ref())));
    table_of(context, tenant, subject).update(subject.as_str(), merge).await?;
    // The version is written last, so that a reader who sees it also finds the entry.
    let partition = partition_of(subject);
    let version = (partition.clone(), rand::random::<u64>());
    context.table(tenant, INDEX).put(&partition, &version).await
}

/// Returns the revocations of a user, if there are any.
#[boxed_async]
pub async fn find(
    context: &ServiceContext,
    tenant: &TenantId,
    subject: &Subject,
) -> Result<Option<Cutoffs>, Refusal> {
    table_of(context, tenant, subject).get(subject.as_str()).await
}

/// Removes the entry of an erased user, whose tokens are all rejected.
#[boxed_async]
pub async fn forget(
    context: &ServiceContext,
    tenant: &TenantId,
    subject: &Subject,
) -> Result<(), Refusal> {
    let table = table_of(context, tenant, subject);
    table.update::<Cutoffs>(subject.as_str(), |_| Ok(None)).await.map(drop)
}

fn table_of(context: &ServiceContext, tenant: &TenantId, subject: &Subject) -> Table {
    context.table(tenant, &table_name(&partition_of(subject)))
}

/// This function is part of the storage format and must never change.
fn partition_of(subject: &Subject) -> String {
    let byte = u8::from_str_radix(&subject.as_str()[..2], 16).expect("a subject is hex digits");
    (byte % PARTITIONS).to_string()
}
