//! The web origins that are allowed to use an edge (CORS).

use std::str::FromStr;

use serde::{Deserialize, Deserializer};
use topology::Addresses;
use url::Url;

/// An origin in `edge.toml`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Any origin: `*`.
    Any,
    /// An origin as browsers serialize it: `https://host`, with a port unless it is the scheme's
    /// default.
    Exact(String),
}

impl FromStr for Origin {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "*" {
            return Ok(Self::Any);
        }
        // Reject URL parts that the origin would silently drop, such as a path. Only an explicit
        // default port is allowed.
        let text = text.to_ascii_lowercase();
        origin_of(&text)
            .filter(|exact| matches!(text.strip_prefix(exact), Some("" | ":80" | ":443")))
            .map(Self::Exact)
            .ok_or("expected https://host, https://host:port or \"*\"")
    }
}

impl<'de> Deserialize<'de> for Origin {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl Origin {
    pub(crate) fn matches(&self, origin: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Exact(exact) => exact == origin,
        }
    }
}

/// Returns whether `origin` may use an edge: it is either configured in `configured` or the origin
/// of an edge's URL.
pub(super) fn allows(configured: &[Origin], addresses: &Addresses, origin: &str) -> bool {
    configured.iter().any(|allowed| allowed.matches(origin))
        || addresses.urls().any(|url| origin_of(url).is_some_and(|own| own == origin))
}

/// Returns the origin of an HTTP or HTTPS URL.
fn origin_of(url: &str) -> Option<String> {
    let url = Url::parse(url).ok()?;
    matches!(url.scheme(), "http" | "https").then(|| url.origin().ascii_serialization())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_normalized_as_browsers_send_them() {
        for (text, origin) in [
            ("https://Chat.example.org", Some("https://chat.example.org")),
            ("https://chat.example.org:443", Some("https://chat.example.org")),
            ("http://127.0.0.1:8080", Some("http://127.0.0.1:8080")),
            ("http://[::1]:8080", Some("http://[::1]:8080")),
            ("https://chat.example.org/", None),
            ("https://chat.example.org/app", None),
            ("chat.example.org", None),
            ("ftp://chat.example.org", None),
            ("https://:", None),
            ("https://chat[::1].", None),
            ("https://chat.example.org:65536", None),
            ("https://ann@chat.example.org", None),
            ("https://chat.example.org#top", None),
            ("", None),
        ] {
            let parsed = text.parse::<Origin>().ok();
            assert_eq!(parsed, origin.map(|origin| Origin::Exact(origin.to_owned())), "{text}");
        }
        assert_eq!("*".parse(), Ok(Origin::Any));
        assert_eq!(origin_of("https://a.example:8443/chat").unwrap(), "https://a.example:8443");
    }
}
