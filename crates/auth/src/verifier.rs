//! Decides whether a token is valid, and for whom. Edges ask before they look at anything else in a
//! request.

mod bot;
#[cfg(feature = "fuzzing")]
mod fuzzing;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::LazyLock;

use data_encoding::HEXLOWER;
use jsonwebtoken::dangerous::insecure_decode;
use jsonwebtoken::{Header, TokenData};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use wire::{DeviceId, TenantId, UserId};

use crate::discovery::Metadata;
use crate::error::{AuthError, KeyError};
use crate::jwks::{Fingerprint, Jwks};
use crate::keys::{PublicKey, StreamKey};
use crate::mapping::{self, ClaimMapping};
use crate::signatures::Signatures;
use crate::{BOT_ISSUER, DEV_ISSUER, MESH_ISSUER, SKEW_S, STREAM_TTL_MAX_S, TOKEN_BYTES};

/// `typ` and `aud` of stream tokens.
const STREAM_TYPE: &str = "hearth-stream+jwt";
const STREAM_AUDIENCE: &str = "hearth-stream";
/// The `typ` that an identity token may have; it may also have none.
const IDENTITY_TYPES: [&str; 4] = ["jwt", "at+jwt", "application/jwt", "application/at+jwt"];
/// The end of the year 9999, seconds. Later times are refused.
const TIME_MAX_S: f64 = 253_402_300_799.0;
const MALFORMED_CLAIM: AuthError = AuthError::Claim("(one of exp, iat, nbf, device, jti)");

static DEV_MAPPING: LazyLock<ClaimMapping> = LazyLock::new(ClaimMapping::default);
static STREAM_MAPPING: LazyLock<ClaimMapping> =
    LazyLock::new(|| ClaimMapping::of_audience(STREAM_AUDIENCE));

/// The issuers whose tokens are valid.
#[derive(Clone, Debug)]
pub struct VerifierOptions {
    /// The tenants that this mesh serves.
    pub tenants: Vec<TenantId>,
    /// Their identity providers.
    pub issuers: Vec<TenantIssuer>,
    /// The development key of a local mesh, which signs for all tenants.
    pub dev: Option<PublicKey>,
    /// Signs and verifies stream tokens.
    pub stream: StreamKey,
}

/// An identity provider of a tenant.
#[derive(Clone, Debug)]
pub struct TenantIssuer {
    /// The tenant.
    pub tenant: TenantId,
    /// The `iss` of its tokens.
    pub issuer: String,
    /// The keys that sign them; none: they are fetched.
    pub jwks: Option<Jwks>,
    /// What their claims mean.
    pub mapping: ClaimMapping,
}

/// The claims of a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The tenant.
    pub tenant: TenantId,
    /// The user.
    pub user: UserId,
    /// The device, if the token names one.
    pub device: Option<DeviceId>,
    /// The user's roles in the tenant, such as `tenant_admin`. Bots and stream tokens have none.
    pub roles: Vec<String>,
    /// When the token ends, milliseconds since 1970.
    pub exp_ms: u64,
    /// When a session opened with it must end, milliseconds since 1970: the expiry of the identity
    /// token, even when a stream token stands for it.
    pub session_exp_ms: u64,
    /// The issuer and the key that vouch for it: those of the identity token, even when a stream
    /// token stands for it.
    pub signed_by: SignedBy,
    /// Of a stream token: its number, which no other has.
    pub number: Option<u128>,
    pub kind: TokenKind,
}

/// An issuer and one of its keys. See [`Verifier::trusts`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SignedBy(u64);

impl SignedBy {
    fn new(issuer: &str, tenant: Option<&TenantId>, key: &Fingerprint) -> Self {
        let tenant = tenant.map_or("", TenantId::as_str);
        let hash = Sha256::new().chain_update(key).chain_update(issuer).chain_update([0]);
        let hash = hash.chain_update(tenant).finalize();
        let (first, _) = hash.split_at(8);
        Self(first.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }
}

/// The two kinds of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// Opens everything that its user may do.
    Identity,
    /// Opens a stream.
    Stream,
}

/// A fresh stream token.
#[derive(Clone, PartialEq, Eq)]
pub struct StreamToken {
    /// The token.
    pub token: String,
    /// When it ends, milliseconds since 1970.
    pub expires_at_ms: u64,
}

impl std::fmt::Debug for StreamToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StreamToken")
            .field("expires_at_ms", &self.expires_at_ms)
            .finish_non_exhaustive()
    }
}

/// Checks tokens. It holds keys and no clock.
#[derive(Clone, Debug)]
pub struct Verifier {
    tenants: HashSet<TenantId>,
    /// By `iss`.
    issuers: HashMap<String, Vec<TenantIssuer>>,
    /// The keys that discovery has brought, by `iss`.
    fetched: HashMap<String, Jwks>,
    dev: Option<Jwks>,
    stream: StreamKey,
    stream_keys: Jwks,
    trusted: HashSet<SignedBy>,
    signatures: Signatures,
}

