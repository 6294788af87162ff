//! Times the reads with which a client opens its inbox and a conversation. Every region stores the
//! data, so the control is one round trip to the edge.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use serde_json::{Value, json};
use wire::ConversationId;
use wire::limits::HISTORY_PAGE_DEFAULT;

use crate::path::Path;
use crate::samples::{Samples, ratio};
use crate::target::Tenant;

/// Reads per row. A deployment may be measured with one user, whose request rate is limited.
const READS: usize = 7;
const PAUSE: Duration = Duration::from_millis(25);

/// Returns summary rows for a connected member in each region. `groups` has one group of the
/// strongest durability per home region.
pub(super) async fn measure(
    tenant: &Tenant,
    groups: &[ConversationId],
    path: &Path,
) -> anyhow::Result<Vec<Value>> {
    let names = tenant.region_names();
    let regions = (0..names.len()).map(async |from| {
        let (http, control) = (tenant.http(from, from), Some(path.direct(from, from)));
        let row = |what: &str, home: Option<&str>, (times, items): (Samples, usize)| {
            json!({
                "what": what, "from": names[from], "home": home, "items": items, "n": times.len(),
                "fence": tenant.fence(), "durability": home.map(|_| tenant.strongest()),
                "p50_ms": times.p50(), "network_ms": 0.0,
                "control_p50_ms": control, "ratio_p50": ratio(times.p50(), control),
            })
        };
        let mut rows =
            vec![row("inbox", None, time(async || Ok(http.inbox().await?.len())).await?)];
        for (id, home) in groups.iter().zip(&names) {
            let page = async || {
                Ok(http.history(*id, None, None, HISTORY_PAGE_DEFAULT).await?.messages.len())
            };
            rows.push(row("history page", Some(home), time(page).await?));
        }
        anyhow::Ok(rows)
    });
    Ok(try_join_all(regions).await?.concat())
}

/// Repeats a read. Returns its times and the number of items in the last response.
async fn time(read: impl AsyncFn() -> anyhow::Result<usize>) -> anyhow::Result<(Samples, usize)> {
    let (mut times, mut items) = (Samples::default(), 0);
    for _ in 0..READS {
        tokio::time::sleep(PAUSE).await;
        let started = Instant::now();
        items = read().await?;
        times.record(started.elapsed());
    }
    Ok((times, items))
}
