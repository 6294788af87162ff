//! Serves the built files of a web app as HTTP responses. The binary embeds the files: the edge
//! serves the chat app, and the admin listener serves the console.
//!
//! File names contain no hash, so that branches do not conflict. Instead, the URL path contains one
//! digest over all files: `assets/NAME` is served as `a/DIGEST/NAME` and is immutable. The
//! top-level files link to assets by these paths, and browsers revalidate the top-level files on
//! each load.

#![cfg_attr(test, allow(clippy::unwrap_used))]

use std::collections::HashMap;
use std::io::Read as _;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use http::{HeaderMap, HeaderName, Response, StatusCode, header};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// The Content Security Policy, except for the directives that [`policy`] adds. The Trusted Types
/// policy `hearth` is only used for the service worker's script URL.
const POLICY: &str = "default-src 'none'; style-src 'self'; \
    img-src 'self' blob:; font-src 'self'; worker-src 'self'; manifest-src 'self'; \
    base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'; trusted-types hearth";
const WASM: &str = "application/wasm";

/// The files of one web app. Cheap to clone. The default bundle is empty.
#[derive(Clone, Default)]
pub struct Bundle {
    digest: u64,
    /// Only an app that has a WebAssembly module may compile one.
    has_wasm: bool,
    files: Arc<HashMap<String, File>>,
}

/// The pages that may show a file in a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ancestors {
    /// Pages of these origins. An empty list forbids framing.
    Only(Vec<String>),
    /// All pages, including local files, which a policy cannot name.
    Any,
}

struct File {
    content_type: &'static str,
    cache_control: &'static str,
    uncompressed: Bytes,
    /// The compressed content, computed on the first request.
    gzip: OnceLock<Bytes>,
}

impl Bundle {
    /// Creates a bundle from the files of a `dist` directory, each given with its relative path.
    #[must_use]
    pub fn new(dist: &[(&str, &'static [u8])]) -> Self {
        let mut hash = Xxh3::new();
        for (path, content) in dist {
            hash.update(path.as_bytes());
            hash.update(content);
        }
        let digest = hash.digest();
        let asset_prefix = format!("a/{digest:016x}/");
        let file = |&(path, content): &(&str, &'static [u8])| {
            let (served_as, cache_control, uncompressed) = match path.strip_prefix("assets/") {
                Some(name) => {
                    (asset_prefix.clone() + name, "max-age=31536000, immutable", content.into())
                }
                None => (path.to_owned(), "no-cache", rewrite_asset_links(&asset_prefix, content)),
            };
            let (content_type, gzip) = (content_type(path), OnceLock::new());
            (served_as, File { content_type, cache_control, uncompressed, gzip })
        };
        let has_wasm = dist.iter().any(|(path, _)| content_type(path) == WASM);
        Self { digest, has_wasm, files: Arc::new(dist.iter().map(file).collect()) }
    }

    /// Returns whether [`Self::respond`] may still have to compress a WebAssembly module for this
    /// path, which takes too long for a thread of an asynchronous runtime.
    #[must_use]
    pub fn may_block(&self, path: &str) -> bool {
        self.files.get(path).is_some_and(|it| it.content_type == WASM && it.gzip.get().is_none())
    }

    /// Builds the response to a `GET` request. Returns `None` if there is no such file.
    ///
    /// `path` has no leading slash, and the empty path means `index.html`. `connect_src` returns
    /// the origins that the page may connect to besides its own. It is only called if the file
    /// exists.
    #[must_use]
    pub fn respond(
        &self,
        path: &str,
        request: &HeaderMap,
        connect_src: impl FnOnce() -> Vec<String>,
    ) -> Option<Response<Bytes>> {
        self.respond_in_frame(path, request, &Ancestors::Only(Vec::new()), connect_src)
    }

    /// Like [`Self::respond`], but allows `ancestors` to show the file in a frame.
    #[must_use]
    pub fn respond_in_frame(
        &self,
        path: &str,
        request: &HeaderMap,
        ancestors: &Ancestors,
        connect_src: impl FnOnce() -> Vec<String>,
    ) -> Option<Response<Bytes>> {
        let file = self.files.get(if path.is_empty() { "index.html" } else { path })?;
        let policy = policy(&connect_src(), ancestors, self.has_wasm);
        // Browsers keep the old policy after a 304, so a new policy needs a new ETag.
        let tag = format!("\"{:016x}\"", self.digest ^ xxh3_64(policy.as_bytes()));
        let response = Response::builder()
            .header(header::CONTENT_TYPE, file.content_type)
            .header(header::CACHE_CONTROL, file.cache_control)
            .header(header::ETAG, format!("W/{tag}"))
            .header(header::VARY, "accept-encoding")
            .header(header::CONTENT_SECURITY_POLICY, policy)
            .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
            .header(header::REFERRER_POLICY, "no-referrer");
        let response = if header_values(request, header::IF_NONE_MATCH).any(|it| it.ends_with(&tag))
        {
            response.status(StatusCode::NOT_MODIFIED).body(Bytes::new())
        } else if header_values(request, header::ACCEPT_ENCODING).any(is_gzip) {
            let body = file.gzip.get_or_init(|| gzip(&file.uncompressed));
            response.header(header::CONTENT_ENCODING, "gzip").body(body.clone())
        } else {
            response.body(file.uncompressed.clone())
        };
        Some(response.expect("every header is visible ASCII"))
    }
}

fn rewrite_asset_links(asset_prefix: &str, content: &'static [u8]) -> Bytes {
    match std::str::from_utf8(content) {
        Ok(text) => text.replace("./assets/", &format!("./{asset_prefix}")).into(),
        Err(_) => content.into(),
    }
}

fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("webmanifest") => "application/manifest+json",
        Some("wasm") => WASM,
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        _ => "application/octet-stream",
    }
}

