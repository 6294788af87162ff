//! Matches links by their host. A listed host includes its subdomains.

use linkify::{LinkFinder, LinkKind};
use url::{Host, Url};

pub(super) struct Links {
    deny: Vec<String>,
    /// `None` allows every host that is not denied.
    allow: Option<Vec<String>>,
}

impl Links {
    pub(super) fn new(deny: &[String], allow: Option<&[String]>) -> Result<Self, &'static str> {
        let deny = hosts(deny)?;
        if deny.is_empty() && allow.is_none() {
            return Err("links: requires deny or allow");
        }
        Ok(Self { deny, allow: allow.map(hosts).transpose()? })
    }

    /// Returns whether the text contains a forbidden link.
    pub(super) fn forbid(&self, text: &str) -> bool {
        let is_allowed =
            |host: &str| self.allow.as_ref().is_none_or(|allow| is_listed(host, allow));
        // A bare name such as `main.rs` looks like a host, so only `deny` applies to it.
        linked_hosts(text).iter().any(|(host, is_explicit)| {
            is_listed(host, &self.deny) || (*is_explicit && !is_allowed(host))
        })
    }

    /// Returns whether the text names a denied host. Use it for displayed text, in which an allowed
    /// host may run into the next word.
    pub(super) fn deny_any(&self, text: &str) -> bool {
        linked_hosts(text).iter().any(|(host, _)| is_listed(host, &self.deny))
    }
}

/// Returns the hosts in a text, each with whether it is certainly meant as a link.
fn linked_hosts(text: &str) -> Vec<(String, bool)> {
    let host_of =
        |link: &str| Some(Url::parse(link).ok()?.host_str()?.trim_end_matches('.').to_owned());
    let mut finder = LinkFinder::new();
    finder.kinds(&[LinkKind::Url]).url_must_have_scheme(false);
    let mut hosts = Vec::new();
    // Split at Markdown links. One that directly follows another link would otherwise be parsed
    // as part of its path.
    for (n, part) in text.split("](").enumerate() {
        for link in finder.links(part).map(|link| link.as_str()) {
            let host = host_of(link);
            let is_explicit = host.is_some() || link.starts_with("www.");
            let host = host.or_else(|| host_of(&format!("https://{link}")));
            hosts.push((host.unwrap_or_default(), is_explicit));
        }
        // Browsers accept hosts that the finder does not, such as percent-encoded ones.
        for (m, word) in part.split(|c: char| c.is_whitespace() || "()<>".contains(c)).enumerate() {
            let is_destination = n > 0 && m == 0;
            hosts.extend(host_of(word).map(|host| (host, is_destination)));
        }
    }
    hosts
}

/// Normalizes host names to the form used in URLs: lower case and Punycode.
fn hosts(names: &[String]) -> Result<Vec<String>, &'static str> {
    let host = |name: &str| {
        let host = Host::parse(name.trim_matches('.')).ok().filter(|_| !name.contains('*'));
        host.map(|host| host.to_string()).ok_or("links: expected host names, such as example.org")
    };
    config::text::entries(names).into_iter().map(host).collect()
}

fn is_listed(host: &str, list: &[String]) -> bool {
    let mut prefixes = list.iter().filter_map(|listed| host.strip_suffix(listed.as_str()));
    prefixes.any(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_host_is_found_in_any_link_syntax() {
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
    fn an_allow_list_forbids_other_links_but_not_file_names() {
        let links = Links::new(&[], Some(&["good.example".to_owned()])).unwrap();
        assert!(!links.forbid("main.rs is at https://git.good.example/main.rs"));
        for text in [
            "https://good.example.evil.example",
            "www.evil.example",
            "http://10.0.0.1/",
            "[a](https://%65vil.example)",
        ] {
            assert!(links.forbid(text), "{text}");
        }
    }

    #[test]
    fn invisible_characters_and_line_ends_around_a_host_change_nothing() {
        let typed = ["\u{feff} a.example\r", "b.example \r\nc.example", ""].map(String::from);
        assert_eq!(hosts(&typed).unwrap(), ["a.example", "b.example", "c.example"]);
        assert!(Links::new(&[" ".into()], None).is_err());
    }
}
