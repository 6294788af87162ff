//! Rules for the hosts and addresses that a request may reach. Performs no I/O.

use std::net::IpAddr;
use std::sync::LazyLock;

use http::Uri;
use ipnet::IpNet;
use wire::ErrorCode;
use wire::command::Refusal;

/// IANA's special-purpose networks and multicast. The last three entries cover all IPv6 addresses
/// outside 2000::/3, including the IPv4-mapped and NAT64 forms.
static NOT_PUBLIC: LazyLock<Vec<IpNet>> = LazyLock::new(|| {
    let networks = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 \
        192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 \
        203.0.113.0/24 224.0.0.0/3 2001::/23 2001:db8::/32 2002::/16 3fff::/20 ::/3 4000::/2 8000::/1";
    networks
        .split(' ')
        .map(|network| network.parse().expect("the literal is a valid network"))
        .collect()
});

/// Returns the host and port of an HTTP URL.
pub(super) fn target(url: &Uri) -> Result<(&str, u16), Refusal> {
    let port = match url.scheme_str() {
        Some("https") => Some(443),
        Some("http") => Some(80),
        _ => None,
    };
    let authority =
        url.authority().filter(|it| !it.as_str().contains('@') && !it.host().is_empty());
    let (authority, port) = authority.zip(port).ok_or_else(|| {
        Refusal::new(ErrorCode::BadRequest, "the URL is not of the form https://host/path")
    })?;
    Ok((authority.host().trim_matches(['[', ']']), authority.port_u16().unwrap_or(port)))
}

/// Returns whether a user-supplied URL may resolve to this address.
pub(super) fn permits(allow: &[IpNet], address: IpAddr, has_tls: bool) -> bool {
    let is_in = |networks: &[IpNet]| networks.iter().any(|network| network.contains(&address));
    is_in(allow) || (has_tls && !is_in(&NOT_PUBLIC))
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns whether the host matches one of the patterns: `host`, `*.domain` or `*`.
pub(super) fn matches_any(patterns: &[String], host: &str) -> bool {
    let host = host.to_ascii_lowercase();
    patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).any(|pattern| {
        let domain = pattern.strip_prefix('*').filter(|domain| domain.starts_with('.'));
        pattern == "*" || host == pattern || domain.is_some_and(|domain| host.ends_with(domain))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_urls_cannot_reach_private_addresses_in_any_notation() {
        let private = "127.0.0.1 0.0.0.0 10.1.2.3 169.254.169.254 100.64.0.1 255.255.255.255 ::1 :: \
            ::ffff:10.0.0.1 64:ff9b::a00:1 2002:a00:1:: fd00::1 fe80::1 ff02::1";
        for address in private.split(' ') {
            assert!(!permits(&[], address.parse().unwrap(), true), "{address}");
        }
        for public in ["93.184.216.34", "2a00:1450::1"].map(|it| it.parse().unwrap()) {
            assert!(permits(&[], public, true) && !permits(&[], public, false));
        }
        assert!(permits(&["10.0.0.0/8".parse().unwrap()], [10, 1, 2, 3].into(), false));
    }

    #[test]
    fn a_pattern_matches_only_whole_labels() {
        let patterns = ["*.example.eu".to_owned(), "hooks.test".to_owned()];
        assert!(matches_any(&patterns, "A.b.example.eu") && matches_any(&patterns, "hooks.test"));
        for other in ["badexample.eu", "a.example.eu.test", "x.hooks.test"] {
            assert!(!matches_any(&patterns, other), "{other}");
        }
        for bad in ["https://a.example.eu@other.test/", "ftp://a.test/", "/path"] {
            assert!(target(&bad.parse().unwrap()).is_err(), "{bad}");
        }
    }
}
