//! Key sets of identity providers (JWKS).

use auth::Jwks;

const SEEDS: [&str; 2] = [
    r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"a","use":"sig","alg":"EdDSA","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#,
    r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"b","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"},{"kty":"RSA","n":"AQ","e":"AQAB"}]}"#,
];

fuzz!(SEEDS, |input| {
    let Ok(text) = str::from_utf8(input) else { return };
    if Jwks::parse(text).is_ok() {
        assert!(!text.contains("\"d\":\""), "a private key must be rejected");
    }
});
