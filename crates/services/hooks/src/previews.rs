//! Link previews. A node in the tenant's zone [`fetch`]es the page that a message links to and reads
//! its metadata from the [`html`], so that clients never contact the linked site.
//!
//! Every request reads the message on behalf of the caller. A preview is therefore hidden together
//! with its message, and the service is not an open proxy. Previews exist only in a [`cache`].

mod cache;
mod fetch;
mod html;

use std::time::Duration;

use bytes::Bytes;
use linkify::{LinkFinder, LinkKind};
use parking_lot::Mutex;
use serde::Serialize;
use service::pools::{self, Capacity, Exhausted, UserPool, queue};
use service::{Call, Reply, ServiceContext, unexpected_answer};
use tokio::time::Instant;
use url::Url;
use wire::command::{Actor, Answer, Query, Refusal};
use wire::{ConversationId, ZoneId};

use crate::parsers::Parsers;
use crate::rate::RateLimiter;
use crate::{bad_request, names, not_found};
use cache::Responses;
use fetch::{Fetcher, LinkPreviewImage};

/// The requests of a node that are waiting for a linked site.
const WAITING: Capacity = Capacity::new(64).per_tenant(48).per_user(4);
const FETCHES_PER_USER_AND_MINUTE: u32 = 60;
/// A large page is costly to parse, so it counts as one more fetch per multiple of this size.
const BYTES_PER_FETCH: usize = 200 * 1024;
const CACHE_BYTES: usize = 32 * 1024 * 1024;
const FOUND_TTL: Duration = Duration::from_secs(6 * 3_600);
const MISSING_TTL: Duration = Duration::from_secs(300);

/// Response to `GET /v1/conversations/{id}/messages/{seq}/preview`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub(crate) struct LinkPreviewResponse {
    /// Null if the message has no link, or its target is forbidden, unreachable or has no title.
    preview: Option<LinkPreview>,
}

/// A summary of a linked page. The linked site controls its texts, so display them as plain text.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct LinkPreview {
    /// The link in the message, before any redirect.
    url: String,
    title: String,
    description: Option<String>,
    image: Option<LinkPreviewImage>,
}

pub(crate) struct Previews {
    context: ServiceContext,
    is_enabled: bool,
    waiting: UserPool,
    rates: Mutex<RateLimiter>,
    parsers: Parsers,
    responses: Responses,
}

impl Previews {
    pub(crate) fn new(context: ServiceContext, is_enabled: bool) -> Self {
        Self {
            context,
            is_enabled,
            waiting: queue::pool("hooks_previews", UserPool::evicting(WAITING)),
            rates: Mutex::new(RateLimiter::new(FETCHES_PER_USER_AND_MINUTE, "new link previews")),
            parsers: Parsers::new(),
            responses: Responses::new(CACHE_BYTES),
        }
    }

    /// `GET /v1/conversations/{id}/messages/{seq}/preview`
    pub(crate) async fn show(&self, call: Call) -> Result<Reply, Refusal> {
        let actor = call.actor()?;
        let conversation = self.context.conversation(&actor.tenant, call.path(0)?)?;
        let seq = call
            .path(1)?
            .parse()
            .map_err(|_| bad_request("the seq in the path must be a number"))?;
        let link = self.link(&actor, conversation, seq).await?;
        // Invitations and links to messages would all show the title of the web client.
        let own = Url::parse(&call.head.public_url).ok().map(|url| url.origin());
        let zone = conversation.shard.zone;
        let is_wanted =
            |url: &Url| Some(url.origin()) != own && self.fetcher(zone).may_request(url);
        let Some(url) = link.filter(|url| self.is_enabled && is_wanted(url)) else {
            return Ok(Reply::json(200, &LinkPreviewResponse { preview: None }));
        };
        let rejected = |bound| pools::rejected("link_previews", bound);
        let slot = self.waiting.try_acquire(actor.tenant.clone(), actor.user.clone(), 1);
        let slot = slot.map_err(rejected)?;
        // Conversations share no entries, because a fast response would reveal what others link to.
        let key = names::hash(&format!("{conversation} {url}"));
        let load = Box::pin(self.load(&actor, zone, url));
        let body = tokio::select! {
            body = self.responses.get(&actor.tenant, &actor.user, key, load) => body?,
            () = slot.evicted() => return Err(rejected(Exhausted::Total)),
        };
        Ok(Reply::stream(200, service::body(body))
            .revealing(&actor, [conversation])
            .header("content-type", "application/json")
            .header("cache-control", "no-store"))
    }

    pub(crate) fn clear(&self) {
        self.responses.clear();
    }

