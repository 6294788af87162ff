//! Tokens presented by unauthenticated clients, and the claims of correctly signed tokens.

use std::sync::LazyLock;

use auth::{Claims, DevIssuer, StreamKey, TokenKind, Verifier, VerifierOptions};
use wire::{ErrorCode, TenantId, UserId};

const NOW_MS: u64 = 1_800_000_000_000;

static VERIFIER: LazyLock<Verifier> = LazyLock::new(|| {
    let options = VerifierOptions {
        tenants: vec![tenant()],
        issuers: Vec::new(),
        dev: Some(issuer().public_key()),
        stream: StreamKey::from_seed([2; 32]),
    };
    Verifier::new(options).expect("the providers are distinct")
});

fuzz!(seeds(), |input| {
    if let Ok(token) = str::from_utf8(input) {
        check(VERIFIER.verify_any(token, NOW_MS));
    }
    check(VERIFIER.claims_of(input, TokenKind::Identity, NOW_MS));
    check(VERIFIER.claims_of(input, TokenKind::Stream, NOW_MS));
});

fn check(claims: Result<Claims, auth::AuthError>) {
    match claims {
        Ok(claims) => {
            assert!(claims.tenant == tenant() && claims.exp_ms > NOW_MS);
            assert!(VERIFIER.trusts(claims.signed_by));
            assert_eq!(claims.kind == TokenKind::Stream, claims.token_id.is_some());
        }
        Err(error) => {
            use ErrorCode::{Forbidden, TokenExpired, Unauthenticated};
            assert!([Unauthenticated, TokenExpired, Forbidden].contains(&error.code()));
        }
    }
}

fn tenant() -> TenantId {
    TenantId::new("demo").expect("a tenant")
}

fn issuer() -> DevIssuer {
    DevIssuer::from_seed([1; 32])
}

fn seeds() -> Vec<String> {
    let user = UserId::new("ann").expect("a user");
    let identity = issuer().issue(&tenant(), &user, None, 3_600, NOW_MS);
    let claims = VERIFIER.verify_any(&identity, NOW_MS).expect("the token is valid");
    let stream =
        VERIFIER.issue_stream(&claims, None, 60, NOW_MS).expect("the token is valid").token;
    let payloads = [&identity, &stream].map(|token| {
        let payload = token.split('.').nth(1).expect("a payload");
        let payload = data_encoding::BASE64URL_NOPAD.decode(payload.as_bytes()).expect("base64");
        String::from_utf8(payload).expect("JSON")
    });
    [vec![identity, stream], payloads.to_vec()].concat()
}
