//! Binds a presigned S3 upload to its length, with [Signature Version 4]. `object_store` refuses to
//! sign `Content-Length`, so this module signs its URL again with that header.
//!
//! [Signature Version 4]: https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-query-string-auth.html

use std::collections::BTreeMap;

use data_encoding::HEXLOWER;
use object_store::aws::AwsCredential;
use ring::{digest, hmac};
use url::{Position, Url, form_urlencoded};

const SIGNED_HEADERS: &str = "content-length;host";

/// Returns a URL like the presigned `url` that accepts only a `PUT` of exactly `bytes`, or `None`
/// if `url` was signed with another credential.
pub(super) fn sign(mut url: Url, credential: &AwsCredential, bytes: u64) -> Option<Url> {
    let mut parameters: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    parameters.remove("X-Amz-Signature");
    parameters.insert("X-Amz-SignedHeaders".into(), SIGNED_HEADERS.into());
    let scope = parameters.get("X-Amz-Credential")?.strip_prefix(&credential.key_id)?;
    let (scope, date) = (scope.strip_prefix('/')?, parameters.get("X-Amz-Date")?);
    let pairs =
        parameters.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    let query = pairs.collect::<Vec<_>>().join("&");
    let (path, host) = (url.path(), &url[Position::BeforeHost..Position::AfterPort]);
    let request = format!(
        "PUT\n{path}\n{query}\ncontent-length:{bytes}\nhost:{host}\n\n{SIGNED_HEADERS}\nUNSIGNED-PAYLOAD"
    );
    let hash = HEXLOWER.encode(digest::digest(&digest::SHA256, request.as_bytes()).as_ref());
    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let key = scope.split('/').fold(secret, |key, part| mac(&key, part));
    let signature = mac(&key, &format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{hash}"));
    url.set_query(Some(&format!("{query}&X-Amz-Signature={}", HEXLOWER.encode(&signature))));
    Some(url)
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

/// Percent-encodes everything but the unreserved characters of RFC 3986.
fn encode(text: &str) -> String {
    let encoded: String = form_urlencoded::byte_serialize(text.as_bytes()).collect();
    encoded.replace('+', "%20").replace('*', "%2A").replace("%7E", "~")
}
