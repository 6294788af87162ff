//! Deliberate bugs, which the simulator enables one at a time to prove that its checks can fail.
//! `topology/sim/src/mutant.rs` describes them. Other builds compile them out, so a reader of the
//! product can skip every call of this module.

/// Returns whether the simulator has enabled this mutant.
pub(crate) fn is_active(_name: &str) -> bool {
    fail::fail_point!(_name, |_| true);
    false
}
