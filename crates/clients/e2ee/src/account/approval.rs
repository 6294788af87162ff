//! Hands the identity key to a further device, with HPKE in PSK mode
//! ([RFC 9180, section 5.1.2](https://www.rfc-editor.org/rfc/rfc9180#section-5.1.2)).
//!
//! The new device shows a random code, which the user enters on an approved one. Like the shared
//! secret of [Matrix's QR codes](https://spec.matrix.org/v1.11/client-server-api/#qr-codes), it
//! authenticates both directions and never reaches the server. The code protects no secrets by
//! itself, so an attacker would have to guess it before the approval is complete.

use mls_member::crypto::{HpkeKey, hmac, hpke_seal, random, verify_hmac};
use serde::{Deserialize, Serialize};

use super::{BackupStatus, Checked, DeviceView, queue_import};
use crate::bytes::{Bytes, from_json, json, parse_code, to_json};
use crate::contacts::Verifications;
use crate::content::Attachment;
use crate::context::encode;
use crate::host::Error;
use crate::keys::{KeyPair, RequestSecrets};

const APPROVAL_CODE_BYTES: usize = 10;
const KEY_BYTES: usize = 32;
const REQUEST: &[u8] = b"hearth approval request v1";
const GRANT: &[u8] = b"hearth approval grant v1";

/// The secrets that an approval or the recovery code reveals.
#[derive(Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) identity: KeyPair,
    /// The history, if release 0.2.0 has written the grant.
    archive: Option<Attachment>,
    /// The group that carries the backup.
    pub(crate) backup: Option<String>,
    /// The records of the [`Verifications`].
    #[serde(default)]
    pub(super) verified: Bytes,
}

/// A request whose code the user has entered.
pub(crate) struct Applicant {
    device: String,
    public_key: Vec<u8>,
    psk: Vec<u8>,
}

impl Checked<'_> {
    pub(super) fn transcript(&self, label: &[u8], public_key: &[u8], device: &str) -> Vec<u8> {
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
            self.context.send("PUT", path, json!({"request": request})).await?;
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

    pub(super) fn is_current(&self, grant: &Grant) -> bool {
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

    pub(super) async fn new_grant(&self, verified: Bytes) -> Result<Grant, Error> {
        let backup = self.context.load::<BackupStatus>(BackupStatus::KEY).await?.group;
        Ok(Grant { identity: self.keys.approved()?.clone(), archive: None, backup, verified })
    }

    /// Sends the identity key to a device, and returns its id.
    pub(crate) async fn grant(&self, to: Applicant) -> Result<String, Error> {
        let grant = to_json(&self.new_grant(self.verifications().await?).await?);
        let sealed = hpke_seal(&to.public_key, GRANT, Some(&to.psk), grant.as_bytes())?;
        let path = self.context.as_device(&format!("/v1/devices/{}/approval", encode(&to.device)));
        self.context.send("PUT", path, json!({"grant": Bytes(sealed)})).await?;
        Ok(to.device)
    }

    /// Stores what a grant reveals. The identity comes last, because an approved device no longer
    /// asks for the grant after a crash.
    pub(super) async fn receive(&mut self, grant: &Grant, approves: bool) -> Result<(), Error> {
        queue_import(self.context, grant.archive.clone()).await?;
        if !approves {
            return Ok(());
        }
        let (key, records) = (grant.identity.backup_key(), grant.verified.clone());
        self.context.store(Verifications::KEY, &Verifications { key, records }).await?;
        if let Some(group) = &grant.backup {
            let group = Some(group.clone());
            let status = BackupStatus {
                is_enabled: true,
                group,
                is_unread: true,
                ..BackupStatus::default()
            };
            self.context.store(BackupStatus::KEY, &status).await?;
        }
        self.adopt(grant.identity.clone()).await
    }
}
