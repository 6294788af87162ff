//! The keys with which an edge verifies tokens.

use std::path::Path;

use auth::{DevIssuer, KeyError, PublicKey, StreamKey, Verifier};
use topology::World;

use super::config::AuthSection;
use super::context::NodeContext;
use crate::assembly;

/// The mesh's own token keys, loaded once at startup. Identity provider keys are read again on
/// every reload.
pub(crate) struct TrustAnchors {
    stream: StreamKey,
    dev: Option<PublicKey>,
}

impl TrustAnchors {
    /// Loads the keys. Never creates them.
    ///
    /// # Errors
    /// Fails if a key is missing, invalid or readable by other users, or if the identity providers'
    /// keys cannot be read.
    pub(crate) fn load(auth: &AuthSection, context: &NodeContext) -> anyhow::Result<Self> {
        let stream =
            StreamKey::load(&auth.keys).map_err(|error| with_hint(error, &auth.keys, ""))?;
        let dev = if auth.dev_tokens {
            let issuer = DevIssuer::load(&auth.keys)
                .map_err(|error| with_hint(error, &auth.keys, " --dev"))?;
            tracing::warn!(
                "[auth] dev_tokens is on: whoever has the development key can act as any user of \
                 any tenant. Turn it off in production"
            );
            Some(issuer.public_key())
        } else {
            None
        };
        let trust = Self { stream, dev };
        trust.verifier(&context.world, context)?;
        Ok(trust)
    }

    /// Builds a verifier from these keys and the current keys of the identity providers in `world`.
    ///
    /// # Errors
    /// Fails if the identity providers' keys cannot be read.
    pub(crate) fn verifier(
        &self,
        world: &World,
        context: &NodeContext,
    ) -> anyhow::Result<Verifier> {
        assembly::verifier(world, context.world_dir(), self.dev, None, self.stream.clone())
    }
}

fn with_hint(error: KeyError, keys: &Path, flag: &str) -> anyhow::Error {
    let keys = keys.display();
    let hint = format!(
        "[auth] keys: all edges share one key; create it with `hearth admin keys init --dir \
         {keys}{flag}`"
    );
    anyhow::Error::from(error).context(hint)
}
