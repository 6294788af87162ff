//! `latency`: measures the time from send to ack and from send to delivery for every route through
//! the mesh.
//!
//! There is one group for each combination of home region, durability and fence mode. Senders in
//! every region send to all groups in turn, in a single open loop, so every route is measured under
//! the same load and noise.

mod cold;
mod neighbours;
mod reads;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::json;
use wire::{ConversationId, Durability};

use super::admin::Traffic;
use super::load::{Flow, Load, Pace, Sends};
use super::options::Latency;
use super::path::{Path, PathProbe};
use super::report::{Column, Matrix, P50, Plot, Report};
use super::samples::{Samples, ratio};
use super::sessions::{Role, Sessions};
use super::target::{Group, Target, Tenant};
use super::{Run, warnings};

const RATE: f64 = 200.0;
const SECONDS: f64 = 30.0;
/// Long enough to use every route a few times, so that links are open and owners have loaded the
/// conversations.
const WARM_UP: Duration = Duration::from_secs(3);
/// Number of sends before the shuffled order repeats.
const SHUFFLED: usize = 8_192;
/// First sends per second: slow enough that they do not wait for each other.
const FIRST_SEND_RATE: f64 = 40.0;

const COLUMNS: &[Column] = &[
    ("fence", "fence"),
    ("durability", "durability"),
    ("home", "home"),
    ("from", "from"),
    ("to", "to"),
    ("ratio_p50", "ratio"),
    ("control_p50_ms", "control"),
    ("p50_ms", "p50"),
    ("p99_ms", "p99"),
    ("p999_ms", "p99.9"),
    ("n", "n"),
    ("ack_ratio_p50", "ack ratio"),
    ("ack_p50_ms", "ack p50"),
    ("ack_p99_ms", "ack p99"),
];

const SUMMARY_COLUMNS: &[Column] = &[
    ("what", "what"),
    ("fence", "fence"),
    ("durability", "durability"),
    ("home", "home"),
    ("from", "from"),
    ("ratio_p50", "ratio"),
    ("control_p50_ms", "control"),
    ("network_ms", "network"),
    ("p50_ms", "p50"),
    ("p90_ms", "p90"),
    ("p99_ms", "p99"),
    ("routes", "routes"),
    ("items", "items"),
    ("n", "n"),
];

/// The route from a sender's region to a group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    tenant: usize,
    durability: Durability,
    home: usize,
    from: usize,
}

#[derive(Default)]
struct Times {
    /// The ack of a sender's first message since the group was created or loaded.
    first_ack: Samples,
    /// The ack of the first message to a group that has history and was just loaded.
    cold_ack: Samples,
    ack: Samples,
    /// Delivery times, indexed by the receiver's region.
    deliver: Vec<Samples>,
    /// The time by which each delivery exceeded its control.
    excess: Samples,
}

#[derive(Default)]
struct Workload {
    flows: Vec<Flow>,
    /// The route of each flow.
    routes: Vec<Route>,
    /// The region of each session.
    regions: Vec<usize>,
    /// Each group with its home region.
    groups: Vec<(ConversationId, usize)>,
}

