//! Causes the fault of every runbook under a real Prometheus and Alertmanager, which run the files
//! in `deploy/prometheus` with shortened durations. `tests/soak alerts` runs these tests.

mod clocks;
mod deployment;
mod local;
mod monitor;
mod receiver;
