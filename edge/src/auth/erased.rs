//! The erased users of each tenant. They are known by [`Subject`]. Only a restore removes one.
//! Users whose erasure can still be cancelled are listed separately. They are only rejected.
//! In both lists, the subject of the reserved id `all:` represents the whole tenant.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use conversation::visibility::{self, Viewer};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;
use wire::change::{Change, Reactors};
use wire::command::{Amendment, Edit, UserCommand};
use wire::{Subject, TenantId, UserId};

use super::follower::{ByTenant, Follower, Status};

#[derive(Default)]
pub(crate) struct ErasedUsers {
    tenants: ByTenant<TenantErasures>,
    /// Notified when a user has been added. It has one listener.
    pub(crate) added: Notify,
    generation: AtomicU64,
}

#[derive(Default)]
pub(super) struct TenantErasures {
    /// Subjects are stored as numbers, which take a quarter of the memory of their text.
    subjects: RwLock<HashSet<u128>>,
    pub(super) pending: RwLock<PendingUsers>,
    /// The position of the next poll.
    pub(super) cursor: Mutex<Option<String>>,
    pub(super) follower: Follower,
    /// The time of the last restore that `subjects` reflects.
    restored_ms: AtomicU64,
    /// For each restore, the time of its backup and its own time.
    pub(super) lost_periods: RwLock<HashSet<(u64, u64)>>,
    everyone: OnceLock<Subject>,
}

/// The users whose erasure is in its grace period.
#[derive(Default)]
pub(super) struct PendingUsers {
    pub(super) ver: u64,
    pub(super) subjects: HashSet<Subject>,
    pub(super) received_at: Option<Instant>,
}

impl PendingUsers {
    /// Returns whether another list, which was current at `current_at`, replaces this one. A lower
    /// `ver` usually means that the response is late or its node is behind, but a restore also
    /// lowers it.
    pub(super) fn is_replaced_by(&self, ver: u64, current_at: Option<Instant>) -> bool {
        ver >= self.ver || current_at > self.received_at
    }
}

fn number(subject: &Subject) -> u128 {
    u128::from_str_radix(subject.as_str(), 16).expect("a subject is 32 hex digits")
}

impl ErasedUsers {
    /// Returns whether a user or their whole tenant is erased.
    pub(crate) fn contains(&self, tenant: &TenantId, user: &UserId) -> bool {
        self.contains_user(tenant, user) || self.contains_tenant(tenant)
    }

    fn contains_tenant(&self, tenant: &TenantId) -> bool {
        self.tenants.read().get(tenant).is_some_and(|erasures| {
            let subjects = erasures.subjects.read();
            !subjects.is_empty() && subjects.contains(&number(erasures.everyone(tenant)))
        })
    }

    pub(super) fn contains_user(&self, tenant: &TenantId, user: &UserId) -> bool {
        self.tenants.read().get(tenant).is_some_and(|erasures| {
            let subjects = erasures.subjects.read();
            !subjects.is_empty() && subjects.contains(&number(&Subject::of(tenant, user)))
        })
    }

    /// Returns whether a user or their whole tenant is erased, or will be when a grace period ends.
    pub(crate) fn rejects(&self, tenant: &TenantId, user: &UserId) -> bool {
        self.rejects_user(tenant, user) || self.rejects_tenant(tenant)
    }

    pub(crate) fn rejects_tenant(&self, tenant: &TenantId) -> bool {
        let is_pending = self.tenants.read().get(tenant).is_some_and(|erasures| {
            erasures.pending.read().subjects.contains(erasures.everyone(tenant))
        });
        is_pending || self.contains_tenant(tenant)
    }

    pub(crate) fn rejects_user(&self, tenant: &TenantId, user: &UserId) -> bool {
        let is_pending = self.tenants.read().get(tenant).is_some_and(|erasures| {
            let subjects = &erasures.pending.read().subjects;
            !subjects.is_empty() && subjects.contains(&Subject::of(tenant, user))
        });
        is_pending || self.contains_user(tenant, user)
    }

    /// Returns whether any user of the tenant awaits their erasure.
    pub(crate) fn has_pending(&self, tenant: &TenantId) -> bool {
        self.tenants.read().get(tenant).is_some_and(|it| !it.pending.read().subjects.is_empty())
    }

    /// Like [`Self::rejects_user`], for a user who is known by their subject.
    pub(crate) fn rejects_subject(&self, tenant: &TenantId, subject: &Subject) -> bool {
        self.tenants.read().get(tenant).is_some_and(|erasures| {
            erasures.pending.read().subjects.contains(subject) || erasures.contains(subject)
        })
    }