/// Who must have signed a token, and how its claims are read.
struct Signer<'a> {
    keys: &'a Jwks,
    tenant: TenantId,
    mapping: &'a ClaimMapping,
}

/// The claims that mean the same for every issuer.
#[derive(Deserialize)]
struct Payload {
    exp: f64,
    iat: f64,
    nbf: Option<f64>,
    device: Option<String>,
    session_exp: Option<f64>,
    signed_by: Option<u64>,
    jti: Option<String>,
}

impl Verifier {
    /// It refuses the tokens of a provider without keys until [`Verifier::set_fetched`].
    ///
    /// # Errors
    /// When a provider stands twice, uses an issuer of the mesh itself, or cannot be discovered
    /// safely.
    pub fn new(options: VerifierOptions) -> Result<Self, KeyError> {
        let mut issuers: HashMap<String, Vec<TenantIssuer>> = HashMap::new();
        for provider in options.issuers {
            let same = issuers.entry(provider.issuer.clone()).or_default();
            let is_twice = same.iter().any(|it| it.mapping.require == provider.mapping.require);
            let is_ours = [BOT_ISSUER, DEV_ISSUER, MESH_ISSUER].contains(&provider.issuer.as_str());
            if is_twice || is_ours {
                return Err(KeyError::Issuer(provider.issuer));
            }
            if provider.jwks.is_none() {
                Metadata::url(&provider.issuer)?;
            }
            same.push(provider);
        }
        let mut verifier = Self {
            tenants: options.tenants.into_iter().collect(),
            issuers,
            fetched: HashMap::new(),
            trusted: HashSet::new(),
            signatures: Signatures::default(),
            dev: options.dev.map(Jwks::single),
            stream_keys: Jwks::single(options.stream.public_key()),
            stream: options.stream,
        };
        verifier.trusted = verifier.signers();
        Ok(verifier)
    }

    /// The issuers whose keys must be fetched.
    #[must_use]
    pub fn discovered(&self) -> BTreeSet<String> {
        let providers = self.issuers.values().flatten();
        providers.filter(|it| it.jwks.is_none()).map(|it| it.issuer.clone()).collect()
    }

    /// Replaces the fetched keys of an issuer. None: it has none any more. Returns whether a key
    /// came or went.
    pub fn set_fetched(&mut self, issuer: &str, keys: Option<Jwks>) -> bool {
        self.fetched.remove(issuer);
        self.fetched.extend(keys.map(|keys| (issuer.to_owned(), keys)));
        let before = std::mem::take(&mut self.trusted);
        self.trusted = self.signers();
        self.trusted != before
    }

    /// Takes over the keys that the verifier before a reload had fetched.
    pub fn inherit_fetched(&mut self, earlier: &Self) {
        let keys = |issuer: String| earlier.fetched.get(&issuer).map(|it| (issuer, it.clone()));
        self.fetched = self.discovered().into_iter().filter_map(keys).collect();
        self.trusted = self.signers();
    }

    fn keys_of<'a>(&'a self, provider: &'a TenantIssuer) -> Option<&'a Jwks> {
        provider.jwks.as_ref().or_else(|| self.fetched.get(&provider.issuer))
    }

    fn signers(&self) -> HashSet<SignedBy> {
        let dev = self.dev.iter().flat_map(Jwks::fingerprints);
        let providers = self.issuers.values().flatten().flat_map(|it| {
            let keys = self.keys_of(it).into_iter().flat_map(Jwks::fingerprints);
            keys.map(|key| SignedBy::new(&it.issuer, Some(&it.tenant), key))
        });
        let bots = self.stream_keys.fingerprints().map(|key| SignedBy::new(BOT_ISSUER, None, key));
        dev.map(|key| SignedBy::new(DEV_ISSUER, None, key)).chain(providers).chain(bots).collect()
    }

    /// Signs what edges tell each other through clients.
    pub(crate) fn stream_key(&self) -> &StreamKey {
        &self.stream
    }

    /// Verifies it.
    pub(crate) fn stream_keys(&self) -> &Jwks {
        &self.stream_keys
    }

    /// Whether what vouched for a token would still be taken: its issuer is known, and has the
    /// key.
    #[must_use]
    pub fn trusts(&self, signed_by: SignedBy) -> bool {
        self.trusted.contains(&signed_by)
    }

