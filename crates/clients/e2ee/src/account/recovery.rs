//! The recovery data at the server: a grant under the recovery code, followed by the time of the
//! code's creation and the [`Verifications`]. The identity key signs all three.

use mls_member::crypto::{HpkeKey, hmac, hpke_length, hpke_seal};

use super::approval::Grant;
use super::{BackupStatus, Checked};
use crate::bytes::{Bytes, from_json, json, to_json};
use crate::contacts::{Contacts, Verifications};
use crate::host::Error;
use crate::keys::Status;

pub(crate) const RECOVERY_CODE_BYTES: usize = 20;
const RECOVERY: &[u8] = b"hearth recovery v1";
/// The storage key of the newest recovery data that this device has seen.
const NEWEST: &str = "recovery";
/// The storage key of the last grant of release 0.2.0 that this device has replaced.
const UNDATED: &str = "undated-recovery";

struct Recovery<'a> {
    is_signed: bool,
    sealed: &'a [u8],
    /// `None` if it is not signed, or if release 0.2.0 has written it.
    created_ms: Option<u64>,
    verified: &'a [u8],
}

impl<'a> Recovery<'a> {
    fn parse(signed: Option<&'a Bytes>, identity_key: Option<&Bytes>) -> Self {
        let (data, is_signed) = mls_member::verify_backup(
            identity_key.map_or(&[], |it| it),
            signed.map_or(&[], |it| it),
        );
        let (sealed, rest) = data.split_at(hpke_length(data));
        let trailer = rest.split_first_chunk().filter(|_| is_signed);
        let created_ms = trailer.map(|it| u64::from_be_bytes(*it.0));
        Self { is_signed, sealed, created_ms, verified: trailer.map_or(&[], |it| it.1) }
    }
}

impl Checked<'_> {
    /// Returns the key and the PSK of a recovery code.
    fn recovery_keys(&self, code: &[u8]) -> (HpkeKey, Vec<u8>) {
        let derive = |purpose| hmac(code, &self.transcript(RECOVERY, &[], purpose));
        (HpkeKey::derive(&derive("key")), derive("psk"))
    }

    /// Parses the server's recovery data, and checks whether this identity has signed it.
    fn recovery(&self, identity_key: Option<&Bytes>) -> Recovery<'_> {
        Recovery::parse(self.view.recovery.as_ref(), identity_key)
    }

    pub(super) fn has_recovery(&self) -> bool {
        self.recovery(self.view.identity_key.as_ref()).is_signed
    }

    /// Returns the digest of the user's verifications, as far as this device or the server has them.
    pub(super) async fn verifications(&self) -> Result<Bytes, Error> {
        let key = self.keys.approved()?.backup_key();
        let inherited: Verifications = self.context.load(Verifications::KEY).await?;
        let mut records = Bytes(self.recovery(self.keys.identity_key()).verified.to_vec());
        records.0.extend(inherited.records.iter().filter(|_| inherited.key == key));
        Ok(Verifications { key, records }.updated(&Contacts::new(self.context).all().await?))
    }

    /// Stores the identity key at the server, under a recovery code.
    pub(crate) async fn store_recovery(&self, code: &[u8]) -> Result<(), Error> {
        let (key, psk) = self.recovery_keys(code);
        let grant = to_json(&self.new_grant(Bytes::default()).await?);
        let sealed = hpke_seal(&key.public, RECOVERY, Some(&psk), grant.as_bytes())?;
        let known: Bytes = self.context.load(NEWEST).await?;
        let time_of = |signed| Recovery::parse(signed, self.keys.identity_key()).created_ms;
        let latest_ms = time_of(Some(&known)).max(time_of(self.view.recovery.as_ref()));
        let created_ms = self.view.now_ms.max(latest_ms.unwrap_or_default().saturating_add(1));
        self.put_recovery(&sealed, created_ms).await
    }

    /// Updates the verifications in the recovery data. Also puts the newest code back, because a
    /// restore of the server, a race of two devices or a stolen token can bring back an older one.
    pub(crate) async fn keep_recovery(&self) -> Result<(), Error> {
        let Ok(identity) = self.keys.approved() else { return Ok(()) };
        let known_bytes: Bytes = self.context.load(NEWEST).await?;
        let known = Recovery::parse(Some(&known_bytes), Some(&identity.public));
        let stored = self.recovery(Some(&identity.public));
        let is_replaced = *stored.sealed == *self.context.load::<Bytes>(UNDATED).await?;
        if let Some(known_ms) = known.created_ms
            && (!stored.is_signed || stored.created_ms.map_or(is_replaced, |it| it < known_ms))
        {
            return self.put_recovery(known.sealed, known_ms).await;
        }
        if !stored.is_signed {
            return Ok(());
        }
        BackupStatus::enable(self.context).await?;
        if stored.created_ms.is_none() || *stored.verified != *self.verifications().await? {
            return self
                .put_recovery(stored.sealed, stored.created_ms.unwrap_or(self.view.now_ms))
                .await;
        }
        match self.view.recovery.as_ref().filter(|it| **it != known_bytes) {
            Some(signed) => self.context.store(NEWEST, signed).await,
            None => Ok(()),
        }
    }

    async fn put_recovery(&self, sealed: &[u8], created_ms: u64) -> Result<(), Error> {
        let identity = self.keys.approved()?;
        let stored = self.recovery(Some(&identity.public));
        if stored.is_signed && stored.created_ms.is_none() {
            self.context.store(UNDATED, &Bytes(stored.sealed.to_vec())).await?;
        }
        let data = [sealed, &created_ms.to_be_bytes(), &self.verifications().await?].concat();
        let signed = Bytes(identity.signer().sign_backup(&data)?);
        let body = json!({"identity_key": identity.public, "recovery": signed});
        self.context.send("PUT", self.context.as_device("/v1/identity"), body).await?;
        self.context.store(NEWEST, &signed).await
    }

    /// Opens the recovery data, which approves this device unless the identity has since been
    /// replaced. Also returns whether the code has a continuous backup.
    pub(crate) async fn recover(&mut self, code: &[u8]) -> Result<(Grant, bool), Error> {
        let (key, psk) = self.recovery_keys(code);
        let opened = key.open(RECOVERY, Some(&psk), self.recovery(None).sealed);
        let unknown = || Error::new("not_found", "the latest backup has another recovery code");
        let mut grant: Grant = opened.and_then(|it| from_json(&it)).ok_or_else(unknown)?;
        let Recovery { is_signed, created_ms, verified, .. } =
            self.recovery(Some(&grant.identity.public));
        // Otherwise the server could strip the verifications.
        if !is_signed {
            return Err(unknown());
        }
        grant.verified = Bytes(verified.to_vec());
        let approves = self.keys.status != Status::Approved && self.is_current(&grant);
        self.receive(&grant, approves).await?;
        if approves {
            self.check().await?;
            self.refill_key_packages().await?;
        }
        Ok((grant, created_ms.is_some()))
    }
}
