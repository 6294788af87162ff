//! Claim validation without signature verification, for `tests/fuzz`, since a fuzzer cannot sign
//! tokens.

use super::{AuthError, Claims, SignedBy, TokenKind, Verifier};
use crate::{DEV_ISSUER, Jwks, MESH_ISSUER};

impl Verifier {
    /// Validates a payload as if it had been signed with the development key.
    ///
    /// # Errors
    /// See [`Verifier::verify_any`].
    pub fn claims_of(
        &self,
        payload: &[u8],
        kind: TokenKind,
        now_ms: u64,
    ) -> Result<Claims, AuthError> {
        let claims =
            serde_json::from_slice(payload).map_err(|_| AuthError::Claim("(one of them)"))?;
        let iss = if kind == TokenKind::Stream { MESH_ISSUER } else { DEV_ISSUER };
        let signer = self.signer(kind, iss, &claims)?;
        let key = self.dev.iter().flat_map(Jwks::fingerprints).next().ok_or(AuthError::Key)?;
        self.claims(kind, (signer, SignedBy::new(DEV_ISSUER, None, key)), &claims, now_ms)
    }
}