pub(super) async fn run(
    run: &Run<'_>,
    options: &Latency,
    target: &Target,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (first, tenants) = (target.tenant(), target.tenants.len() as f64);
    let regions = first.regions.len();
    let needed = first.senders_for(run.common.rate.unwrap_or(RATE) / tenants);
    let senders = run.common.senders_or(needed).next_multiple_of(regions);
    let receivers = run.common.receivers_or(1).next_multiple_of(regions);
    let rate = run.common.rate.unwrap_or(RATE.min(first.max_rate(senders) * tenants));
    let duration = run.common.duration_or(SECONDS);
    report.set_load(json!({"rate": rate, "seconds": duration.as_secs_f64(), "senders": senders, "receivers": receivers}));

    run.progress.step("creating groups and sessions");
    let (mut sessions, mut workload) = (Sessions::new(), Workload::default());
    for (index, tenant) in target.tenants.iter().enumerate() {
        workload.add(index, tenant, &mut sessions, senders, receivers).await?;
    }
    if options.reloaded {
        workload.reload(run, target, &mut sessions).await?;
    } else {
        report.note(
            "The groups are newly created. Use --reloaded to measure groups that their owner \
         has loaded from the store.",
        );
    }
    workload.shuffle();
    let probe = PathProbe::new(target, 0..regions).await?;
    let before = probe
        .measure(run, &mut sessions)
        .await
        .context("the control measurement got no response")?;

    let empty = || Times { deliver: vec![Samples::default(); regions], ..Times::default() };
    let mut times: BTreeMap<_, _> = workload.routes.iter().map(|route| (*route, empty())).collect();
    workload.send_first(run, &mut sessions, &mut times, report).await;
    let (pace, traffic) = (Pace::Open { rate }, target.admins.traffic().await);
    let load = Load { name: "latency", flows: &workload.flows, pace, warm_up: WARM_UP, duration };
    let outcome = load.run(run, &mut sessions, |sample| {
        let route = workload.routes[sample.flow];
        let times = times.get_mut(&route).expect("every route has an entry");
        let Some(session) = sample.receiver else { return times.ack.record(sample.latency) };
        let to = workload.regions[session];
        let floor_ms = before.floor([route.from, route.home, to], route.durability);
        times.deliver[to].record(sample.latency);
        times.excess.record(sample.latency.saturating_sub(Duration::from_secs_f64(floor_ms / 1e3)));
    });
    let outcome = outcome.await;
    let traffic = Traffic::per_message(target.admins.traffic().await, traffic, outcome.sent);
    let after = probe.measure(run, &mut sessions).await;

    if let Err(error) = workload.send_cold(run, target, &mut sessions, &mut times, report).await {
        report.note(format!("Cold sends were not measured: {error:#}."));
    }

    report.control_spread(after.as_ref().map(|after| before.spread(after)));
    report.check("latency", &outcome);
    report.warn(
        times.values().map(|times| times.ack.len()).min().and_then(warnings::check_sample_count),
    );
    let path = after.map_or(before.clone(), |after| before.min(&after));
    add_notes(report, first, traffic);
    report.note(probe.note(&path));
    add_rows(report, target, &path, &times);
    add_summary(report, target, &path, &times);
    add_excess(report, target, &times);
    add_plots(report, target, &times);

    let strongest = workload.groups.iter().skip((first.durabilities().len() - 1) * regions);
    let groups: Vec<_> = strongest.take(regions).map(|(id, _)| *id).collect();
    // A longer run also measures more pairs of users.
    let pairs = (duration.as_secs() / 5).clamp(1, 10) as usize;
    measure_users(run, target, &groups, &path, pairs, report).await
}

/// Adds the rows for what users do apart from sending to a group.
async fn measure_users(
    run: &Run<'_>,
    target: &Target,
    groups: &[ConversationId],
    path: &Path,
    pairs: usize,
    report: &mut Report,
) -> anyhow::Result<()> {
    let tenant = target.tenant();
    run.progress.step("reading inboxes and history");
    let rows = run.stop.run_until_cancelled(reads::measure(tenant, groups, path)).await;
    for row in rows.transpose().context("a read failed")?.unwrap_or_default() {
        if row["what"] == "inbox" && row["from"] == tenant.regions[0].name {
            report.add_headline("inbox, p50 ms", &row, P50);
        }
        report.add_summary(SUMMARY_COLUMNS, row);
    }
    // Only a local mesh has any number of new users.
    let Some(local) = &target.local else { return Ok(()) };
    run.progress.step("connecting new users and opening direct conversations");
    let measured = Box::pin(neighbours::measure(tenant, &local.places, path, pairs));
    let rows = run.stop.run_until_cancelled(measured).await;
    for row in rows.transpose().context("a first contact failed")?.unwrap_or_default() {
        report.add_summary(SUMMARY_COLUMNS, row);
    }
    Ok(())
}

fn add_notes(report: &mut Report, tenant: &Tenant, traffic: Option<Traffic>) {
    if tenant.strongest() == Durability::Region {
        report.note(
            "There are no multi-region rows, because they require edges in three regions of \
             one zone.",
        );
    }
    report.note(
        "Times are in milliseconds. The ratio is p50 divided by the control. The control's \
         network time is the physical minimum: from the sender to the home, and on to the \
         receiver, for multi-region by way of a majority of the regions. A summary of several \
         routes is the mean of their p50. With fewer than 1,000 samples, p99.9 is the maximum.",
    );
    if let Some(Traffic { crossings, .. }) = traffic {
        let least = tenant.regions.len() - 1;
        report.note(format!(
            "The feed made {crossings:.2} cross-region transfers per message; the minimum \
             is {least}."
        ));
    }
}

