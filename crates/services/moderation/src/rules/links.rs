//! Finds links by their host. A listed host includes the hosts under it.

use linkify::{LinkFinder, LinkKind};
use url::{Host, Url};

pub(super) struct Links {
    deny: Vec<String>,
    /// None: every host that is not denied.
    allow: Option<Vec<String>>,
}

impl Links {
    pub(super) fn new(deny: &[String], allow: Option<&[String]>) -> Result<Self, &'static str> {
        if deny.is_empty() && allow.is_none() {
            return Err("links: wants deny or allow");
        }
        Ok(Self { deny: hosts(deny)?, allow: allow.map(hosts).transpose()? })
    }

    /// Whether the text has a link that is not wanted.
    pub(super) fn forbid(&self, text: &str) -> bool {
        let mut finder = LinkFinder::new();
        finder.kinds(&[LinkKind::Url]).url_must_have_scheme(false);
        // A Markdown link may stand right behind another link, and would count as part of its path.
        let mut links = text.split("](").flat_map(|part| finder.links(part));
        links.any(|link| self.forbids_link(link.as_str()))
    }

    fn forbids_link(&self, link: &str) -> bool {
        let with_scheme = Url::parse(link).ok().filter(Url::has_host);
        // `main.rs` has the form of a host. Only `deny` applies to such a bare name.
        let is_explicit = with_scheme.is_some() || link.starts_with("www.");
        let url = with_scheme.or_else(|| Url::parse(&format!("https://{link}")).ok());
        let host = url.as_ref().and_then(Url::host_str).unwrap_or_default().trim_end_matches('.');
        is_listed(host, &self.deny)
            || (is_explicit && self.allow.as_ref().is_some_and(|allow| !is_listed(host, allow)))
    }
}

/// In the form that a URL has them: lower case, and Punycode.
fn hosts(names: &[String]) -> Result<Vec<String>, &'static str> {
    let host = |name: &String| {
        let host = Host::parse(name.trim_matches('.')).ok().filter(|_| !name.contains('*'));
        host.map(|host| host.to_string()).ok_or("links: wants hosts, such as example.org")
    };
    names.iter().map(host).collect()
}

fn is_listed(host: &str, list: &[String]) -> bool {
    let mut prefixes = list.iter().filter_map(|listed| host.strip_suffix(listed.as_str()));
    prefixes.any(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_host_is_found_however_it_is_linked() {
        let links = Links::new(&["Evil.example".to_owned()], None).unwrap();
        for text in [
            "see https://EVIL.example/x.",
            "evil.example",
            "[here](http://a.evil.example:8080)",
            "https://good.example@evil.example/",
            "https://good.example/[a](https://evil.example)",
        ] {
            assert!(links.forbid(text), "{text}");
        }
        assert!(!links.forbid("https://notevil.example https://good.example/evil.example"));
    }

    #[test]
    fn an_allow_list_forbids_other_links_and_no_file_names() {
        let links = Links::new(&[], Some(&["good.example".to_owned()])).unwrap();
        assert!(!links.forbid("main.rs is at https://git.good.example/main.rs"));
        for text in ["https://good.example.evil.example", "www.evil.example", "http://10.0.0.1/"] {
            assert!(links.forbid(text), "{text}");
        }
    }
}
