//! The storage of a tenant's [revoked tokens](wire::revocation). Each user has one entry of bounded
//! size, in one of 64 tables. Edges poll an index of versions, and read only the parts that changed.
//!
//! Entries never expire, because the identity provider decides how long a token lasts.

use boxed_async::boxed_async;
use tasks::clock::unix_ms;
use wire::command::Refusal;
use wire::revocation::{Cutoffs, FIRST_GENERATION, TokenRevocation, next_number};
use wire::{Part, Subject, TenantId};

use crate::context::ServiceContext;
use crate::table::Table;

/// The table whose values are the name and the version of each partition in use.
pub const INDEX: &str = "revocations";
/// An edge reads a whole part after each change, so the parts are kept small.
const TABLES: u8 = 64;

/// Returns the table and the part that a partition's name refers to. The values are [`Cutoffs`].
#[must_use]
pub fn locate(partition: &str) -> Option<(String, Part)> {
    let (number, part) = partition.split_once('.')?;
    Some((table_name(number.parse().ok()?), Part(part.parse().ok()?)))
}

/// Numbers a new revocation, and stores it. Retrying is safe.
#[boxed_async]
pub async fn issue(
    context: &ServiceContext,
    tenant: &TenantId,
    mut revocation: TokenRevocation,
) -> Result<TokenRevocation, Refusal> {
    let last = generation(context, tenant, &revocation.subject).await? - 1;
    revocation.number = next_number(last, unix_ms());
    add(context, tenant, &revocation).await.map(|()| revocation)
}

/// Returns the generation of a credential that the user is given now.
#[boxed_async]
pub async fn generation(
    context: &ServiceContext,
    tenant: &TenantId,
    subject: &Subject,
) -> Result<u64, Refusal> {
    Ok(find(context, tenant, subject).await?.map_or(FIRST_GENERATION, |it| it.generation()))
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
    let table = table_of(context, tenant, subject);
    let (_, part) = table.update_and_locate(subject.as_str(), merge).await?;
    // The version is written last, so that a reader who sees it also finds the entry.
    let partition = format!("{}.{}", table_number(subject), part.0);
    let version = (partition.clone(), rand::random::<u64>());
    context.table(tenant, INDEX).bounded().put(&partition, &version).await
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
    context.table(tenant, &table_name(table_number(subject)))
}

fn table_name(number: u8) -> String {
    format!("{INDEX}/{number}")
}

/// This function is part of the storage format and must never change.
fn table_number(subject: &Subject) -> u8 {
    let byte = u8::from_str_radix(&subject.as_str()[..2], 16).expect("a subject is hex digits");
    byte % TABLES
}
