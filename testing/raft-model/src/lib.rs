//! A model checker for the real replica.
//!
//! Each state contains real [`raft_core::replica::Replica`]s, each with a log that the real writer wrote to
//! its own simulated disk. After a crash, the real recovery reads that log. The checker (stateright) explores
//! everything that can happen within [`Bounds`]. `docs/internals/testing.md` lists what it leaves out.
//!
//! | file | what it answers |
//! | --- | --- |
//! | `server`, `step_cache` | what does a replica do next? |
//! | `disk`, `persist_before_send` | what would a crash leave? did a server send a message too early? |
//! | `packet` | which messages are in flight? |
//! | `cluster` | which state comes next? |
//! | `rules`, `properties`, `history_variables` | which invariants must hold, and do they? |
//! | `scenario`, `schedule` | where does a scenario begin, and which orders does it try? |
//! | `disk_loss` | what must hold after a wipe or a rollback? |
//! | `server_view` | what do the rules see of a server? |
//! | `symmetry`, `fingerprint` | which states are equal? |
//! | `model`, `report` | what does the checker explore, and what did it find? |
//!
//! A [`Scenario`] runs at the latest cluster version, with all messages of the production protocol. Its
//! fingerprints cover the replica's whole checkpoint and every byte on its disk. Of the reductions below, it
//! uses only those of time and of 64-bit fingerprints.
//!
//! Without a scenario, admitted servers run at the first cluster version, where all orders of messages can be
//! tried. At any moment, any server may reach an election timeout, send a heartbeat, get a command or a read
//! if it leads, or receive a message. Any message may be lost. A crash keeps or loses whole batches that were
//! not synced. Servers introduce themselves at once when a stream opens, and an idle disk is never due to
//! note the commit index.
//!
//! # State space reductions
//!
//! - **Symmetry.** States that differ only in the names of the servers count as one.
//! - **Time.** Every step begins as if all timers had expired: leases are over, no retry waits, and a timeout
//!   may come at any moment. Real clocks allow less than this, and safety must not depend on clocks.
//! - **Fields.** A fingerprint leaves out what no later step depends on. `consensus/model.rs` and
//!   `replica/model.rs` in `raft-core` name every field, so a new one does not compile until its author
//!   decides.
//! - **Pre-votes.** Without `--pre-votes`, a server that may ask for pre-votes gets them at once. That allows
//!   every election that pre-votes allow, and more.
//! - **Obsolete messages**, such as a response to a request of a past term (`Packet::is_obsolete`), are
//!   dropped. `--keep-dead` keeps them, and a test compares the two.
//! - **Messages that change nothing** stay in flight, because delivering them makes no difference.
//! - **Fingerprints** have 64 bits. Two of ten million states share one with a chance of about 3 in a
//!   million.
#![forbid(unsafe_code)]
#![cfg(feature = "checker")]

mod action;
mod bounds;
mod cluster;
mod disk;
mod disk_loss;
mod fingerprint;
mod history_variables;
mod machine;
mod model;
mod packet;
mod persist_before_send;
mod properties;
mod report;
mod rules;
mod scenario;
mod schedule;
mod server;
mod server_view;
mod step_cache;
mod symmetry;

pub use action::{Action, ActionKind, DeliveryOrder};
pub use bounds::{Bounds, Scenario};
pub use cluster::Cluster;
pub use model::ClusterModel;
pub use packet::Packet;
pub use report::{Counterexample, Report, ResourceUsage, run};
pub use rules::{Rule, Violation};
pub use server_view::ServerView;
pub use symmetry::{Permutation, ServerIndex};
