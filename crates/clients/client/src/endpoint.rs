//! Sources of edge URLs and identity tokens. Both are queried before every connection because both
//! can change: a restarted local mesh listens on different ports, and tokens expire.

use std::sync::Arc;

use async_trait::async_trait;

/// A source of the edge URLs that a client may connect to.
#[async_trait]
pub trait Endpoints: Send + Sync + 'static {
    /// Returns URLs such as `https://edge.example.org`, in order of preference. Called at the start
    /// of every round of connection attempts. An empty list counts as a failed round.
    async fn edges(&self) -> Vec<String>;

    /// Waits until another edge is clearly better than `current` and returns its URL. The client
    /// then switches to that edge. The default implementation never completes. Must be cancel safe.
    /// Not called with [`crate::Options::discovery`].
    async fn better_than(&self, current: &str) -> String {
        let _ = current;
        std::future::pending().await
    }
}

/// The reason no token is currently available. The client retries later.
#[derive(Debug, Clone, thiserror::Error)]
#[error("no token: {0}")]
pub struct TokenError(pub String);

/// A source of identity tokens. Queried before each connection, and again before a token expires.
#[async_trait]
pub trait Tokens: Send + Sync + 'static {
    /// Returns a token that is valid for at least another minute.
    async fn token(&self) -> Result<String, TokenError>;

    /// Reports that an edge has rejected this token. Returns whether the source will replace it.
    fn discard(&self, _token: &str) -> bool {
        false
    }
}

#[async_trait]
impl<F, Fut> Endpoints for F
where
    F: Fn() -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Vec<String>> + Send,
{
    async fn edges(&self) -> Vec<String> {
        self().await
    }
}

#[async_trait]
impl<F, Fut> Tokens for F
where
    F: Fn() -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<String, TokenError>> + Send,
{
    async fn token(&self) -> Result<String, TokenError> {
        self().await
    }
}

/// Returns a fixed list of edges, in order of preference. See also [`crate::Options::discovery`].
#[must_use]
pub fn fixed(edges: Vec<String>) -> Arc<dyn Endpoints> {
    Arc::new(move || std::future::ready(edges.clone()))
}

/// Returns a source that always yields the same token, for tests and short-lived programs.
#[must_use]
pub fn fixed_token(token: String) -> Arc<dyn Tokens> {
    Arc::new(move || std::future::ready(Ok(token.clone())))
}

/// The components of an edge URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Authority {
    /// Host name or IP address, without brackets.
    pub(crate) host: String,
    /// The explicit port, or the scheme's default.
    pub(crate) port: u16,
    /// Whether the scheme is `https`.
    pub(crate) tls: bool,
    /// The value of the `Host` header.
    pub(crate) text: String,
}

/// Parses `http://host:port` or `https://host:port`.
pub(crate) fn authority(url: &str) -> Result<Authority, &'static str> {
    let uri: ::http::Uri = url.parse().map_err(|_| "is not a URL")?;
    let (tls, port) = match uri.scheme_str() {
        Some("http") => (false, 80),
        Some("https") => (true, 443),
        _ => return Err("does not start with http:// or https://"),
    };
    let authority = uri.authority().ok_or("has no host")?;
    let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
    if host.is_empty() {
        return Err("has no host");
    }
    Ok(Authority {
        host,
        port: authority.port_u16().unwrap_or(port),
        tls,
        text: authority.as_str().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edge_urls_are_parsed() {
        let edge = authority("http://127.0.0.1:4000").unwrap();
        assert_eq!(
            (edge.host.as_str(), edge.port, edge.text.as_str()),
            ("127.0.0.1", 4000, "127.0.0.1:4000")
        );
        assert_eq!(authority("http://[::1]:4000/").unwrap().host, "::1");
        let port_and_tls = |url| authority(url).map(|edge| (edge.port, edge.tls));
        assert_eq!(port_and_tls("http://edge.example"), Ok((80, false)));
        assert_eq!(port_and_tls("https://edge.example"), Ok((443, true)));
        assert_eq!(port_and_tls("https://edge.example:8443"), Ok((8443, true)));
        for bad in ["", "edge:1", "ftp://x", "https://", "http://", "http:///x"] {
            assert!(authority(bad).is_err(), "{bad}");
        }
    }
}
