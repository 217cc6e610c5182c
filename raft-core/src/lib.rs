//! The Raft replica without input or output: events go in, actions come out.
//!
//! Begin with [`consensus`]: its table names the file for each rule of Raft, and the scenarios in
//! `tests/scenarios/` show the rules at work. Then read [`replica`], which connects the rules with the disk,
//! the state machine and the clients.
//!
//! | module | has |
//! | --- | --- |
//! | [`consensus`] | the rules of Raft |
//! | [`replica`] | the events that a server takes, and the actions that it returns |
//! | [`message`] | what servers send to each other |
//! | [`types`], [`entry`] | terms, indexes and ids; the entries of the log |
//! | [`members`] | the members of a cluster, and how they may change |
//! | [`log`], [`snapshot`] | the files on disk: formats, checksums, recovery after a crash |
//! | [`disk`] | the operations on these files, as plain data |
//! | [`run`] | how the others notice that a disk went back in time |
//! | [`state_machine`] | the interface to the replicated state |
//! | [`kv`] | the key-value store: keys, values, commands, transactions, leases |
//! | [`access`] | access tokens |
//! | [`outcome`], [`task`], [`notice`] | results of commands; operators' tasks; events that operators see |
//! | [`record`] | recordings of a replica's events, and their replay |
//! | [`describe`] | messages, events, actions and log entries in words |
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

pub mod access;
mod checksum;
pub mod consensus;
pub mod describe;
pub mod disk;
pub mod encoding;
pub mod entry;
mod hash;
pub mod kv;
pub mod log;
pub mod members;
pub mod message;
pub mod notice;
pub mod outcome;
pub mod record;
pub mod replica;
pub mod run;
pub mod snapshot;
pub mod state_machine;
pub mod task;
pub mod types;

// Another name of the same module, for programs that use it.
#[doc(hidden)]
pub use describe as story;
