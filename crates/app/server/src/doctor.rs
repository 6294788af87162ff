//! The checks of `hearth doctor` that a deployed node and the local mesh have in common. They send
//! real requests with the configured credentials, run concurrently, and leave nothing behind.

mod backups;
mod cold;
mod peers;
mod services;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use admin::console::RegionHealth;
use anyhow::{anyhow, ensure};
use auth::Jwks;
use auth::discovery::Metadata;
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, join_all};
use region_cache::{Redis, RedisOptions};
use serde::{Deserialize, Serialize};
use topology::World;
use wire::{RegionId, ZoneId};

pub(crate) use self::backups::check_backup;
pub(crate) use self::cold::{check_cold_history, has_cold_history};
pub(crate) use self::peers::check_peer;
pub(crate) use self::services::check_services;
use crate::assembly::fetch;

/// Timeout of each check.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) const FORMAT_HINT: &str = "see \"Incompatible formats\" in docs/guides/upgrade.md";

pub(crate) const FOUNDING_HINT: &str =
    "correct this before the next start; see docs/guides/world-changes.md";

/// The checks, in the order of the output.
const NAMES: [&str; 12] = [
    "config",
    "node",
    "clocks",
    "certificates",
    "reachability",
    "store",
    "redis",
    "bucket",
    "search",
    "push",
    "issuers",
    "disk",
];

/// The result of a check, or of one of its subjects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Check {
    #[serde(rename = "check")]
    pub(crate) name: String,
    pub(crate) ok: bool,
    pub(crate) detail: String,
    /// Present if the check failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hint: Option<String>,
}

impl Check {
    pub(crate) fn passed(name: &str, detail: impl Display) -> Self {
        let words = format!("{detail:#}");
        let words = words.split(|c: char| c == ' ' || c.is_control()).filter(|it| !it.is_empty());
        let detail = words.collect::<Vec<_>>().join(" ");
        Self { name: name.to_owned(), ok: true, detail, hint: None }
    }

    pub(crate) fn failed(name: &str, detail: impl Display, hint: &str) -> Self {
        Self { ok: false, hint: Some(hint.to_owned()), ..Self::passed(name, detail) }
    }
}

/// Checks that have yet to run.
#[derive(Default)]
pub(crate) struct Checks<'a>(Vec<LocalBoxFuture<'a, Vec<Check>>>);

impl<'a> Checks<'a> {
    pub(crate) fn record(&mut self, check: Check) {
        self.0.push(std::future::ready(vec![check]).boxed_local());
    }

    /// Adds a test that describes the state of `subject`, or fails.
    pub(crate) fn add<T: Display + 'a>(
        &mut self,
        name: &'static str,
        subject: String,
        hint: &'static str,
        test: impl Future<Output = anyhow::Result<T>> + 'a,
    ) {
        let test = Box::pin(test);
        self.add_many(name, subject.clone(), hint, async move {
            let state = test.await?;
            Ok(vec![Check::passed(name, format!("{subject}: {state}"))])
        });
    }

    /// Adds a test with several results. The other arguments describe its failure as a whole.
    pub(crate) fn add_many(
        &mut self,
        name: &'static str,
        subject: String,
        hint: &'static str,
        test: impl Future<Output = anyhow::Result<Vec<Check>>> + 'a,
    ) {
        let test = test.boxed_local();
        self.0.push(Box::pin(async move {
            let result = tokio::time::timeout(TIMEOUT, test).await;
            let result = result.unwrap_or_else(|_| Err(anyhow!("no response within {TIMEOUT:?}")));
            result.unwrap_or_else(|error| vec![Check::failed(name, error.context(subject), hint)])
        }));
    }

    /// Runs all tests and returns one result for each check.
    pub(crate) async fn run(self) -> Vec<Check> {
        let results = join_all(self.0).await.concat();
        NAMES.into_iter().map(|name| summarize(name, &results)).collect()
    }
}

/// Combines the results of one check. If any failed, only those are described.
fn summarize(name: &str, results: &[Check]) -> Check {
    let mut own: Vec<_> = results.iter().filter(|it| it.name == name).collect();
    if own.is_empty() {
        return Check::passed(name, "nothing to check here");
    }
    let ok = own.iter().all(|it| it.ok);
    own.retain(|it| it.ok == ok);
    let detail = join_distinct(own.iter().map(|it| it.detail.as_str()).collect());
    let hints = own.iter().filter_map(|it| it.hint.as_deref()).collect();
    Check { name: name.to_owned(), ok, detail, hint: (!ok).then(|| join_distinct(hints)) }
}

fn join_distinct(mut texts: Vec<&str>) -> String {
    const SHOWN_MAX: usize = 4;
    texts.sort_unstable();
    texts.dedup();
    if texts.len() <= SHOWN_MAX {
        return texts.join("; ");
    }
    format!("{}; and {} more", texts[..SHOWN_MAX].join("; "), texts.len() - SHOWN_MAX)
}

pub(crate) fn check_region_health(health: &RegionHealth, hint: &str) -> Check {
    if health.is_ok() { Check::passed("node", health) } else { Check::failed("node", health, hint) }
}

