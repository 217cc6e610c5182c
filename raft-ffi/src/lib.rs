//! The C library. It only translates between C and `raft_node::blocking`; all decisions are made there.
//!
//! `tests/header.rs` writes `include/raft.h` from these files and copies the comments, so the comment on a
//! function here is also its documentation for C. All exported functions follow these rules:
//!
//! - They run inside `problem::guard` or `problem::status_of`, so that no panic crosses into C.
//! - They write a safe value to every out-parameter before anything can fail.
//! - They check every length against its limit before they read the memory.
//! - They borrow a handle only during the call. Each type of handle has one function that frees it.
//!
//! The macro `exported!` applies the first two rules. `both!` does the same, and exports a function twice:
//! `fn get` becomes `raft_node_get` and `raft_client_get`.
//!
//! `python-tests/c/test_c_api_misuse.py` checks every function of the header for these rules.

#![allow(non_camel_case_types)]
#![deny(unsafe_op_in_unsafe_fn, clippy::undocumented_unsafe_blocks)]

// In the order in which they appear in the header.
pub mod version;

pub mod status;

pub mod problem;

pub mod consistency;

pub mod node_config;

pub mod node;

pub mod client_config;

pub mod client;

mod store;

mod administration;

pub mod write_options;

mod writes;

mod leases;

pub mod lock;

mod transactions;

pub mod watch;

pub mod machine;

pub mod proposals;

pub mod queue;

pub mod value;

pub mod keys;

pub mod log;

mod background;
mod both;
mod caller;
mod exported;
mod handle;
mod host;
mod hosts;
mod input;
mod output;
mod requests;
