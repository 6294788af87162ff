//! A user's public identity key, which certifies their devices, and their recovery data.

use bytes::Bytes;
use wire::ErrorCode;
use wire::command::{Actor, Answer, Refusal, UserIdentity, UserKeys};
use wire::mls::IDENTITY_ENTRY;

use super::MlsDecision;
use super::entries::{Write, write};
use crate::moving::DecisionContext;
use crate::sequencer::Conversation;

const RECOVERY_ENTRY: &str = "mls/recovery";
/// Holds the new key until all groups were notified. Only until then does a retry remove leaves.
const REPLACING_ENTRY: &str = "mls/replacing";
const FORMER_KEYS_MAX: usize = 8;
/// Each replacement makes all of the user's groups commit, and warns all of their contacts.
const REPLACEMENTS_PER_HOUR: usize = 5;
const HOUR_MS: u64 = 3_600_000;

impl Conversation {
    /// Handles [`Query::DeviceKeys`](wire::command::Query::DeviceKeys). `is_own` is whether the
    /// stream's user made the query.
    #[must_use]
    pub fn device_keys(&self, context: DecisionContext<'_>, is_own: bool) -> Answer {
        let approvals = self.approvals().into_iter().filter(|_| is_own);
        Answer::DeviceKeys(Box::new(UserKeys {
            stream: self.id,
            identity: self.identity(),
            is_replacing: !self.values::<Bytes>(REPLACING_ENTRY).is_empty(),
            devices: self.published_devices(context),
            deleted: self.deleted_devices(),
            recovery: self.values(RECOVERY_ENTRY).pop().filter(|_| is_own),
            approvals: approvals.map(|it| it.value).collect(),
        }))
    }

    pub(super) fn identity(&self) -> Option<UserIdentity> {
        self.values(IDENTITY_ENTRY).pop()
    }

    pub(super) fn decide_identity(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        key: Bytes,
        replaces: Option<&Bytes>,
        recovery: Option<Bytes>,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_device(actor, actor.device.as_ref())?;
        let mut writes = match self.identity() {
            Some(stored) if stored.key == key => Vec::new(),
            Some(mut stored) if Some(&stored.key) == replaces => {
                let now_ms = context.now_ms;
                stored.replaced_ts_ms.retain(|ts_ms| ts_ms.abs_diff(now_ms) < HOUR_MS);
                if stored.replaced_ts_ms.len() >= REPLACEMENTS_PER_HOUR {
                    let retry_after_ms = stored.replaced_ts_ms[0] + HOUR_MS - now_ms;
                    let answer = Answer::RateLimited { retry_after_ms };
                    return Ok(self.decision(context, Vec::new(), answer));
                }
                stored.replaced_ts_ms.push(now_ms);
                stored.replacements += 1;
                let mut writes = vec![write(REPLACING_ENTRY.into(), &key)];
                writes.extend(self.replace_key(stored, key));
                writes
            }
            None if replaces.is_none() => {
                vec![write(IDENTITY_ENTRY.into(), &UserIdentity { key, ..UserIdentity::default() })]
            }
            Some(_) | None => {
                let message = "replaces: does not match the stored identity key";
                return Err(Refusal::new(ErrorCode::Conflict, message));
            }
        };
        writes.extend(recovery.map(|recovery| write(RECOVERY_ENTRY.into(), &recovery)));
        Ok(self.write_all(context, actor, writes, Answer::Noted))
    }

    pub(super) fn finish_replacement(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        key: &Bytes,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_stream(actor)?;
        let pending =
            self.decode::<Bytes>(REPLACING_ENTRY).into_iter().filter(|it| it.value == *key);
        Ok(self.write_all(
            context,
            actor,
            pending.map(|it| (it.key, None)).collect(),
            Answer::Noted,
        ))
    }

    pub(super) fn repeat_replacement(
        &self,
        context: DecisionContext<'_>,
        actor: &Actor,
        key: Bytes,
        replacements: u64,
    ) -> Result<MlsDecision, Refusal> {
        self.check_own_stream(actor)?;
        let stored = self.identity();
        let writes = if stored.as_ref().is_none_or(|it| it.replacements < replacements) {
            self.replace_key(UserIdentity { replacements, ..stored.unwrap_or_default() }, key)
        } else {
            Vec::new()
        };
        Ok(self.write_all(context, actor, writes, Answer::Noted))
    }

    fn replace_key(&self, mut identity: UserIdentity, key: Bytes) -> Vec<Write> {
        let former = std::mem::replace(&mut identity.key, key);
        // The former key is empty if a restored backup had no identity yet.
        identity.former_keys.extend((!former.is_empty()).then_some(former));
        identity.former_keys.retain(|former| *former != identity.key);
        if identity.former_keys.len() > FORMER_KEYS_MAX {
            identity.former_keys.remove(0);
        }
        let mut writes = self.invalidate_packages(&identity.key);
        writes.extend(self.invalidate_grants());
        writes.push(write(IDENTITY_ENTRY.into(), &identity));
        writes
    }
}
