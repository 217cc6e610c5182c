//! Tests the built command, in one executable, because each one takes long to link.
#![expect(clippy::unwrap_used, reason = "in a test a panic is the message")]

mod client;
mod cluster;
mod common;
mod node;
mod settings;
mod tokens;
mod usage;
