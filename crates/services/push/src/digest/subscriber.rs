//! A user's email address, which is stored only while `settings.email_digest` is on, and the link
//! that turns the setting off.

use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use futures_util::future::join_all;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use service::{Call, Reply};
use tasks::clock::unix_ms;
use wire::command::{Actor, Refusal, UserCommand};
use wire::person::ProfileChange;
use wire::revocation::{Cutoffs, Issued};
use wire::service::{CallHead, EmailClaim, locator, parse_locator};
use wire::{ErrorCode, UserId};

use crate::recipient::Recipient;
use crate::shared::Shared;

const DAY_MS: u64 = 24 * 3_600_000;
/// Only tokens show that an address has changed, so one that no token confirms expires.
const ADDRESS_DAYS: u64 = 30;
/// Maximum number of sources per user. A further one replaces the oldest.
const SOURCES_MAX: usize = 16;

/// An edge's report of one token.
#[derive(Deserialize)]
struct Report {
    #[serde(flatten)]
    claim: EmailClaim,
    /// A hash of the token's issuer, client and `email` scope.
    source: u32,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Subscriber {
    claim: Option<EmailClaim>,
    /// The sources whose tokens have had the claim, newest first. Empty if they are unknown.
    #[serde(default)]
    sources: Vec<u32>,
    /// The day, since the Unix epoch, on which an edge last reported the claim.
    confirmed_day: u64,
    /// The edge that reported the claim.
    pub(super) public_url: String,
    /// Authorizes unsubscribing. It never changes, so the links in old emails keep working.
    secret: String,
}

impl Subscriber {
    pub(super) async fn load(recipient: &Recipient) -> Result<Option<Self>, Refusal> {
        recipient.table.get(EmailClaim::KEY).await
    }

    /// Returns the address, unless it was withdrawn, has expired, or came from a revoked token.
    pub(super) fn address(&self, cutoffs: Option<&Cutoffs>, now_ms: u64) -> Option<&str> {
        let claim = self.claim.as_ref()?;
        let issued = Issued::at(claim.issued_ms);
        let redated = cutoffs.and_then(|it| Some(it.redated(now_ms, it.stand_in_ms(now_ms)?)));
        let is_revoked =
            redated.as_ref().or(cutoffs).is_some_and(|it| it.cause(None, issued).is_some());
        let is_expired = now_ms / DAY_MS > self.confirmed_day + ADDRESS_DAYS;
        claim.address.as_deref().filter(|_| !is_revoked && !is_expired)
    }

    /// Applies a token that has the claim.
    fn confirm(&mut self, Report { claim, source }: &Report, url: &str, now_ms: u64) {
        if !self.sources.contains(source) {
            self.sources.insert(0, *source);
            self.sources.truncate(SOURCES_MAX);
        }
        let is_older = |ms| ms <= claim.issued_ms || conversation::dates::is_future(ms, now_ms);
        if self.claim.as_ref().is_none_or(|stored| is_older(stored.issued_ms)) {
            self.claim = Some(claim.clone());
            self.confirmed_day = now_ms / DAY_MS;
            url.clone_into(&mut self.public_url);
        }
    }

    /// Applies a token that lacks the claim. That is evidence of a removed address only if its
    /// source used to supply one, because the user's other applications may never request it.
    fn withdraw(&mut self, Report { claim, source }: &Report) {
        let Some(stored) = self.claim.as_mut().filter(|it| it.address.is_some()) else { return };
        let is_expected = self.sources.is_empty() || self.sources.contains(source);
        if is_expected && stored.issued_ms < claim.issued_ms {
            *stored = EmailClaim { address: None, issued_ms: claim.issued_ms };
            // A client that has lost the claim for good must not keep overruling the others.
            self.sources.retain(|it| it != source);
        }
    }

