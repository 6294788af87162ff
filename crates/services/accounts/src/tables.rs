//! The tables of a tenant's accounts. Every key is a hash in hex, whose first byte selects one of 64
//! tables. This spreads the sign-ins over the shards, and keeps the entries in key order.

use boxed_async::boxed_async;
use futures_util::future::try_join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use service::{ServiceContext, Table, audit, bad_request};
use wire::client::accounts::AccountCode;
use wire::command::{Actor, Refusal};
use wire::timeline::Now;
use wire::{ErrorCode, Subject, TenantId, UserId};

use crate::account::Account;
use crate::credentials::name_key;

/// Each [`Account`], by subject.
pub(crate) const USERS: &str = "users";
/// The subject that has claimed each username, by name key.
pub(crate) const NAMES: &str = "names";
/// Each invitation, by the hash of its code.
pub(crate) const INVITATIONS: &str = "invitations";
/// The id of each admin who has issued a code, by subject. An erasure then needs no scan.
pub(crate) const GRANTORS: &str = "grantors";

const PARTITIONS: u8 = 64;
const CONCURRENT_READS_MAX: u8 = 16;
const PAGE_DEFAULT: u16 = 100;
const PAGE_MAX: u16 = 1_000;

/// The accounts of one tenant. The modules of the routes add their own methods.
#[derive(Clone, Copy)]
pub(crate) struct Accounts<'a> {
    pub(crate) context: &'a ServiceContext,
    pub(crate) tenant: &'a TenantId,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PageQuery {
    limit: Option<u16>,
    cursor: Option<String>,
}

pub(crate) struct Page<T> {
    pub(crate) entries: Vec<(String, T)>,
    pub(crate) next: Option<String>,
}

impl Accounts<'_> {
    /// Returns the table that holds this key.
    pub(crate) fn table(&self, kind: &str, key: &str) -> Table {
        self.partition(kind, partition_of(key))
    }

    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        kind: &str,
        key: &str,
    ) -> Result<Option<T>, Refusal> {
        self.table(kind, key).get(key).await
    }

    pub(crate) async fn page<T: DeserializeOwned>(
        &self,
        kind: &str,
        query: PageQuery,
    ) -> Result<Page<T>, Refusal> {
        let limit = query.limit.unwrap_or(PAGE_DEFAULT);
        if !(1..=PAGE_MAX).contains(&limit) {
            return Err(bad_request(format!("limit must be between 1 and {PAGE_MAX}")));
        }
        let after = query.cursor.as_deref().filter(|cursor| !cursor.is_empty());
        if after.is_some_and(|cursor| Subject::new(cursor).is_err()) {
            return Err(bad_request("invalid cursor"));
        }
        let mut entries = Vec::new();
        let mut first = after.map_or(0, partition_of);
        // One table fills the page of a large tenant, while a small one must read them all.
        let mut count = 1;
        while first < PARTITIONS && entries.len() <= usize::from(limit) {
            let mut reads = Vec::new();
            for number in first..PARTITIONS.min(first + count) {
                let table = self.partition(kind, number);
                reads.push(async move { table.page::<T>("", after, limit + 1).await });
            }
            entries.extend(try_join_all(reads).await?.into_iter().flatten());
            first += count;
            count = CONCURRENT_READS_MAX.min(count * 4);
        }
        let has_more = entries.len() > usize::from(limit);
        entries.truncate(limit.into());
        let next = entries.last().filter(|_| has_more).map(|(key, _)| key.clone());
        Ok(Page { entries, next })
    }

    #[boxed_async]
    pub(crate) async fn find(&self, subject: &Subject) -> Result<Option<Account>, Refusal> {
        Ok(self.read::<Account>(USERS, subject.as_str()).await?.filter(|it| !it.is_pending))
    }

    /// Returns the account of a user id in a path, or `not_found`.
    #[boxed_async]
    pub(crate) async fn require(&self, user: String) -> Result<Account, Refusal> {
        let user = UserId::new(user).map_err(|_| no_account())?;
        self.find(&self.subject(&user)).await?.ok_or_else(no_account)
    }

    /// Makes two reads whether or not the name exists, so that its duration reveals nothing.
    #[boxed_async]
    pub(crate) async fn find_by_name(&self, username: &str) -> Result<Option<Account>, Refusal> {
        let key = name_key(self.tenant, username);
        let subject = self.read::<String>(NAMES, &key).await?.unwrap_or(key);
        Ok(self.read::<Account>(USERS, &subject).await?.filter(|it| !it.is_pending))
    }

    /// Changes an account atomically, or returns `not_found`. See [`Table::update`].
    pub(crate) async fn update(
        &self,
        user: &UserId,
        mut change: impl FnMut(&mut Account) -> Result<(), Refusal>,
    ) -> Result<Account, Refusal> {
        let key = self.subject(user).to_string();
        let apply = |stored: Option<Account>| {
            let mut account = stored.ok_or_else(no_account)?;
            change(&mut account)?;
            Ok(Some(account))
        };
        self.table(USERS, &key).update(&key, apply).await?.ok_or_else(no_account)
    }

    /// Writes an audit entry. Repeating the call with the same arguments has no effect.
    #[boxed_async]
    pub(crate) async fn audit(
        &self,
        ts_ms: u64,
        by: Option<&UserId>,
        action: &str,
        detail: Value,
    ) -> Result<(), Refusal> {
        let entry = audit::Entry { ts_ms, by: by.cloned(), action: action.to_owned(), detail };
        audit::append(self.context, self.tenant, &entry).await
    }

    /// Adds the link to a code. It is in the fragment, which browsers send to no server.
    pub(crate) fn with_link(
        &self,
        public_url: &str,
        kind: &str,
        code: String,
        expires_at_ms: u64,
    ) -> AccountCode {
        let mut fields = vec![(kind, code.as_str())];
        if self.context.world.tenants_with_accounts().len() > 1 {
            fields.push(("tenant", self.tenant.as_str()));
        }
        let fragment = serde_urlencoded::to_string(fields).expect("pairs of strings always encode");
        let url = format!("{}/#{fragment}", public_url.trim_end_matches('/'));
        AccountCode { code, url, expires_at_ms }
    }

    pub(crate) fn now(&self) -> Now {
        self.context.now(self.tenant)
    }

    pub(crate) fn subject(&self, user: &UserId) -> Subject {
        Subject::of(self.tenant, user)
    }

    pub(crate) fn actor(&self, user: &UserId) -> Actor {
        Actor { tenant: self.tenant.clone(), user: user.clone(), device: None }
    }

    fn partition(&self, kind: &str, number: u8) -> Table {
        self.context.table(self.tenant, &format!("accounts/{kind}/{number}"))
    }
}

/// This function is part of the storage format and must never change.
fn partition_of(key: &str) -> u8 {
    let byte = key.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
    byte.unwrap_or(0) / (u8::MAX / PARTITIONS + 1)
}

pub(crate) fn no_account() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such account")
}

pub(crate) fn wrong_code() -> Refusal {
    Refusal::new(ErrorCode::Forbidden, "the code is wrong, has expired or was already used")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_partitions() {
        assert_eq!(["00aa", "03ff", "0400", "ffff", "?"].map(partition_of), [0, 0, 1, 63, 0]);
    }
}
