//! Replicates a Rust type with Raft. You write the type. You write no log storage, no network and no server:
//! a node brings them, with snapshots, changes of members, TLS, metrics and a dashboard.
//!
//! ```
//! use raft_node::{App, Config, Replicated};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Counter(i64);
//!
//! impl App for Counter {
//!     const NAME: &'static str = "counter";
//!     type Command = i64;
//!     type Answer = i64;
//!     type Question = ();
//!     type Reply = i64;
//!
//!     fn apply(&mut self, add: i64) -> i64 {
//!         self.0 += add;
//!         self.0
//!     }
//!
//!     fn query(&self, (): ()) -> i64 {
//!         self.0
//!     }
//! }
//!
//! // Optional: a node takes about a third more writes than with glibc's allocator.
//! #[global_allocator]
//! static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // One node without a disk. `Config::new("node_0".parse()?, 12000)` is the first of three with one.
//!     let config = Config::for_tests("solo".parse()?);
//!     let counter = Replicated::start(config, Counter::default())?;
//!     assert_eq!(counter.propose(&5).await?, 5);
//!     assert_eq!(counter.query(&()).await?, 5);
//!     println!("{:?} leads", counter.node().leader().leader_id);
//!     counter.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! A member of a real cluster has its peers and a data directory:
//!
//! ```
//! use raft_node::config::{Config, Storage, parse_peers};
//!
//! let mut config = Config::new("a".parse()?, 7300);
//! config.host = "10.0.0.1".into();
//! config.peers = parse_peers("a=10.0.0.1:7300,b=10.0.0.2:7300,c=10.0.0.3:7300")?;
//! config.storage = Storage::Directory("/var/lib/bank".into());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | for | use |
//! | --- | --- |
//! | a type of your own | [`App`] and [`Replicated`] |
//! | tests with several nodes that stop and restart | [`testing`] |
//! | a large state, or commands in your own encoding | [`machine`] |
//! | the built-in key-value store | [`store`], from [`Node::store`] or from a [`client`] |
//! | distributed locks and leader elections | [`lock`] |
//! | programs without an async runtime | [`blocking`] |
//! | your own network and disk | [`raft_core`] |
//!
//! # If you know openraft
//!
//! | openraft | here |
//! | --- | --- |
//! | `RaftLogStorage`, `RaftNetwork`, and a server for its calls | built in: see [`Config`] |
//! | `RaftStateMachine::apply` | [`App::apply`], or [`App::apply_batch`] |
//! | `RaftSnapshotBuilder`, `install_snapshot` | derive `Serialize` and `Deserialize` |
//! | `Raft::new`, `initialize` | [`Replicated::start`], with the same [`Config::peers`] on each node |
//! | `client_write`, `ForwardToLeader` | [`Replicated::propose`] on any node; it is applied once |
//! | `ensure_linearizable`, then a read | [`Replicated::query`] on any node |
//! | `current_leader` | [`Node::leader`] |
//! | `metrics` | [`Node::status`], [`Node::leadership`], and [`Node::metrics`] for Prometheus |
//! | `wait` | [`Node::ready`] |
//! | `add_learner`, `change_membership` | [`Config::join`], or [`Node::change_members`] |
//! | `shutdown` | [`Replicated::stop`] |
#![forbid(unsafe_code)]

// ARCHITECTURE.md says what each module is for, and which others it may import.
mod api;
pub mod blocking;
pub mod disk;
mod embedded;
mod failure;
mod log_targets;
pub mod machine;
pub mod node;
pub mod record;
mod server;
pub mod settings;

pub use api::error::{RequestError, StartError};
pub use disk::offline;
pub use embedded::Session;
pub use embedded::replicated::Replicated;
pub use embedded::testing;
pub use failure::{Failure, FailureCode};
pub use machine::App;
pub use node::Node;
pub use raft_client::{changes_to_json, client, lock, store, text, threads, tls, value};
use raft_client::{network, system};
pub use raft_core as core;
pub use raft_core::kv;
pub use server::dashboard;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use server::fuzzing;
// For `raft-server`. They may change with any release.
#[doc(hidden)]
pub use log_targets::{SHORT_TARGETS, WAITING_FOR_PEERS_SPAN};
#[doc(hidden)]
pub use raft_client::api::rows;
pub use settings::config::{self, Config};
pub use settings::{NodeBuilder, ServerOptions};
