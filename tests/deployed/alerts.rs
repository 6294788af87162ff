//! Causes the fault of every runbook under a real Prometheus and Alertmanager, which run the files
//! in `deploy/prometheus` with shortened durations. `tests/soak alerts` runs these tests.

#[path = "alerts/deployment.rs"]
mod deployment;
#[path = "alerts/local.rs"]
mod local;
#[path = "alerts/monitor.rs"]
mod monitor;
#[path = "alerts/receiver.rs"]
mod receiver;