/// Builds the Content Security Policy.
fn policy(connect_src: &[String], ancestors: &Ancestors, has_wasm: bool) -> String {
    let sources = format!("'self'{}", source_list(connect_src));
    let scripts = if has_wasm { "'self' 'wasm-unsafe-eval'" } else { "'self'" };
    let framing = match ancestors {
        Ancestors::Only(origins) if origins.is_empty() => "; frame-ancestors 'none'".to_owned(),
        Ancestors::Only(origins) => format!("; frame-ancestors{}", source_list(origins)),
        Ancestors::Any => String::new(),
    };
    format!(
        "{POLICY}{framing}; script-src {scripts}; media-src blob: {sources}; connect-src {sources}"
    )
}

/// Returns the origins, each after a space. Some come from identity providers or requests, which
/// must not be able to inject directives or wildcards.
fn source_list(origins: &[String]) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || ":/.-_".contains(c);
    let origins = origins.iter().filter(|origin| origin.chars().all(is_safe));
    origins.fold(String::new(), |sources, origin| sources + " " + origin)
}

/// Returns the elements of a list-valued header (RFC 9110, section 5.6.1).
fn header_values(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

fn is_gzip(coding: &str) -> bool {
    let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
    let weight = weight.trim().trim_start_matches("q=").parse::<f32>();
    name.trim().eq_ignore_ascii_case("gzip") && weight.is_ok_and(|weight| weight > 0.0)
}

fn gzip(uncompressed: &[u8]) -> Bytes {
    let mut compressed = Vec::new();
    GzEncoder::new(uncompressed, Compression::best())
        .read_to_end(&mut compressed)
        .expect("reading from memory cannot fail");
    compressed.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bundle(script: &'static str) -> Bundle {
        Bundle::new(&[("assets/app.js", script.as_bytes()), ("index.html", b"./assets/app.js")])
    }

    fn get(bundle: &Bundle, path: &str) -> Option<Response<Bytes>> {
        bundle.respond(path, &HeaderMap::new(), Vec::new)
    }

    #[test]
    fn an_asset_is_cached_forever_under_a_path_unique_to_the_build() {
        let (old, new) = (bundle("old"), bundle("new"));
        let index = get(&old, "").unwrap();
        assert_eq!(index.headers()["cache-control"], "no-cache");
        let link = std::str::from_utf8(&index.body()[2..]).unwrap();
        let script = get(&old, link).unwrap();
        assert_eq!(script.body(), "old");
        assert_eq!(script.headers()["cache-control"], "max-age=31536000, immutable");
        assert!(get(&new, link).is_none() && get(&old, "assets/app.js").is_none());
    }

    #[test]
    fn a_page_is_sent_again_when_its_files_or_its_policy_change() {
        let tag = get(&bundle("old"), "").unwrap().headers()["etag"].clone();
        let cached = HeaderMap::from_iter([(header::IF_NONE_MATCH, tag)]);
        let status = |script, origins: &[String]| {
            bundle(script).respond("", &cached, || origins.to_vec()).unwrap().status().as_u16()
        };
        let edge = ["https://edge.example".to_owned()];
        assert_eq!([status("old", &[]), status("new", &[]), status("old", &edge)], [304, 200, 200]);
    }

    #[test]
    fn an_origin_cannot_inject_directives_into_the_policy() {
        let origins = ["wss://edge:8443", "https://a;script-src", "https://*", "a b", "a\n"];
        let origins = origins.map(String::from);
        let policy = policy(&origins, &Ancestors::Only(origins.to_vec()), false);
        assert!(policy.contains("; frame-ancestors wss://edge:8443; script-src 'self';"));
        assert!(policy.ends_with("connect-src 'self' wss://edge:8443"));
    }

    #[test]
    fn only_an_app_with_a_webassembly_module_may_compile_one() {
        let allows_wasm = |response: &Response<Bytes>| {
            let policy = response.headers()["content-security-policy"].to_str().unwrap();
            policy.contains("'wasm-unsafe-eval'")
        };
        let module = get(&Bundle::new(&[("core.wasm", b"\0asm")]), "core.wasm").unwrap();
        assert_eq!(module.headers()["content-type"], "application/wasm");
        assert!(allows_wasm(&module));
        assert!(!allows_wasm(&get(&bundle("plain"), "").unwrap()));
    }

    #[test]
    fn gzip_is_used_only_if_the_client_accepts_it() {
        let codings = ["gzip", "GZIP; q=0.5", "gzip;q=0", "br"];
        assert_eq!(codings.map(is_gzip), [true, true, false, false]);
    }
}
