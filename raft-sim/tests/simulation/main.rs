//! Tests the simulator, in one executable, because each one takes long to link.

mod custom_machine;
mod determinism;
mod elections;
mod recorded_history;
mod seeds;
