//! Serves an object over HTTP.

use std::ops::Range;

use object_store::GetRange;
use service::{Body, Reply};
use wire::command::Refusal;

use crate::{Path, Storage};

impl Storage {
    /// Replies with an object of `size` bytes, or with the part that a `Range` header requests.
    pub async fn download(
        &self,
        key: &Path,
        size: u64,
        range: Option<&str>,
    ) -> Result<Reply, Refusal> {
        let span = requested_span(size, range);
        let body = match span.is_empty() {
            true => service::body(""),
            false => self.read_range(key, (span != (0..size)).then_some(span)).await?,
        };
        Ok(download_reply(body, size, range))
    }
}

/// Builds the reply whose `body` is the [`requested_span`] of an object.
#[must_use]
pub fn download_reply(body: Body, size: u64, range: Option<&str>) -> Reply {
    let span = requested_span(size, range);
    if span.is_empty() {
        return Reply::stream(416, body).header("content-range", format!("bytes */{size}"));
    }
    let reply = match range.and_then(parse_range) {
        Some(_) => Reply::stream(206, body)
            .header("content-range", format!("bytes {}-{}/{size}", span.start, span.end - 1)),
        None => Reply::stream(200, body),
    };
    reply
        .header("content-length", span.end - span.start)
        .header("accept-ranges", "bytes")
        // The edge has the same origin as the web chat, so the content must never execute.
        .header("x-content-type-options", "nosniff")
        .header("content-security-policy", "default-src 'none'; sandbox")
}

/// Returns the bytes that a download sends, which are none if its range cannot be satisfied.
#[must_use]
pub fn requested_span(size: u64, range: Option<&str>) -> Range<u64> {
    range.and_then(parse_range).map_or(0..size, |range| range.as_range(size).unwrap_or_default())
}

/// Parses a single byte range (RFC 9110, section 14.1.2). `None` means that the header is ignored.
fn parse_range(header: &str) -> Option<GetRange> {
    match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", length) => length.parse().ok().map(GetRange::Suffix),
        (first, "") => first.parse().ok().map(GetRange::Offset),
        (first, last) => {
            let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
            (first <= last).then(|| GetRange::Bounded(first..last.saturating_add(1)))
        }
    }
}
