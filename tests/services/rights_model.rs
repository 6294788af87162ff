//! A model-based test of who may do and see what. See `docs/internals/testing.md`.
//!
//! The model is written from the protocol reference, and must not use the server's rules.

// The model, without I/O.
mod coverage;
mod deliveries;
mod effects;
mod events;
mod facts;
mod operation;
mod plan;
mod rules;
mod state;
mod views;

// The driver, without rules.
mod client;
mod observe;
mod parse;
mod perform;
mod run;
mod session;
mod testbed;

use futures_util::{StreamExt as _, stream};
use hearth_stories::push::Receivers;

use coverage::Coverage;
use testbed::Testbed;

const FRESH_SEEDS: u64 = 500;
/// Each seed has its own tenant, and even an idle tenant costs processor time.
const SEEDS_PER_MESH: usize = 48;
/// A seed spends most of its time waiting for pushes and for the search index.
const CONCURRENT_SEEDS: usize = 16;

#[tokio::test]
async fn every_output_matches_the_model_on_fixed_seeds() {
    let Some(receivers) = Receivers::start(&[]) else { return };
    check(&coverage::covering_seeds(), &receivers).await.assert_complete();
}

#[tokio::test]
#[ignore = "soak: rights"]
async fn every_output_matches_the_model_on_fresh_seeds() {
    let Some(receivers) = Receivers::start(&[]) else { return };
    let count = std::env::var("HEARTH_RIGHTS_SEEDS").map_or(FRESH_SEEDS, |it| it.parse().unwrap());
    let first = hearth_stories::seed();
    let seeds: Vec<u64> = (first..first + count).collect();
    let coverage = check(&seeds, &receivers).await;
    // Fewer seeds can miss a rare case by chance.
    if count >= FRESH_SEEDS {
        coverage.assert_complete();
    }
}

/// Runs all seeds, and panics if any of them fails.
async fn check(seeds: &[u64], receivers: &Receivers) -> Coverage {
    let mut coverage = Coverage::default();
    println!("seeds: {seeds:?}");
    let mut failed = Vec::new();
    for seeds in seeds.chunks(SEEDS_PER_MESH) {
        let testbed = Testbed::start(seeds, receivers).await;
        let runs = seeds.iter().map(|seed| Box::pin(run::run(&testbed, *seed)));
        let mut runs = stream::iter(runs).buffer_unordered(CONCURRENT_SEEDS);
        while let Some(result) = runs.next().await {
            match result {
                Ok(covered) => coverage.merge(&covered),
                Err(run::Failure { seed, transcript }) => {
                    println!("HEARTH_SEED={seed} HEARTH_RIGHTS_SEEDS=1 tests/soak rights");
                    println!("{transcript}\n");
                    failed.push(seed);
                }
            }
        }
    }
    assert!(failed.is_empty(), "the mesh differs from the model with the seeds {failed:?}");
    println!("{} seeds passed: {coverage:#?}", seeds.len());
    coverage
}
