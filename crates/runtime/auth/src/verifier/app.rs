//! The tokens of an application's backend.

use std::sync::Arc;

use jsonwebtoken::Header;
use wire::revocation::Issued;
use wire::{DeviceId, UserId};

use super::{Claims, Signer, Verifier};
use crate::jwks::Key;

impl Verifier {
    /// Finds the key of a token without a `kid`. JWT libraries omit it by default, and adding a
    /// second key for a rotation must not invalidate such tokens.
    pub(super) fn find_app_key<'a>(
        &self,
        signer: &Signer<'a>,
        header: &Header,
        token: &str,
    ) -> Option<&'a Key> {
        if !signer.mapping.app || header.kid.is_some() {
            return None;
        }
        signer.keys.iter().find(|key| self.signatures.check(token, key).is_ok())
    }
}

impl Claims {
    /// Returns the claims with which `app:` acts as a user, or `None` if these are not its claims
    /// or the id is reserved. They date from `now_ms`, so the user's earlier sign-outs do not affect
    /// what the request creates.
    #[must_use]
    pub fn acting_as(self, user: UserId, now_ms: u64) -> Option<Self> {
        if !self.user.is_app() || user.is_reserved() {
            return None;
        }
        let app = Arc::new(self);
        Some(Self {
            tenant: app.tenant.clone(),
            user,
            device: Some(DeviceId::app()),
            roles: Vec::new(),
            name: None,
            email: None,
            issued: Issued::at(now_ms),
            app: Some(Arc::clone(&app)),
            ..*app
        })
    }
}