    /// Verifies an identity token, for everything but streams.
    ///
    /// # Errors
    /// Why it is refused; [`AuthError::StreamOnly`] for a good stream token.
    pub fn verify_identity(&self, token: &str, now_ms: u64) -> Result<Claims, AuthError> {
        let claims = self.verify_any(token, now_ms)?;
        if claims.kind == TokenKind::Stream { Err(AuthError::StreamOnly) } else { Ok(claims) }
    }

    /// Verifies an identity or a stream token, for `GET /v1/stream`.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn verify_any(&self, token: &str, now_ms: u64) -> Result<Claims, AuthError> {
        if token.is_empty() {
            return Err(AuthError::Missing);
        }
        if token.len() > TOKEN_BYTES {
            return Err(AuthError::TooLong);
        }
        // Not proven yet: the claims only select the key that must prove them.
        let TokenData { header, claims } =
            insecure_decode::<Value>(token).map_err(|_| AuthError::Malformed)?;
        let kind = kind(&header)?;
        let iss = claims["iss"].as_str().ok_or(AuthError::Malformed)?;
        let signer = self.signer(kind, iss, &claims)?;
        let key = signer.keys.find(header.kid.as_deref()).ok_or(AuthError::Key)?;
        if header.alg != key.algorithm {
            return Err(AuthError::Algorithm);
        }
        self.signatures.check(token, key).map_err(refusal)?;
        // RFC 9068.
        let says_access = header.typ.is_some_and(|it| it.to_ascii_lowercase().ends_with("at+jwt"));
        if !says_access && !signer.mapping.is_access_token(&claims) {
            return Err(AuthError::NoAccessToken);
        }
        let issued_to = (iss != DEV_ISSUER && iss != BOT_ISSUER).then_some(&signer.tenant);
        let signed_by = SignedBy::new(iss, issued_to, &key.fingerprint);
        self.claims(kind, (signer, signed_by), &claims, now_ms)
    }

    fn signer(&self, kind: TokenKind, iss: &str, claims: &Value) -> Result<Signer<'_>, AuthError> {
        let (keys, mapping) = match (kind, iss) {
            (TokenKind::Stream, MESH_ISSUER) => (&self.stream_keys, &*STREAM_MAPPING),
            (TokenKind::Stream, _) => return Err(AuthError::Issuer),
            (TokenKind::Identity, DEV_ISSUER) => {
                (self.dev.as_ref().ok_or(AuthError::Issuer)?, &*DEV_MAPPING)
            }
            (TokenKind::Identity, BOT_ISSUER) => (&self.stream_keys, &*DEV_MAPPING),
            (TokenKind::Identity, _) => return self.provider(iss, claims),
        };
        let tenant = TenantId::deserialize(&claims["tenant"]).map_err(|_| AuthError::Malformed)?;
        Ok(Signer { keys, tenant, mapping })
    }

    fn provider(&self, iss: &str, claims: &Value) -> Result<Signer<'_>, AuthError> {
        let providers = self.issuers.get(iss).into_iter().flatten();
        let mut selected = providers.filter(|provider| provider.mapping.selects(claims));
        // A claim that is a list may fit two tenants.
        let (Some(provider), None) = (selected.next(), selected.next()) else {
            return Err(AuthError::Issuer);
        };
        let keys = self.keys_of(provider).ok_or(AuthError::KeysUnavailable)?;
        Ok(Signer { keys, tenant: provider.tenant.clone(), mapping: &provider.mapping })
    }

    /// Issues a stream token for the user of an identity token, on this device, for `ttl_s`
    /// seconds: at most [`STREAM_TTL_MAX_S`], and not beyond the identity token itself.
    ///
    /// # Errors
    /// [`AuthError::StreamOnly`] when the claims are of a stream token, [`AuthError::Device`] when
    /// the token is bound to another device, [`AuthError::Expired`] when it has ended.
    pub fn issue_stream(
        &self,
        claims: &Claims,
        device: Option<DeviceId>,
        ttl_s: u64,
        now_ms: u64,
    ) -> Result<StreamToken, AuthError> {
        #[derive(Serialize)]
        struct Payload<'a> {
            iss: &'a str,
            aud: &'a str,
            sub: &'a UserId,
            tenant: &'a TenantId,
            iat: u64,
            exp: u64,
            session_exp: u64,
            signed_by: u64,
            jti: String,
            #[serde(skip_serializing_if = "Option::is_none")]
            device: Option<DeviceId>,
        }
        if claims.kind == TokenKind::Stream {
            return Err(AuthError::StreamOnly);
        }
        let device = match (&claims.device, device) {
            (Some(bound), Some(asked)) if *bound != asked => return Err(AuthError::Device),
            (Some(bound), _) => Some(bound.clone()),
            (None, asked) => asked,
        };
        let iat = now_ms / 1000;
        let session_exp = claims.session_exp_ms / 1000;
        let exp = iat.saturating_add(ttl_s.min(STREAM_TTL_MAX_S)).min(session_exp);
        if exp <= iat {
            return Err(AuthError::Expired);
        }
        let (iss, aud) = (MESH_ISSUER, STREAM_AUDIENCE);
        let mut number = [0; 16];
        getrandom::fill(&mut number).map_err(|_| AuthError::Random)?;
        let payload = Payload {
            iss,
            aud,
            sub: &claims.user,
            tenant: &claims.tenant,
            iat,
            exp,
            session_exp,
            signed_by: claims.signed_by.0,
            jti: HEXLOWER.encode(&number),
            device,
        };
        Ok(StreamToken {
            token: self.stream.sign(STREAM_TYPE, &payload),
            expires_at_ms: exp * 1000,
        })
    }

    /// The claims of a token whose signature is valid.
    fn claims(
        &self,
        kind: TokenKind,
        (Signer { tenant, mapping, .. }, signed_by): (Signer<'_>, SignedBy),
        claims: &Value,
        now_ms: u64,
    ) -> Result<Claims, AuthError> {
        let user = mapping.user(claims)?;
        let is_of_bot = claims["iss"] == BOT_ISSUER;
        if user.is_hook() || (kind == TokenKind::Identity && user.is_bot() != is_of_bot) {
            return Err(AuthError::Claim("sub"));
        }
        let roles = if user.is_bot() { Vec::new() } else { mapping::roles(claims) };
        let payload = Payload::deserialize(claims).map_err(|_| MALFORMED_CLAIM)?;
        let device = payload
            .device
            .map(DeviceId::new)
            .transpose()
            .map_err(|_| AuthError::Claim("device"))?;
        let exp_ms = time("exp", payload.exp)?;
        let session_exp_ms =
            payload.session_exp.map_or(Ok(exp_ms), |at| time("session_exp", at))?;
        let latest = now_ms.saturating_add(SKEW_S * 1000);
        let nbf_ms = payload.nbf.map_or(Ok(0), |at| time("nbf", at))?;
        if time("iat", payload.iat)? > latest || nbf_ms > latest {
            return Err(AuthError::NotYet);
        }
        if exp_ms <= now_ms {
            return Err(AuthError::Expired);
        }
        if !self.tenants.contains(&tenant) {
            return Err(AuthError::Tenant);
        }
        let (session_exp_ms, signed_by, number) = match kind {
            TokenKind::Identity => (exp_ms, signed_by, None),
            TokenKind::Stream => {
                let signed_by = payload.signed_by.ok_or(AuthError::Claim("signed_by"))?;
                let number = payload.jti.and_then(|text| u128::from_str_radix(&text, 16).ok());
                let number = number.ok_or(AuthError::Claim("jti"))?;
                (session_exp_ms, SignedBy(signed_by), Some(number))
            }
        };
        // What vouched for the identity token may have been withdrawn since.
        if !self.trusts(signed_by) {
            return Err(AuthError::Key);
        }
        Ok(Claims { tenant, user, device, roles, exp_ms, session_exp_ms, signed_by, number, kind })
    }
}

