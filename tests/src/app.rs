//! The credential of an application's backend.

use auth::AppKey;

fn key() -> AppKey {
    AppKey::from_seed([15; 32])
}

fn url(tenant: &str) -> String {
    format!("https://{tenant}.example")
}

/// Returns the section of a world file that lets [`token`] sign for a tenant.
pub fn issuer(tenant: &str) -> String {
    let (url, jwks) = (url(tenant), key().jwks());
    format!("\n[[issuer]]\nurl = '{url}'\ntenant = '{tenant}'\njwks = '{jwks}'\napp = true\n")
}

/// Signs a token for `app:` or for a user.
pub fn token(tenant: &str, user: &str) -> String {
    key().issue(&url(tenant), &user.parse().unwrap(), 3_600, tasks::clock::unix_ms())
}