/// Checks the expiry of a certificate chain, given in Unix seconds. `lifetime_s` is that of its leaf.
pub(crate) fn check_expiry(subject: &str, expires_at: u64, lifetime_s: u64) -> Check {
    /// Fewer days suggest that the renewal has failed.
    const DAYS_MIN: u64 = 14;
    let hint = "find out why it was not renewed: see docs/runbooks/certificate-expiring.md";
    let Some(left) = expires_at.checked_sub(tasks::clock::unix_time().as_secs()) else {
        return Check::failed("certificates", format!("{subject} has expired"), hint);
    };
    let (count, unit) = if left < 86_400 { (left / 3_600, "hour") } else { (left / 86_400, "day") };
    let detail = format!("{subject} expires in {}", control_api::out::pluralize(count, unit));
    // Short-lived certificates are usually renewed when a third of their lifetime is left.
    if left < (DAYS_MIN * 86_400).min(lifetime_s / 4) {
        Check::failed("certificates", detail, hint)
    } else {
        Check::passed("certificates", detail)
    }
}

pub(crate) fn check_redis(
    checks: &mut Checks<'_>,
    region: RegionId,
    servers: BTreeMap<ZoneId, RedisOptions>,
) {
    let hint = "check the address, password and TLS settings, and that the server is a Redis 7 \
                primary with free memory, which allows the commands in docs/guides/redis.md";
    for (zone, options) in servers {
        let subject = format!("{} of zone {}", options.servers.join(", "), options.name);
        checks.add("redis", subject, hint, async move {
            let redis = Redis::new(region, zone, options)?;
            redis.probe().await.map_err(|it| anyhow!(it.0))?;
            Ok(if redis.probe_purge().await.map_err(|it| anyhow!(it.0))? {
                "accepts writes; it is managed, so a purge cannot rewrite its files"
            } else {
                "accepts writes"
            })
        });
    }
}

/// Fetches the keys of the identity providers, as an edge does. The caller must have loaded the keys
/// that the world file specifies.
pub(crate) fn check_issuers<'a>(checks: &mut Checks<'a>, world: &'a World) {
    let hint = "check the URL in [[issuer]], and that this machine can reach it and has CA \
                certificates installed";
    let providers = world.tenants.iter().flat_map(|tenant| &tenant.providers);
    let mut issuers: Vec<_> =
        providers.map(|it| (it.issuer.as_str(), it.jwks.is_some(), it.jwks_url.clone())).collect();
    issuers.sort_unstable();
    issuers.dedup();
    for (issuer, has_keys, jwks_url) in issuers {
        checks.add("issuers", issuer.to_owned(), hint, async move {
            if has_keys {
                return Ok("has configured keys");
            }
            let url = if let Some(url) = jwks_url {
                url
            } else {
                let document =
                    fetch(Metadata::url(issuer)?, None).await.map_err(anyhow::Error::msg)?;
                Metadata::parse(issuer, &document.body)?.jwks_uri
            };
            let document = fetch(url, None).await.map_err(anyhow::Error::msg)?;
            let (keys, _) = Jwks::parse_published(&document.body)?;
            ensure!(!keys.is_empty(), "publishes no usable signing key");
            Ok("publishes signing keys")
        });
    }
}

/// Returns a failed check if the given world file or the saved one contradicts the founding record
/// of a local mesh. A missing file is skipped.
pub(crate) fn check_world_file(
    dir: &std::path::Path,
    given: Option<&std::path::Path>,
) -> Option<Check> {
    let saved = dir.join("world.toml");
    given.into_iter().chain([saved.as_path()]).filter(|file| file.is_file()).find_map(|file| {
        let checked = control_api::discovery::world_text(file).and_then(|text| {
            let world = World::parse(&text).map_err(|errors| anyhow::anyhow!("{errors}"))?;
            crate::founding::directory::check(dir, &world)
        });
        let error = checked.err()?.context(file.display().to_string());
        Some(Check::failed("config", error, FOUNDING_HINT))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_subject_that_hangs_fails_only_its_own_check() {
        let mut checks = Checks::default();
        checks.add("redis", "a".into(), "unused", async { Ok("fine") });
        checks.add("redis", "b".into(), "start it", std::future::pending::<anyhow::Result<u8>>());
        let failed: Vec<_> = checks.run().await.into_iter().filter(|it| !it.ok).collect();
        let expected = r#"[{"check":"redis","ok":false,"detail":"b: no response within 15s","hint":"start it"}]"#;
        assert_eq!(serde_json::to_string(&failed).unwrap(), expected);
    }

    #[test]
    fn a_certificate_fails_two_weeks_before_it_expires() {
        let now = tasks::clock::unix_time().as_secs();
        let times = [now - 1, now + 13 * 86_400, now + 15 * 86_400];
        assert_eq!(times.map(|it| check_expiry("it", it, 90 * 86_400).ok), [false, false, true]);
    }

    #[test]
    fn a_short_lived_certificate_fails_in_the_last_quarter_of_its_lifetime() {
        let now = tasks::clock::unix_time().as_secs();
        let passes = |hours: u64| check_expiry("it", now + hours * 3_600, 86_400).ok;
        assert_eq!([5, 7].map(passes), [false, true]);
    }
}
