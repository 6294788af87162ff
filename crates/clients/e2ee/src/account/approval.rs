//! Hands the identity key to a further device, with HPKE in PSK mode
//! ([RFC 9180, section 5.1.2](https://www.rfc-editor.org/rfc/rfc9180#section-5.1.2)).
//!
//! The new device shows a random code, which the user enters on an approved one. Like the shared
//! secret of [Matrix's QR codes](https://spec.matrix.org/v1.11/client-server-api/#qr-codes), it
//! authenticates both directions and never reaches the server. The code protects no secrets by
//! itself, so an attacker would have to guess it before the approval is complete.

use mls_member::crypto::{HpkeKey, hmac, hpke_seal, random, verify_hmac};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Checked, DeviceView, PutIdentity, queue_import};
use crate::bytes::{Bytes, from_json, parse_code, to_json};
use crate::content::Attachment;
use crate::context::encode;
use crate::host::Error;
use crate::keys::{KeyPair, RequestSecrets, Status};

const APPROVAL_CODE_BYTES: usize = 10;
pub(crate) const RECOVERY_CODE_BYTES: usize = 20;
const KEY_BYTES: usize = 32;
const REQUEST: &[u8] = b"hearth approval request v1";
const GRANT: &[u8] = b"hearth approval grant v1";
const RECOVERY: &[u8] = b"hearth recovery v1";

/// The secrets that an approval or the recovery code reveals.
#[derive(Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) identity: KeyPair,
    pub(crate) archive: Option<Attachment>,
}

/// A request whose code the user has entered.
pub(crate) struct Applicant {
    device: String,
    public_key: Vec<u8>,
    psk: Vec<u8>,
}

impl Checked<'_> {
    fn transcript(&self, label: &[u8], public_key: &[u8], device: &str) -> Vec<u8> {
        [label, public_key, self.context.user().as_bytes(), b"\0", device.as_bytes()].concat()
    }

    /// Makes sure that the server has this device's request: an HPKE key and its tag.
    pub(super) async fn request_approval(&mut self) -> Result<(), Error> {
        // A grant that was of no use has still spent the code.
        let is_spent = self.own_view().is_some_and(|it| it.grant.is_some());
        let secrets = match self.keys.request.clone().filter(|_| !is_spent) {
            Some(secrets) => secrets,
            None => {
                let code = Bytes(random(APPROVAL_CODE_BYTES));
                let secrets = RequestSecrets { code, seed: Bytes(random(KEY_BYTES)) };
                self.keys.request = Some(secrets.clone());
                self.save().await?;
                secrets
            }
        };
        let key = HpkeKey::derive(&secrets.seed).public;
        let tag =
            hmac(&secrets.code, &self.transcript(REQUEST, &key, &self.context.options.device));
        let request = Bytes([key, tag].concat());
        if self.own_view().and_then(|it| it.request.as_ref()) != Some(&request) {
            let path = self.context.as_device(&self.context.device_path("approval"));
            self.context.send("PUT", path, &json!({"request": request})).await?;
        }
        Ok(())
    }

    /// Returns the answer to this device's request, if it is authentic and current.
    pub(super) fn received_grant(&self) -> Option<Grant> {
        let (secrets, sealed) = (self.keys.request.as_ref()?, self.own_view()?.grant.as_ref()?);
        let key = HpkeKey::derive(&secrets.seed);
        let transcript = self.transcript(GRANT, &key.public, &self.context.options.device);
        let psk = hmac(&secrets.code, &transcript);
        from_json(&key.open(GRANT, Some(&psk), sealed)?).filter(|grant| self.is_current(grant))
    }

    fn is_current(&self, grant: &Grant) -> bool {
        self.view.identity_key.as_ref() == Some(&grant.identity.public)
    }

    /// Finds the device that shows this code.
    pub(crate) fn applicant(&self, code: &str) -> Result<Applicant, Error> {
        self.keys.approved()?;
        let code = parse_code(code, APPROVAL_CODE_BYTES);
        let code = code.ok_or_else(|| Error::invalid("an approval code has 16 characters"))?;
        let matching = |view: &DeviceView| {
            let (key, tag) = view.request.as_ref()?.split_at_checked(KEY_BYTES)?;
            let device = view.device_id.clone();
            let psk = hmac(&code, &self.transcript(GRANT, key, &device));
            let is_authentic = verify_hmac(&code, &self.transcript(REQUEST, key, &device), tag);
            is_authentic.then(|| Applicant { device, public_key: key.to_vec(), psk })
        };
        let found = self.view.devices.iter().filter(|it| !it.deleted).find_map(matching);
        found.ok_or_else(|| Error::new("not_found", "no device is waiting with that code"))
    }

    fn encode_grant(&self, archive: Option<Attachment>) -> Result<Vec<u8>, Error> {
        Ok(to_json(&Grant { identity: self.keys.approved()?.clone(), archive }).into_bytes())
    }

    /// Sends the identity key to a device, and returns its id.
    pub(crate) async fn grant(
        &self,
        to: Applicant,
        archive: Option<Attachment>,
    ) -> Result<String, Error> {
        let sealed = hpke_seal(&to.public_key, GRANT, Some(&to.psk), &self.encode_grant(archive)?)?;
        let path = self.context.as_device(&format!("/v1/devices/{}/approval", encode(&to.device)));
        self.context.send("PUT", path, &json!({"grant": Bytes(sealed)})).await?;
        Ok(to.device)
    }

    /// Returns the key and the PSK of a recovery code.
    fn recovery_keys(&self, code: &[u8]) -> (HpkeKey, Vec<u8>) {
        let derive = |purpose| hmac(code, &self.transcript(RECOVERY, &[], purpose));
        (HpkeKey::derive(&derive("key")), derive("psk"))
    }

    /// Stores the identity key and an archive's key at the server, under a recovery code.
    pub(crate) async fn store_recovery(
        &self,
        code: &[u8],
        archive: Option<Attachment>,
    ) -> Result<(), Error> {
        let (key, psk) = self.recovery_keys(code);
        let sealed = hpke_seal(&key.public, RECOVERY, Some(&psk), &self.encode_grant(archive)?)?;
        let identity = self.keys.approved()?;
        let recovery = Some(Bytes(identity.signer().sign_backup(&sealed)?));
        let put = PutIdentity { identity_key: &identity.public, replaces: None, recovery };
        self.context.send("PUT", self.context.as_device("/v1/identity"), &put).await.map(drop)
    }

    /// Returns the encrypted backup, and whether the published identity has signed it.
    pub(super) fn backup(&self) -> (&[u8], bool) {
        let identity_key = self.view.identity_key.as_deref().unwrap_or_default();
        mls_member::verify_backup(identity_key, self.view.recovery.as_deref().unwrap_or_default())
    }

    /// Opens the backup, which approves this device unless the identity has since been replaced.
    pub(crate) async fn recover(&mut self, code: &[u8]) -> Result<Grant, Error> {
        let (key, psk) = self.recovery_keys(code);
        let opened = key.open(RECOVERY, Some(&psk), self.backup().0);
        let unknown = || Error::new("not_found", "the latest backup has another recovery code");
        let grant: Grant = opened.and_then(|it| from_json(&it)).ok_or_else(unknown)?;
        // An approved device no longer asks for the code, so the import must survive a crash.
        queue_import(self.context, grant.archive.clone()).await?;
        if self.keys.status != Status::Approved && self.is_current(&grant) {
            self.adopt(grant.identity.clone()).await?;
            self.check().await?;
            self.refill_key_packages().await?;
        }
        Ok(grant)
    }
}
