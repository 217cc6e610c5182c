//! Tests the public API, in one executable, because each one takes long to build.

mod golden;
mod other_names;
#[path = "../scenario/mod.rs"]
mod scenario;
mod scenarios;