    /// Returns the path parameter of the unsubscribe link.
    pub(super) fn ticket(&self, Actor { tenant, user, .. }: &Actor) -> String {
        let user = BASE64URL_NOPAD.encode(user.as_str().as_bytes());
        locator(tenant, None, &format!("{user}.{}", self.secret))
    }
}

/// Handles the call with which an edge reports that the caller has changed the setting.
pub(crate) async fn update(shared: &Arc<Shared>, mut call: Call) -> Result<Reply, Refusal> {
    #[derive(Deserialize)]
    struct Body {
        claim: Option<Report>,
    }
    let Body { claim } = call.json().await?;
    let recipient = Recipient::new(shared.clone(), call.actor()?);
    store(recipient, claim, &call.head.public_url).await?;
    Ok(Reply::empty())
}

/// Handles the call with which an edge reports new tokens, whose addresses may have changed.
pub(crate) async fn note_claims(shared: &Arc<Shared>, mut call: Call) -> Result<Reply, Refusal> {
    #[derive(Deserialize)]
    struct Body {
        claims: Vec<(UserId, Report)>,
        /// The tokens without the claim.
        absent: Vec<(UserId, Report)>,
    }
    let Body { claims, absent } = call.json().await?;
    let head = &call.head;
    if shared.mailer(&head.tenant).is_none() {
        return Ok(Reply::empty());
    }
    let recipient = |user: UserId| {
        Recipient::new(shared.clone(), Actor { tenant: head.tenant.clone(), user, device: None })
    };
    // Claims go first, because they determine which absences count.
    let stores =
        claims.into_iter().map(|(user, it)| store(recipient(user), Some(it), &head.public_url));
    let stored = join_all(stores).await;
    let withdrawals = absent.into_iter().map(|(user, it)| note_absence(recipient(user), it));
    let withdrawn = join_all(withdrawals).await;
    stored.into_iter().chain(withdrawn).collect::<Result<(), _>>()?;
    Ok(Reply::empty())
}

/// Handles `GET /v1/unsubscribe/{ticket}`. It changes nothing, because mail scanners follow links.
pub(crate) async fn form(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    verify(shared, &call.head).await?;
    Ok(page(
        "<p>Stop receiving emails about unread messages?</p><form method=\"post\">\
         <button name=\"List-Unsubscribe\" value=\"One-Click\">Unsubscribe</button></form>",
    ))
}

/// Handles `POST /v1/unsubscribe/{ticket}`.
pub(crate) async fn unsubscribe(shared: &Arc<Shared>, call: Call) -> Result<Reply, Refusal> {
    let recipient = verify(shared, &call.head).await?;
    if recipient.private().await?.settings.email_digest {
        let (context, actor) = (&shared.context, recipient.actor.clone());
        let stream = context.world.user_stream_id(&actor.tenant, &actor.user);
        let change = ProfileChange { email_digest: Some(false), ..ProfileChange::default() };
        let command = UserCommand::ChangeProfile(change);
        context.command(stream.ok_or_else(unknown_link)?, actor, command).await?;
    }
    store(recipient, None, "").await?;
    Ok(page("<p>You are unsubscribed. You can turn the emails on again in your settings.</p>"))
}

/// Stores the address if the setting is on, and removes it otherwise.
async fn store(recipient: Recipient, claim: Option<Report>, url: &str) -> Result<(), Refusal> {
    let is_on = recipient.private().await?.settings.email_digest;
    let claim = claim.filter(|_| is_on);
    if claim.is_some() && Subscriber::load(&recipient).await?.is_none() {
        recipient.shared.rosters.add(&recipient.actor.tenant, &recipient.actor.user).await?;
    }
    let update = |mut stored: Option<Subscriber>| {
        if let Some(claim) = &claim {
            let new = || Subscriber {
                secret: BASE64URL_NOPAD.encode(&rand::random::<[u8; 18]>()),
                ..Subscriber::default()
            };
            stored.get_or_insert_with(new).confirm(claim, url, unix_ms());
        } else if !is_on && let Some(stored) = &mut stored {
            stored.claim = None;
        }
        Ok(stored)
    };
    recipient.table.update(EmailClaim::KEY, update).await.map(drop)
}

async fn note_absence(recipient: Recipient, report: Report) -> Result<(), Refusal> {
    let update = |mut stored: Option<Subscriber>| {
        if let Some(stored) = &mut stored {
            stored.withdraw(&report);
        }
        Ok(stored)
    };
    recipient.table.update(EmailClaim::KEY, update).await.map(drop)
}

async fn verify(shared: &Arc<Shared>, head: &CallHead) -> Result<Recipient, Refusal> {
    let parsed = head.path.first().and_then(|ticket| parse_ticket(ticket));
    let (user, secret) = parsed.ok_or_else(unknown_link)?;
    let actor = Actor { tenant: head.tenant.clone(), user, device: None };
    let recipient = Recipient::new(shared.clone(), actor);
    let subscriber = Subscriber::load(&recipient).await?.ok_or_else(unknown_link)?;
    // Comparing hashes keeps the timing independent of the secret.
    let [given, stored] =
        [secret, subscriber.secret.as_str()].map(|it| digest(&SHA256, it.as_bytes()));
    if given.as_ref() == stored.as_ref() { Ok(recipient) } else { Err(unknown_link()) }
}

fn parse_ticket(ticket: &str) -> Option<(UserId, &str)> {
    let (user, secret) = parse_locator(ticket)?.2.split_once('.')?;
    let user = String::from_utf8(BASE64URL_NOPAD.decode(user.as_bytes()).ok()?).ok()?;
    Some((UserId::new(user).ok()?, secret))
}

fn unknown_link() -> Refusal {
    Refusal::new(ErrorCode::NotFound, "no such unsubscribe link")
}

fn page(content: &str) -> Reply {
    let html = format!(
        "<!doctype html><html lang=\"en\"><title>Email digests</title>\
         <meta name=\"viewport\" content=\"width=device-width\">\
         <meta name=\"color-scheme\" content=\"light dark\">\
         <main><h1>Email digests</h1>{content}</main></html>"
    );
    let policy = "default-src 'none'; form-action 'self'; frame-ancestors 'none'";
    Reply::stream(200, service::body(html))
        .header("content-type", "text/html; charset=utf-8")
        .header("content-security-policy", policy)
        .header("cache-control", "no-store")
}

#[cfg(test)]
mod tests {
    use wire::Subject;
    use wire::revocation::TokenRevocation;

