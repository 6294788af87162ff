//! The position of a scan. It can name another tenant's conversation, so it is encrypted.

use data_encoding::BASE64URL_NOPAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use wire::command::Refusal;
use wire::{ConversationId, Durability, TenantId};

use crate::call::bad_request;
use crate::context::ServiceContext;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The class that is being scanned, which need not be that of `after`.
    pub(super) class: Durability,
    pub(super) after: ConversationId,
}

pub(super) struct CursorKey([u8; 32]);

impl CursorKey {
    /// Returns the tenant's key, which the first call creates.
    pub(super) async fn load(context: &ServiceContext, tenant: &TenantId) -> Result<Self, Refusal> {
        let (table, new) = (context.table(tenant, "listing"), rand::random());
        let stored = table.update("cursor-key", |old| Ok(old.or(Some(new)))).await?;
        Ok(Self(stored.unwrap_or(new)))
    }

    pub(super) fn seal(&self, cursor: Cursor) -> String {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut bytes = serde_json::to_vec(&cursor).expect("a cursor is serializable");
        self.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
            .expect("a cursor is short");
        bytes.extend(nonce);
        BASE64URL_NOPAD.encode(&bytes)
    }

    pub(super) fn open(&self, text: &str) -> Result<Cursor, Refusal> {
        let opened = BASE64URL_NOPAD.decode(text.as_bytes()).ok().and_then(|mut bytes| {
            let (sealed, nonce) = bytes.split_last_chunk_mut::<NONCE_LEN>()?;
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let plain = self.cipher().open_in_place(nonce, Aad::empty(), sealed).ok()?;
            serde_json::from_slice(plain).ok()
        });
        opened.ok_or_else(|| bad_request("invalid cursor"))
    }

    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.0).expect("the key has 32 bytes");
        LessSafeKey::new(key)
    }
}
