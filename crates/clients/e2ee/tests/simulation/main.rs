//! Runs many instances of the encryption core against a model of the delivery service, on one
//! thread and without I/O.
//!
//! `HEARTH_SEED` chooses the actions of the random runs. Keys and the delays of jobs come from the
//! operating system, so a failure may take a few runs of its seed to repeat.

#![cfg(test)]

// The environment.
mod client;
mod encoding;
mod machine;
mod random;
mod reports;
mod rogue;
mod server;
mod world;

// One test for each claim of the threat model.
mod approval;
mod authenticity;
mod availability;
mod backup;
mod disruption;
mod limits;
mod recipients;

// The random runs.
mod honest;
mod hostile;
