//! A running Raft node: threads, files, sockets, the HTTP API, and the client that talks to it.
//!
//! ```no_run
//! use raft_node::Config;
//! use raft_node::blocking::{Call, Node, Store, Value};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // node_0 of the default cluster; node_1 and node_2 run elsewhere.
//! let node = Node::start(Config::new("node_0".parse()?, 12000))?;
//! node.set("limits", Value::Json(r#"{"cpu":2}"#.into()), Call::default())?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Node`] and [`client`] are async. [`blocking`] has both for programs without an async runtime.
#![forbid(unsafe_code)]

// ARCHITECTURE.md says what each module is for, and which others it may import.
mod api;
pub mod blocking;
pub mod client;
pub mod disk;
pub mod machine;
mod network;
pub mod node;
pub mod record;
mod server;
pub mod settings;
mod system;

pub use api::error::{RequestError, StartError};
pub use api::value;
pub use disk::offline;
pub use network::tls;
pub use node::Node;
pub use raft_core as core;
pub use raft_core::kv;
pub use server::dashboard;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use server::fuzzing;
pub use server::store_json::changes_to_json;
// For `raft-server`, which makes commands from the table. It may change with any release.
#[doc(hidden)]
pub use server::store_json::operations;
pub use settings::config::{self, Config};
#[doc(hidden)]
pub use system::log_targets::SHORT_TARGETS;
pub use system::{text, threads};
