//! A small cluster that a test moves step by step, and the scenarios that use it.

pub(crate) mod arguments;
pub(crate) mod cluster;
pub(crate) mod commands;
pub(crate) mod describe;
pub(crate) mod disk;
pub(crate) mod invariants;
/// The simulator's state machine, so that both corrupt memory in the same way.
#[path = "../../../raft-sim/src/recorded_store.rs"]
#[allow(dead_code, reason = "the simulator asks it for more")]
pub(crate) mod machine;
pub(crate) mod members;
pub(crate) mod network;
pub(crate) mod paper_coverage;
pub(crate) mod rng;
pub(crate) mod script;
