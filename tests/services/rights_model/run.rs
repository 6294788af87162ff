//! Runs the plan of one seed on the mesh and on the model, and compares the two after each step.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use hearth_stories::HANG_TIMEOUT;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::coverage::Coverage;
use super::deliveries::Deliveries;
use super::facts::{Difference, Output};
use super::observe::observe;
use super::operation::{Action, Operation};
use super::parse::Ids;
use super::perform::Tenant;
use super::state::{APP, State, User};
use super::testbed::Testbed;
use super::{effects, plan, rules, views};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);

pub(super) struct Failure {
    pub(super) seed: u64,
    /// The operations and the mismatches, in order.
    pub(super) transcript: String,
}

struct Run {
    state: State,
    deliveries: Deliveries,
    coverage: Coverage,
    transcript: Vec<String>,
    /// Outputs that have differed. The run continues without them, so that one fault does not hide
    /// another.
    failed: BTreeSet<Output>,
}

/// The outputs that a step may have changed.
#[derive(Default)]
struct Scope {
    rooms: BTreeSet<usize>,
    actors: BTreeSet<User>,
    is_asynchronous: bool,
}

struct Comparison {
    user: User,
    output: Output,
    observed: Vec<String>,
    difference: Option<Difference>,
}

pub(super) async fn run(testbed: &Testbed<'_>, seed: u64) -> Result<Coverage, Failure> {
    let mut run = Run {
        state: plan::initial_state(seed),
        deliveries: Deliveries::default(),
        coverage: Coverage::default(),
        transcript: Vec::new(),
        failed: BTreeSet::new(),
    };
    let ended = AssertUnwindSafe(Box::pin(run.steps(testbed, seed))).catch_unwind().await;
    match ended {
        Ok(()) if run.failed.is_empty() => return Ok(run.coverage),
        Ok(()) => {}
        Err(panic) => {
            let message = panic.downcast_ref::<String>().map_or("a panic", String::as_str);
            run.transcript.push(format!("  MISMATCH {message}"));
        }
    }
    Err(Failure { seed, transcript: run.transcript.join("\n") })
}

impl Run {
    async fn steps(&mut self, testbed: &Testbed<'_>, seed: u64) {
        self.transcript.push(format!("directory: {}", self.state.has_directory));
        self.transcript.push(format!("users_may: {:?}", self.state.users_may));
        let mut tenant = Tenant::start(testbed, seed).await;
        let steps = plan::steps(seed);
        for (number, step) in (1..).zip(&steps) {
            self.transcript.push(format!("step {number}"));
            let mut scope = Scope::default();
            for (name, operation) in step {
                self.coverage.count_operation(&self.state, name, operation);
                self.apply(&mut tenant, operation, &mut scope).await;
            }
            if number == steps.len() {
                scope.rooms.extend(0..self.state.rooms.len());
                scope.actors.extend(tenant.clients.keys().copied());
            }
            self.compare(&mut tenant, &scope).await;
            self.coverage.count_state(&self.state);
            tenant.ids.erasing = None;
            tenant.clients.values_mut().for_each(Client::forget_offline_users);
        }
    }

    async fn apply(&mut self, tenant: &mut Tenant<'_>, operation: &Operation, scope: &mut Scope) {
        let refusals = rules::refusals(&self.state, operation);
        let expected = if refusals.is_empty() { "ok".to_owned() } else { refusals.join(" or ") };
        self.transcript.push(format!("  {operation}: {expected}"));
        let response = match tenant.perform(operation).await {
            Ok(response) if refusals.is_empty() => response,
            Err(code) if refusals.iter().any(|it| code == *it) => return,
            Ok(_) => panic!("{operation}: expected {expected}, but it was accepted"),
            Err(code) => panic!("{operation}: expected {expected}, but got {code}"),
        };
        Box::pin(tenant.complete(operation, &response)).await;

        let before = self.state.clone();
        effects::apply(&mut self.state, operation);
        if self.state == before {
            return;
        }
        self.deliveries.record(&before, &self.state);
        scope.actors.insert(operation.actor);
        scope.is_asynchronous |= operation.is_asynchronous();
        if let Action::In(room, _) = operation.action {
            scope.rooms.insert(room);
        } else if let Action::Create(..) = operation.action {
            scope.rooms.insert(before.rooms.len());
        } else {
            scope.rooms.extend(0..before.rooms.len());
        }
    }

    async fn compare(&mut self, tenant: &mut Tenant<'_>, scope: &Scope) {
        let (this, ids) = (&*self, &tenant.ids);
        let users = tenant.clients.values_mut().map(|client| this.compare_user(client, ids, scope));
        let comparisons = join_all(users).await;
        for Comparison { user, output, observed, difference } in comparisons.into_iter().flatten() {
            self.coverage.count_facts(output, &observed);
            if let Some(Difference { missing, excess }) = difference {
                self.failed.insert(output);
                self.transcript.push(format!(
                    "  MISMATCH {output:?} of {user}: missing {missing:?}, excess {excess:?}"
                ));
            }
        }
    }

    async fn compare_user(
        &self,
        client: &mut Client<'_>,
        ids: &Ids,
        scope: &Scope,
    ) -> Vec<Comparison> {
        let user = client.user;
        let mut has_timed_out = false;
        let rooms: Vec<usize> = scope.rooms.iter().copied().collect();
        let mut comparisons = Vec::new();
        for output in Output::all(&rooms) {
            // This request is expensive, and the watches cover every user's view of presence.
            if output == Output::RequestedPresence && !scope.actors.contains(user) {
                continue;
            }
            let Some(expected) = views::expected(&self.state, &self.deliveries, user, output)
            else {
                continue;
            };
            // The backend has no live events to wait for.
            let may_lag = scope.is_asynchronous || user == APP || !output.follows_live_events();
            let started = Instant::now();
            loop {
                // After one timeout, the other outputs have had their time too.
                has_timed_out |= started.elapsed() > HANG_TIMEOUT;
                let observed = Box::pin(observe(client, ids, output)).await;
                let difference = expected.difference(&observed);
                if self.failed.contains(&output) {
                    break;
                }
                let is_final = difference.as_ref().is_none_or(|difference| {
                    matches!(output, Output::Stream(_)) && !difference.excess.is_empty()
                });
                if is_final || !may_lag || has_timed_out {
                    comparisons.push(Comparison { user, output, observed, difference });
                    break;
                }
                sleep(POLL_INTERVAL_MIN + started.elapsed() / 2).await;
            }
        }
        comparisons
    }
}