    /// Returns whether the tenant's list has been loaded and is being polled.
    pub(crate) fn is_loaded(&self, tenant: &TenantId) -> bool {
        self.tenants
            .read()
            .get(tenant)
            .is_some_and(|list| list.follower.status() == Status::Current)
    }

    /// Replaces erased users with `erased:` where a command would write their ids into a history.
    pub(crate) fn anonymize(&self, tenant: &TenantId, command: &mut UserCommand) {
        let users =
            if let UserCommand::Send(draft)
            | UserCommand::Amend { amendment: Amendment::Edit(Edit { draft, .. }), .. } = command
            {
                draft.mentions.as_mut_slice()
            } else if let UserCommand::RemoveReactions { of: Reactors::User(user), .. } = command {
                std::slice::from_mut(user)
            } else {
                return;
            };
        for user in users {
            if self.contains(tenant, user) {
                *user = UserId::erased();
            }
        }
    }

    /// Returns the change that clients receive instead of one that an erasure has yet to rewrite.
    pub(crate) fn replacement(&self, tenant: &TenantId, change: &Change) -> Option<Change> {
        let erased = &self.named_in(tenant, change);
        visibility::replacement(&Viewer { erased, ..Viewer::default() }, change)
    }

    /// Returns the value of [`Viewer::erased`] for a change.
    pub(crate) fn named_in(&self, tenant: &TenantId, change: &Change) -> Vec<UserId> {
        visibility::erased_in(change, |user| self.contains(tenant, user))
    }

    /// Returns a number that rises whenever a user is added.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Adds a user ahead of the next poll.
    pub(crate) fn insert(&self, tenant: &TenantId, user: &UserId) {
        self.extend(tenant, &[Subject::of(tenant, user)]);
    }

    pub(super) fn extend(&self, tenant: &TenantId, new: &[Subject]) {
        let erasures = self.of(tenant);
        let mut subjects = erasures.subjects.write();
        let before = subjects.len();
        subjects.extend(new.iter().map(number));
        if subjects.len() > before {
            self.generation.fetch_add(1, Ordering::Release);
            self.added.notify_one();
        }
    }

    pub(super) fn of(&self, tenant: &TenantId) -> Arc<TenantErasures> {
        self.tenants.get_or_insert(tenant)
    }
}

impl TenantErasures {
    fn everyone(&self, tenant: &TenantId) -> &Subject {
        self.everyone.get_or_init(|| Subject::of(tenant, &UserId::everyone()))
    }

    /// A restore can reopen or skip erasures. The nodes have restarted by then and do not know the
    /// cursor, so the first page that reports it starts a complete list.
    pub(super) fn reset_if_restored(&self, restored_ms: u64, page: &[Subject]) {
        let mut subjects = self.subjects.write();
        if self.restored_ms.fetch_max(restored_ms, Ordering::Relaxed) < restored_ms {
            let listed: HashSet<u128> = page.iter().map(number).collect();
            subjects.retain(|subject| listed.contains(subject));
        }
    }

    pub(super) fn contains(&self, subject: &Subject) -> bool {
        self.subjects.read().contains(&number(subject))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_new_restore_removes_an_erased_user() {
        let (erased, tenant) = (ErasedUsers::default(), TenantId::new("demo").unwrap());
        let [ann, bob] = ["ann", "bob"].map(|name| UserId::new(name).unwrap());
        erased.insert(&tenant, &ann);
        for (restored_ms, is_kept) in [(0, true), (5, false), (5, true), (0, true), (6, false)] {
            erased.insert(&tenant, &bob);
            erased.of(&tenant).reset_if_restored(restored_ms, &[Subject::of(&tenant, &ann)]);
            assert_eq!([&ann, &bob].map(|user| erased.contains(&tenant, user)), [true, is_kept]);
        }
    }

    #[test]
    fn a_list_with_a_lower_ver_applies_only_if_it_was_read_later() {
        let [before, received_at, after] =
            [0, 60, 120].map(|seconds| Some(Instant::now() + Duration::from_secs(seconds)));
        let known = PendingUsers { ver: 9, received_at, ..PendingUsers::default() };
        let applies = |ver| [None, before, after].map(|at| known.is_replaced_by(ver, at));
        assert_eq!(applies(2), [false, false, true]);
        assert_eq!(applies(10), [true; 3]);
    }
}
