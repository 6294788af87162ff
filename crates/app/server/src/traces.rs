//! Exports finished spans by [OTLP/HTTP](https://opentelemetry.io/docs/specs/otlp/#otlphttp), in
//! batches. A slow or unreachable collector causes spans to be dropped, and never delays a request.

mod encode;

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use client::http::Plain;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use http_body_util::{BodyExt as _, Limited};
use serde::Deserialize;
use tasks::Tasks;
use telemetry::trace::{Sampler, SpanData};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use topology::World;

const BATCH_SPANS: usize = 1_024;
/// The pause after a batch that was not full.
const BATCH_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// The delay before each retry of a batch, unless the collector sends a `Retry-After`.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(500), Duration::from_secs(2), Duration::from_secs(8)];
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// Time allowed for exporting the remaining spans at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

config::section! {
    /// Distributed tracing. Use the same settings on all nodes.
    #[derive(Clone, Debug)]
    pub(crate) struct Config: Default {
        /// URL of an OTLP/HTTP collector, with or without /v1/traces. If unset, tracing is off.
        otlp: Option<Endpoint> = optional(r#""http://127.0.0.1:4318""#),
        /// Fraction of requests that an edge traces.
        trace_ratio: f64 = default("0.001") in 0..=1,
        /// Like `trace_ratio`, for requests whose `traceparent` has the sampled flag. Any client can
        /// set that flag. Defaults to `trace_ratio`.
        client_trace_ratio: Option<f64> = optional("0.1") in 0..=1,
        /// File with HTTP headers for the collector, such as credentials, one `Name: value` per line.
        headers_file: Option<PathBuf> = optional(r#""otlp.headers""#),
    }
}

/// The URL that spans are posted to.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Endpoint(Uri);

impl FromStr for Endpoint {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let url = url::Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut url = url.context("expected an HTTP URL, such as http://127.0.0.1:4318")?;
        ensure!(!url.authority().contains('@'), "put credentials in headers_file, not in the URL");
        let base = url.path().trim_end_matches('/').trim_end_matches("/v1/traces");
        url.set_path(&format!("{base}/v1/traces"));
        Ok(Self(url.as_str().parse()?))
    }
}

impl TryFrom<String> for Endpoint {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        text.parse()
    }
}

/// Parses the value of `--trace-ratio`.
pub(crate) fn parse_ratio(text: &str) -> anyhow::Result<f64> {
    let ratio = text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
    ratio.context("expected a number from 0 to 1")
}

/// The handle of the export task.
pub(crate) struct Exporter(Tasks);

impl Exporter {
    /// Enables tracing in this process if a collector is configured. Requires a runtime.
    pub(crate) fn start(config: &Config, world: Arc<World>) -> anyhow::Result<Self> {
        let tasks = Tasks::new("traces");
        let Some(Endpoint(url)) = config.otlp.clone() else { return Ok(Self(tasks)) };
        let headers = config.headers_file.as_deref().map(read_headers).transpose()?;
        let mut headers = headers.unwrap_or_default();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let ratio = config.trace_ratio;
        let sampler = Sampler { ratio, client_ratio: config.client_trace_ratio.unwrap_or(ratio) };
        let queue = telemetry::trace::install(sampler).context("tracing is already enabled")?;
        let collector = Collector { http: Plain::new(Arc::new(net::OsNet)), url, headers };
        tasks.spawn("export", export(queue, collector, world, tasks.stopping()));
        Ok(Self(tasks))
    }

    /// Exports the remaining spans, within a time limit.
    pub(crate) async fn stop(self) {
        self.0.stop(FLUSH_TIMEOUT).await;
    }
}

fn read_headers(path: &Path) -> anyhow::Result<HeaderMap> {
    let file = path.display();
    let text = config::text::read(path).with_context(|| format!("cannot read {file}"))?;
    let parse = |line: &str| -> Option<(HeaderName, HeaderValue)> {
        let (name, value) = line.split_once(':')?;
        Some((name.parse().ok()?, value.trim().parse().ok()?))
    };
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let headers: Option<HeaderMap> = lines.map(parse).collect();
    headers.with_context(|| format!("{file}: every line must have the form `Name: value`"))
}

async fn export(
    mut queue: mpsc::Receiver<Box<SpanData>>,
    collector: Collector,
    world: Arc<World>,
    stopping: CancellationToken,
) {
    let (mut batch, mut is_failing) = (Vec::new(), false);
    loop {
        let count = tokio::select! {
            biased;
            count = queue.recv_many(&mut batch, BATCH_SPANS) => count,
            () = stopping.cancelled() => return,
        };
        let body = encode::request(batch.drain(..).map(|span| *span), &world);
        let result = collector.send(body).await;
        match &result {
            Err(error) if !is_failing => tracing::warn!(%error, "failed to export spans"),
            Ok(()) if is_failing => tracing::info!("span export has recovered"),
            Ok(()) | Err(_) => {}
        }
        is_failing = result.is_err();
        let outcome = if is_failing { "failed" } else { "exported" };
        metrics::counter!("hearth_spans_total", "outcome" => outcome).increment(count as u64);
        if queue.len() < BATCH_SPANS {
            stopping.run_until_cancelled(sleep(BATCH_INTERVAL)).await;
        }
    }
}

struct Collector {
    http: Plain,
    url: Uri,
    headers: HeaderMap,
}

impl Collector {
    /// Sends a batch, and retries the failures that the OTLP specification defines as temporary.
    async fn send(&self, body: Bytes) -> Result<(), String> {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let (error, retry_after) = match timeout(REQUEST_TIMEOUT, self.post(body.clone())).await
            {
                Ok(Ok(head)) if head.status.is_success() => return Ok(()),
                Ok(Ok(head)) if matches!(head.status.as_u16(), 429 | 502..=504) => {
                    (head.status.to_string(), service::egress::retry_after(&head.headers))
                }
                Ok(Ok(head)) => return Err(head.status.to_string()),
                Ok(Err(error)) => (error, None),
                Err(_) => ("the request timed out".to_owned(), None),
            };
            let delay = delays.next().ok_or(error)?;
            sleep(retry_after.unwrap_or(delay).min(RETRY_AFTER_MAX)).await;
        }
    }

    async fn post(&self, body: Bytes) -> Result<http::response::Parts, String> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.url.clone();
        *request.headers_mut() = self.headers.clone();
        let (head, body) = self.http.send(request).await?.into_parts();
        // The body is read only so that the connection can be reused.
        _ = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        Ok(head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_collector_url_may_omit_the_path_of_traces() {
        let parse = |text: &str| text.parse::<Endpoint>().ok().map(|url| url.0.to_string());
        for text in ["http://c:4318", "http://c:4318/", "http://c:4318/v1/traces"] {
            assert_eq!(parse(text).unwrap(), "http://c:4318/v1/traces");
        }
        assert_eq!(parse("https://c/otlp").unwrap(), "https://c/otlp/v1/traces");
        assert_eq!(["c:4318", "grpc://c", "http://a:b@c"].map(parse), [None, None, None]);
    }

    #[test]
    fn a_ratio_outside_zero_to_one_is_rejected() {
        for (text, is_valid) in [("1", true), ("0.5", true), ("1.5", false), ("nan", false)] {
            assert_eq!(parse_ratio(text).is_ok(), is_valid, "{text}");
            let section = config::parse(&format!("trace_ratio = {text}"), |it| it.read::<Config>());
            assert_eq!(section.is_ok(), is_valid, "{text}");
        }
    }
}