    async fn link(
        &self,
        reader: &Actor,
        conversation: ConversationId,
        seq: u64,
    ) -> Result<Option<Url>, Refusal> {
        let query = Query::message_at_or_before(seq);
        let page = self.context.query(conversation, Some(reader.clone()), query).await?;
        let Answer::History { messages, .. } = page else { return Err(unexpected_answer()) };
        let message = messages.last().and_then(|last| last.event.message());
        let message = message.filter(|it| it.seq == seq && !it.is_deleted());
        let message = message.ok_or_else(|| not_found("message"))?;
        if self.context.awaits_erasure(&reader.tenant, conversation, &message.sender).await {
            return Err(not_found("message"));
        }
        // The links in an alert may act when they are requested, for example to acknowledge it.
        Ok(message.draft.body.text().filter(|_| !message.sender.is_hook()).and_then(first_link))
    }

    /// Returns the response body, and how long it may be cached.
    async fn load(
        &self,
        reader: &Actor,
        zone: ZoneId,
        url: Url,
    ) -> Result<(Bytes, Duration), Refusal> {
        if let Some(key) = rate_key(reader) {
            self.rates.lock().acquire(&key, Instant::now())?;
        }
        let preview = self.preview(reader, zone, url).await;
        let (outcome, ttl) =
            if preview.is_some() { ("found", FOUND_TTL) } else { ("none", MISSING_TTL) };
        metrics::counter!("hearth_hooks_previews_total", "outcome" => outcome).increment(1);
        let body = serde_json::to_vec(&LinkPreviewResponse { preview });
        Ok((body.expect("plain data in memory always serializes").into(), ttl))
    }

    async fn preview(&self, reader: &Actor, zone: ZoneId, url: Url) -> Option<LinkPreview> {
        let fetcher = self.fetcher(zone);
        let page = fetcher.get(url.clone()).await?;
        if let Some(key) = rate_key(reader) {
            for _ in 0..page.body.len() / BYTES_PER_FETCH {
                self.rates.lock().charge(&key, Instant::now());
            }
        }
        let base = page.url.clone();
        let parse = move || {
            if page.is_html() {
                return (html::metadata(&page.body, &page.content_type), None);
            }
            let image = page.image();
            let name = page.url.path().rsplit('/').next().filter(|_| image.is_some());
            (html::Metadata { title: name.map(str::to_owned), ..Default::default() }, image)
        };
        let (metadata, mut image) =
            self.parsers.run(&reader.tenant, &reader.user, parse).await.ok()?;
        let title = metadata.title?;
        if let Some(source) = metadata.image.and_then(|source| base.join(&source).ok())
            && let Some(file) = fetcher.get(source).await
        {
            image =
                self.parsers.run(&reader.tenant, &reader.user, move || file.image()).await.ok()?;
        }
        Some(LinkPreview { url: url.into(), title, description: metadata.description, image })
    }

    fn fetcher(&self, zone: ZoneId) -> Fetcher<'_> {
        Fetcher { egress: &self.context.egress, zone }
    }
}

/// Returns `None` for a tenant's backend, whose only rate limit is at the edge.
fn rate_key(reader: &Actor) -> Option<String> {
    (!reader.is_backend()).then(|| names::hash(&format!("{}/{}", reader.tenant, reader.user)))
}

/// Returns the first web link that is neither code, nor a link's label, nor in angle brackets.
fn first_link(body: &str) -> Option<Url> {
    let mut finder = LinkFinder::new();
    finder.kinds(&[LinkKind::Url]);
    let lines = body.split("```").step_by(2).flat_map(str::lines);
    let spans = lines.flat_map(|line| line.split('`').step_by(2));
    // Chinese and Japanese have no space between a link and the text after it.
    let spans = spans.flat_map(|span| span.split(['。', '、', '，', '）', '」', '！', '？']));
    spans.flat_map(|span| span.split_inclusive("](")).find_map(|text| {
        let label = text.rfind('[').filter(|_| text.ends_with("]("));
        let text = &text[..label.unwrap_or(text.len())];
        let links = finder.links(text).filter(|link| !text[..link.start()].ends_with('<'));
        links.filter_map(|link| Url::parse(link.as_str()).ok()).find(fetch::is_web)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_link_that_a_reader_can_follow_is_previewed() {
        for body in [
            "See https://a.example/x, or https://b.example.",
            "详见https://a.example/x。谢谢",
            "(**https://a.example/x**)",
            "[https://b.example/](https://a.example/x)",
            "`https://b.example` <https://c.example> ftp://d.example https://a.example/x",
            "```\nhttps://b.example\n```\nhttps://A.example:443/x",
        ] {
            assert_eq!(first_link(body).unwrap().as_str(), "https://a.example/x", "{body}");
        }
    }
}
