//! Signs attestations and audit heads as compact JWS with Ed25519 (RFC 7515, RFC 8037).
//!
//! The private key is a file in the service folder and never leaves its region. Its public half is
//! added to the tenant's table before anything is signed and is never removed, so signatures stay
//! verifiable after a node or its key is replaced.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use futures_util::future::join_all;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use service::{Call, Reply};
use sha2::{Digest as _, Sha256};
use tokio::sync::OnceCell;
use wire::command::Refusal;
use wire::service::CallHead;
use wire::{ErrorCode, TenantId};

use crate::Shared;

const TABLE: &str = "attestation-keys";
const KEY_FILE: &str = "attestation.key";
/// Timeout for a region to publish its first key.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(3);

/// The node's key, which is loaded or created on first use.
#[derive(Default)]
pub(crate) struct Signer(OnceCell<SigningKey>);

pub(crate) struct SigningKey {
    pair: Ed25519KeyPair,
    pub(crate) public: AttestationKey,
}

/// A region's public key as a JWK.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct AttestationKey {
    /// Always `OKP`.
    kty: String,
    /// Always `Ed25519`.
    crv: String,
    /// The public key in base64url.
    x: String,
    /// The key's thumbprint (RFC 7638).
    kid: String,
    /// The region that holds the private key.
    pub(crate) region: String,
}

/// Response to `GET /v1/attestation-keys`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct AttestationKeys {
    pub(crate) keys: Vec<AttestationKey>,
}

impl SigningKey {
    pub(crate) fn new(seed: &[u8; 32], region: String) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed");
        let x = BASE64URL_NOPAD.encode(pair.public_key().as_ref());
        let members = format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{x}"}}"#);
        let kid = BASE64URL_NOPAD.encode(&Sha256::digest(members));
        let public = AttestationKey { kty: "OKP".into(), crv: "Ed25519".into(), x, kid, region };
        Self { pair, public }
    }

    pub(crate) fn sign(&self, claims: &Value) -> String {
        let encode = |part: &Value| BASE64URL_NOPAD.encode(part.to_string().as_bytes());
        let header = json!({"alg": "EdDSA", "kid": self.public.kid});
        let input = format!("{}.{}", encode(&header), encode(claims));
        format!("{input}.{}", BASE64URL_NOPAD.encode(self.pair.sign(input.as_bytes()).as_ref()))
    }
}

impl AttestationKeys {
    /// Returns the claims of a JWS and the key that signed it, or the reason why it is invalid.
    pub(crate) fn verify(&self, jws: &str) -> Result<(Value, &AttestationKey), &'static str> {
        const MALFORMED: &str = "it is not a valid JWS";
        let decode = |part: &str| BASE64URL_NOPAD.decode(part.as_bytes()).map_err(|_| MALFORMED);
        let parse = |part| serde_json::from_slice::<Value>(&decode(part)?).map_err(|_| MALFORMED);
        let (input, signature) = jws.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, claims) = input.split_once('.').ok_or(MALFORMED)?;
        let header = parse(header)?;
        let key = self.keys.iter().find(|key| header["kid"] == key.kid);
        let key = key.ok_or("its key is not in the key set")?;
        UnparsedPublicKey::new(&ED25519, decode(&key.x)?)
            .verify(input.as_bytes(), &decode(signature)?)
            .map_err(|_| "its signature does not match")?;
        Ok((parse(claims)?, key))
    }
}

/// Returns this node's key, after making sure that the tenant's key set contains it.
pub(crate) async fn key<'a>(
    shared: &'a Shared,
    tenant: &TenantId,
) -> Result<&'a SigningKey, Refusal> {
    let context = &shared.context;
    let load = || async {
        shared.archives.check_directory().await?;
        let dir = context.dir.clone();
        let seed = tokio::task::spawn_blocking(move || load_or_create(&dir)).await??;
        let region = context.world.region_name(context.node.region);
        io::Result::Ok(SigningKey::new(&seed, region))
    };
    let key = shared.signer.0.get_or_try_init(load).await.map_err(|error| {
        tracing::error!(%error, file = KEY_FILE, "failed to load the attestation key");
        Refusal::new(ErrorCode::Internal, "failed to load the attestation key")
    })?;
    let table = context.table(tenant, TABLE);
    table.update(&key.public.kid, |_| Ok(Some(key.public.clone()))).await?;
    Ok(key)
}

fn load_or_create(dir: &Path) -> io::Result<[u8; 32]> {
    let path = dir.join(KEY_FILE);
    if !path.try_exists()? {
        let staged = path.with_extension(rand::random::<u64>().to_string());
        let mut options = std::fs::File::options();
        let mut file = options.write(true).create_new(true).mode(0o600).open(&staged)?;
        file.write_all(&rand::random::<[u8; 32]>())?;
        file.sync_all()?;
        // If two nodes that share the folder race, one key is replaced. Both are published.
        std::fs::rename(&staged, &path)?;
    }
    std::fs::read(&path)?.try_into().map_err(|_| io::Error::other("the file must have 32 bytes"))
}

pub(crate) async fn call(shared: &Shared, call: Call) -> Result<Reply, Refusal> {
    let tenant = &call.head.tenant;
    match call.operation() {
        "signing.keys" => Ok(Reply::json(200, &keys(shared, tenant).await?)),
        "signing.publish" => key(shared, tenant).await.map(|_| Reply::empty()),
        _ => Err(call.unsupported()),
    }
}

/// Returns the tenant's key set. Regions that have signed nothing yet publish their key first.
pub(crate) async fn keys(shared: &Shared, tenant: &TenantId) -> Result<AttestationKeys, Refusal> {
    let context = &shared.context;
    let table = context.table(tenant, TABLE);
    let mut keys = table.list::<AttestationKey>("").await?;
    let mut missing = context.world.zone_of(tenant).map_or(Vec::new(), |it| it.regions.clone());
    missing.retain(|&id| keys.iter().all(|(_, key)| key.region != context.world.region_name(id)));
    if !missing.is_empty() {
        let publish = |region| {
            let head = CallHead::new("compliance", "signing.publish", tenant.clone());
            let call = context.call(CallHead { region: Some(region), ..head }, service::body(""));
            tokio::time::timeout(PUBLISH_TIMEOUT, call)
        };
        join_all(missing.into_iter().map(publish)).await;
        keys = table.list("").await?;
    }
    Ok(AttestationKeys { keys: keys.into_iter().map(|(_, key)| key).collect() })
}
