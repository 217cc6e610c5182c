//! Tests running nodes through the public API, in one executable, because each one takes long to link.
//! `tests/log.rs` has its own, because it installs the global log subscriber.
#![expect(clippy::unwrap_used, reason = "in a test a panic is the message")]

mod availability;
mod changes;
mod client;
mod common;
mod dashboard;
mod features;
mod http;
mod json;
mod lock;
mod queue;
mod startup;
mod store;