    use super::*;
    use crate::fixtures::user;

    #[test]
    fn only_a_newer_token_of_a_client_that_supplied_the_address_withdraws_it() {
        let (web, phone, script) = (1, 2, 3);
        let mut bob = Subscriber::default();
        for (source, issued_ms, has_claim, is_mailed) in [
            (web, 20, true, true),
            (phone, 10, true, true),
            (script, 30, false, true),
            (web, 19, false, true),
            (phone, 40, false, false),
            (web, 20, true, false),
            (web, 50, true, true),
            (phone, 60, false, true),
        ] {
            let address = has_claim.then(|| "bob@example.org".to_owned());
            let report = Report { claim: EmailClaim { address, issued_ms }, source };
            if has_claim {
                bob.confirm(&report, "", 0);
            } else {
                bob.withdraw(&report);
            }
            assert_eq!(bob.address(None, 0).is_some(), is_mailed, "{source} at {issued_ms}");
        }
    }

    #[test]
    fn an_address_ends_with_a_sign_out_or_after_thirty_days_without_a_token() {
        let claim = Some(EmailClaim { address: Some("bob@example.org".into()), issued_ms: 5 });
        let bob = Subscriber { claim, ..Subscriber::default() };
        assert_eq!([30, 31].map(|days| bob.address(None, days * DAY_MS).is_some()), [true, false]);
        let subject = Subject::of(&"demo".parse().unwrap(), &user("bob"));
        let ahead = |ts_ms| {
            let mut revocation = TokenRevocation::new(subject.clone(), None, DAY_MS);
            revocation.stand_in = Some(wire::revocation::StandIn { generation: 1, ts_ms });
            Cutoffs::from(revocation)
        };
        assert_eq!([5, 6].map(|ms| bob.address(Some(&ahead(ms)), 9).is_some()), [true, false]);
        let signed_out = |at_ms| Cutoffs::from(TokenRevocation::new(subject.clone(), None, at_ms));
        assert_eq!([5, 6].map(|ms| bob.address(Some(&signed_out(ms)), 9).is_some()), [true, false]);
    }
}