impl Workload {
    /// Creates the groups, sessions and flows for one tenant.
    async fn add(
        &mut self,
        index: usize,
        tenant: &Tenant,
        sessions: &mut Sessions,
        senders: usize,
        receivers: usize,
    ) -> anyhow::Result<()> {
        let members = 0..senders + receivers;
        let mut groups = Vec::new();
        for &durability in tenant.durabilities() {
            let group = |home| Group { home, durability, owner: home, members: members.clone() };
            groups.extend((0..tenant.regions.len()).map(group));
        }
        let ids = tenant.create_groups(&groups).await?;
        let sending =
            sessions.open(&tenant.trust, &tenant.logins(0..senders), Role::Sender).await?;
        sessions.open(&tenant.trust, &tenant.logins(senders..members.end), Role::Receiver).await?;
        self.regions.extend(members.map(|user| tenant.region_of(user)));
        for (&Group { home, durability, .. }, id) in groups.iter().zip(ids) {
            self.groups.push((id, home));
            for session in sending.clone() {
                self.flows.push(Flow {
                    session,
                    sends: Sends::Messages(id.to_string()),
                    receivers,
                });
                self.routes.push(Route {
                    tenant: index,
                    durability,
                    home,
                    from: self.regions[session],
                });
            }
        }
        Ok(())
    }

    /// Sends the first round of the shuffled flows, which has one message for each route.
    async fn send_first(
        &self,
        run: &Run<'_>,
        sessions: &mut Sessions,
        times: &mut BTreeMap<Route, Times>,
        report: &mut Report,
    ) {
        let load = Load {
            name: "first sends",
            flows: &self.flows,
            pace: Pace::Open { rate: FIRST_SEND_RATE },
            warm_up: Duration::ZERO,
            // Ends between the last send of this round and the first of the next.
            duration: Duration::from_secs_f64((times.len() as f64 - 0.5) / FIRST_SEND_RATE),
        };
        let outcome = load.run(run, sessions, |sample| {
            let times = times.get_mut(&self.routes[sample.flow]).expect("every route has an entry");
            if sample.receiver.is_none() {
                times.first_ack.record(sample.latency);
            }
        });
        report.warn(warnings::check_delivery(load.name, &outcome.await));
    }

    /// Repeats the flows in a different order each round. With a fixed order, some routes would
    /// always reach their shard just after another route's commit started, and others never would.
    fn shuffle(&mut self) {
        let rounds = SHUFFLED.div_ceil(self.flows.len());
        let mut order: Vec<_> = (0..rounds).flat_map(|_| 0..self.flows.len()).collect();
        let (mut uses, random) = (BTreeMap::<Route, usize>::new(), RandomState::new());
        // Every route is used once before any route is used again.
        order.sort_by_cached_key(|&flow| {
            let round = *uses.entry(self.routes[flow]).and_modify(|round| *round += 1).or_default();
            (round, random.hash_one((round, flow)))
        });
        let shuffled = order.into_iter().map(|flow| (self.routes[flow], self.flows[flow].clone()));
        (self.routes, self.flows) = shuffled.unzip();
    }
}

fn add_rows(report: &mut Report, target: &Target, path: &Path, times: &BTreeMap<Route, Times>) {
    let mut matrices = BTreeMap::new();
    for (&Route { tenant: index, durability, home, from }, Times { ack, deliver, .. }) in times {
        let tenant = &target.tenants[index];
        let name = |region: usize| tenant.regions[region].name.as_str();
        let control = |to| Some(path.floor([from, home, to], durability));
        let matrix = matrices.entry((index, durability, home)).or_insert_with(|| {
            let title = format!("home {}, {durability}, fence {}", name(home), tenant.fence());
            Matrix::new(title, tenant)
        });
        for (to, deliver) in deliver.iter().enumerate() {
            matrix.set(from, to, deliver.p50(), control(to));
            let row = json!({
                "from": name(from), "to": name(to), "home": name(home),
                "durability": durability, "fence": tenant.fence(), "n": deliver.len(),
                "p50_ms": deliver.p50(), "p99_ms": deliver.p99(), "p999_ms": deliver.quantile(0.999),
                "network_ms": path.distances.floor([from, home, to], durability),
                "control_p50_ms": control(to), "ratio_p50": ratio(deliver.p50(), control(to)),
                "ack_p50_ms": ack.p50(), "ack_p99_ms": ack.p99(), "ack_p999_ms": ack.quantile(0.999),
                "ack_control_p50_ms": control(from), "ack_ratio_p50": ratio(ack.p50(), control(from)),
            });
            report.add_row(COLUMNS, row);
        }
    }
    report.matrices.extend(matrices.into_values());
}