/// The issuer that a token names. Nothing proves it.
#[must_use]
pub fn claimed_issuer(token: &str) -> Option<String> {
    Some(insecure_decode::<Value>(token).ok()?.claims["iss"].as_str()?.to_owned())
}

/// The header. Refuses headers that ask for something we do not support.
fn kind(header: &Header) -> Result<TokenKind, AuthError> {
    if header.crit.is_some() || header.enc.is_some() || header.zip.is_some() {
        return Err(AuthError::Malformed);
    }
    match header.typ.as_deref() {
        None => Ok(TokenKind::Identity),
        Some(STREAM_TYPE) => Ok(TokenKind::Stream),
        Some(typ) if IDENTITY_TYPES.contains(&typ.to_ascii_lowercase().as_str()) => {
            Ok(TokenKind::Identity)
        }
        Some(_) => Err(AuthError::Type),
    }
}

fn refusal(error: jsonwebtoken::errors::Error) -> AuthError {
    use jsonwebtoken::errors::ErrorKind;
    match error.kind() {
        ErrorKind::InvalidAlgorithm => AuthError::Algorithm,
        // The signature is valid, so the issuer left something out.
        ErrorKind::Json(_) => MALFORMED_CLAIM,
        ErrorKind::Base64(_) | ErrorKind::InvalidToken | ErrorKind::Utf8(_) => AuthError::Malformed,
        _ => AuthError::Signature,
    }
}

/// A NumericDate (RFC 7519, section 2) as milliseconds.
fn time(claim: &'static str, seconds: f64) -> Result<u64, AuthError> {
    if !(0.0..=TIME_MAX_S).contains(&seconds) {
        return Err(AuthError::Claim(claim));
    }
    Ok((seconds * 1000.0) as u64)
}
