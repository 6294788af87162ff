//! Downloads a linked page or image. Every redirect passes the egress rules again, and requests carry
//! no cookie, referrer or anything else about the reader.

use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, LOCATION, USER_AGENT};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use imagesize::ImageType;
use serde::Serialize;
use service::egress::Incoming;
use service::{Egress, EgressError, UrlSource};
use tokio::time::{Instant, timeout_at};
use url::{Position, Url};
use wire::ZoneId;

/// The time for one download, including its redirects.
const TIMEOUT: Duration = Duration::from_secs(4);
const REDIRECTS_MAX: usize = 5;
const URL_BYTES_MAX: usize = 2_048;
/// Some large sites put their metadata after 700 KB of scripts.
const BODY_BYTES_MAX: usize = 1024 * 1024;
/// Bounds the work for a body that arrives a byte at a time.
const FRAMES_MAX: usize = 4_096;
const IMAGE_BYTES_MAX: usize = 512 * 1024;
/// Bounds the memory that a client needs to decode an image.
const IMAGE_PIXELS_MAX: usize = 8_000_000;

/// The image of a link preview.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(super) struct LinkPreviewImage {
    /// `image/png`, `image/jpeg`, `image/gif` or `image/webp`.
    content_type: &'static str,
    /// The file, in base64.
    data: String,
}

pub(super) struct Fetcher<'a> {
    pub(super) egress: &'a Egress,
    pub(super) zone: ZoneId,
}

pub(super) struct Download {
    /// The URL after redirects.
    pub(super) url: Url,
    /// In lower case.
    pub(super) content_type: String,
    pub(super) body: Vec<u8>,
    is_complete: bool,
}

pub(super) fn is_web(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
}

impl Fetcher<'_> {
    /// Checks the URL and the zone's list of hosts. Addresses are checked when connecting.
    pub(super) fn may_request(&self, url: &Url) -> bool {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        is_web(url)
            && url.as_str().len() <= URL_BYTES_MAX
            && self.egress.lists_host(self.zone, host)
    }

    /// Returns as much of a page or image as arrives within the limits. The cause of a failure is
    /// discarded, because it would let users probe the network.
    pub(super) async fn get(&self, url: Url) -> Option<Download> {
        let deadline = Instant::now() + TIMEOUT;
        let (url, response) = timeout_at(deadline, Box::pin(self.follow(url))).await.ok()??;
        let content_type = response.headers().get(CONTENT_TYPE)?.to_str().ok()?.to_lowercase();
        let mut download = Download { url, content_type, body: Vec::new(), is_complete: false };
        if !download.is_html() && !download.content_type.starts_with("image/") {
            return None;
        }
        let read = timeout_at(deadline, read(response.into_body(), &mut download.body)).await;
        download.is_complete = read == Ok(true);
        Some(download)
    }

    async fn follow(&self, mut url: Url) -> Option<(Url, Response<Incoming>)> {
        for _ in 0..=REDIRECTS_MAX {
            if !self.may_request(&url) {
                return None;
            }
            // The fragment is not sent. Compression is declined, so there is nothing to inflate.
            // Admin listeners reject the user agent `HearthBot`.
            let request = Request::get(&url[..Position::AfterQuery])
                .header(USER_AGENT, "Mozilla/5.0 (compatible; HearthBot; link preview)")
                .header(ACCEPT, "text/html, application/xhtml+xml, image/*;q=0.8")
                .header(ACCEPT_ENCODING, "identity");
            let request = request.body(Bytes::new()).ok()?;
            match self.egress.stream(self.zone, UrlSource::Preview, request).await {
                Ok(response) if response.status().is_success() => return Some((url, response)),
                Ok(response) if response.status().is_redirection() => {
                    let location = response.headers().get(LOCATION)?.as_bytes();
                    url = url.join(&String::from_utf8_lossy(location)).ok()?;
                }
                // Public addresses require TLS, and most sites serve the same page with it.
                Err(EgressError::Refused(_)) if url.scheme() == "http" => {
                    url.set_scheme("https").ok()?
                }
                Ok(_) | Err(EgressError::Refused(_) | EgressError::Failed(_)) => return None,
            }
        }
        None
    }
}

/// Reads a body up to the limits, and returns whether that was all of it.
async fn read(mut body: Incoming, into: &mut Vec<u8>) -> bool {
    for _ in 0..FRAMES_MAX {
        let data = match body.frame().await {
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            Some(Err(_)) => return false,
            None => return true,
        };
        into.extend_from_slice(&data[..data.len().min(BODY_BYTES_MAX - into.len())]);
        if into.len() == BODY_BYTES_MAX {
            break;
        }
    }
    false
}

impl Download {
    pub(super) fn is_html(&self) -> bool {
        ["text/html", "application/xhtml+xml"].iter().any(|it| self.content_type.starts_with(it))
    }

    /// Returns the body if its content is a small raster image. SVG could contain scripts.
    pub(super) fn image(&self) -> Option<LinkPreviewImage> {
        let content_type = match imagesize::image_type(&self.body).ok()? {
            ImageType::Png => "image/png",
            ImageType::Jpeg => "image/jpeg",
            ImageType::Gif => "image/gif",
            ImageType::Webp => "image/webp",
            _ => return None,
        };
        let size = imagesize::blob_size(&self.body).ok()?;
        let is_small = self.body.len() <= IMAGE_BYTES_MAX
            && size.width.saturating_mul(size.height) <= IMAGE_PIXELS_MAX;
        (self.is_complete && is_small)
            .then(|| LinkPreviewImage { content_type, data: BASE64.encode(&self.body) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_raster_images_of_a_moderate_size_are_passed_on() {
        let detect = |body: &[u8], is_complete| {
            let (url, content_type) =
                (Url::parse("https://a.example").unwrap(), "image/png".into());
            let download = Download { url, content_type, body: body.to_vec(), is_complete };
            download.image().map(|image| image.content_type)
        };
        let small = b"GIF89a\x10\x00\x10\x00\x00\x00\x00;";
        assert_eq!(detect(small, true), Some("image/gif"));
        assert_eq!(detect(small, false), None);
        assert_eq!(detect(b"GIF89a\xff\xff\xff\xff\x00\x00\x00;", true), None);
        assert_eq!(detect(b"<svg onload='alert(1)'/>", true), None);
    }
}