/// Adds the means over all routes, and the ack at each home.
fn add_summary(report: &mut Report, target: &Target, path: &Path, times: &BTreeMap<Route, Times>) {
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for (&Route { tenant, durability, home, from }, times) in times {
        let mut add = |what, region: Option<usize>, to, samples| {
            let routes = rows.entry((tenant, durability, region, what)).or_default();
            routes.push(([from, home, to], samples));
        };
        for (to, samples) in times.deliver.iter().enumerate() {
            add("delivery", None, to, samples);
        }
        add("ack", None, from, &times.ack);
        add("first send", None, from, &times.first_ack);
        if times.cold_ack.p50().is_some() {
            add("cold send", None, from, &times.cold_ack);
        }
        if from == home {
            add("ack at the home", Some(home), home, &times.ack);
        }
    }
    let has_cold_sends = rows.keys().any(|(.., what)| *what == "cold send");
    if has_cold_sends {
        report.note(
            "A cold send is the ack of the first message to a group whose owner has just loaded it \
             from the store, as after a restart.",
        );
    }
    for ((tenant, durability, region, what), routes) in rows {
        let is_headline = tenant == 0
            && !(has_cold_sends && what == "first send")
            && durability == target.tenant().strongest()
            && region.is_none_or(|home| home == 0);
        let tenant = &target.tenants[tenant];
        let mean = |figure: &dyn Fn([usize; 3], &Samples) -> Option<f64>| {
            let figures = routes.iter().map(|(route, samples)| figure(*route, samples));
            Some(figures.sum::<Option<f64>>()? / routes.len() as f64)
        };
        let p50 = mean(&|_, samples| samples.p50());
        let control = mean(&|route, _| Some(path.floor(route, durability)));
        let region = region.map(|region| &tenant.regions[region].name);
        let row = json!({
            "what": what, "fence": tenant.fence(), "durability": durability,
            "home": region, "from": region, "routes": routes.len(),
            "n": routes.iter().map(|(_, samples)| samples.len()).sum::<u64>(),
            "network_ms": mean(&|route, _| Some(path.distances.floor(route, durability))),
            "p50_ms": p50, "control_p50_ms": control, "ratio_p50": ratio(p50, control),
        });
        if is_headline {
            report.add_headline(&format!("{what}, {durability}, p50 ms"), &row, P50);
        }
        report.add_summary(SUMMARY_COLUMNS, row);
    }
}

/// Adds the percentiles of the time above the control, over all routes. They show packet loss,
/// which hardly changes a median.
fn add_excess(report: &mut Report, target: &Target, times: &BTreeMap<Route, Times>) {
    let mut merged = BTreeMap::<_, Samples>::new();
    for (route, times) in times {
        merged.entry((route.tenant, route.durability)).or_default().add(&times.excess);
    }
    for ((tenant, durability), excess) in merged {
        let fence = target.tenants[tenant].fence();
        let (p50, p90, p99) = (excess.p50(), excess.quantile(0.9), excess.p99());
        if let (0, Some(((p50, p90), p99))) = (tenant, p50.zip(p90).zip(p99)) {
            report.note(format!(
                "Deliveries with {durability} durability exceeded their control by {p50:.0} ms at \
                 p50, {p90:.0} ms at p90 and {p99:.0} ms at p99."
            ));
        }
        let row = json!({
            "what": "above the control", "fence": fence, "durability": durability,
            "n": excess.len(), "p50_ms": p50, "p90_ms": p90, "p99_ms": p99,
        });
        report.add_summary(SUMMARY_COLUMNS, row);
    }
}

/// Plots the percentiles for each durability and fence mode, across all routes.
fn add_plots(report: &mut Report, target: &Target, times: &BTreeMap<Route, Times>) {
    let mut merged = BTreeMap::<_, [Samples; 2]>::new();
    for (route, times) in times {
        let name = format!("{}, fence {}", route.durability, target.tenants[route.tenant].fence());
        let [deliver, ack] = merged.entry(name).or_default();
        times.deliver.iter().for_each(|samples| deliver.add(samples));
        ack.add(&times.ack);
    }
    for (index, title) in
        ["Send to deliver, all routes", "Send to ack, all routes"].iter().enumerate()
    {
        let curves = merged.iter().map(|(name, both)| (name.as_str(), &both[index]));
        report.plots.push(Plot::of_percentiles(title, curves));
    }
}
