//! The claims of tokens without their signatures, for `tests/fuzz`: a fuzzer cannot sign.

use super::{AuthError, Claims, SignedBy, TokenKind, Verifier};
use crate::{DEV_ISSUER, Jwks, MESH_ISSUER};

impl Verifier {
    /// The claims of a payload as if the development key had signed it.
    ///
    /// # Errors
    /// As [`Verifier::verify_any`].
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
