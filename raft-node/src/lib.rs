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

mod access;
mod access_settings;
mod api;
pub mod blocking;
pub mod client;
mod client_protocol;
pub mod config;
pub mod dashboard;
pub mod disk;
mod endpoints;
mod error;
mod failure;
mod features;
mod figures;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod http;
mod inbox;
pub mod leases;
mod limits;
mod lookups;
pub mod machine;
pub mod node;
pub mod offline;
pub mod record;
mod recorder;
mod session;
pub mod settings;
mod sockets;
mod start;
mod store_json;
mod system;
pub mod text;
pub mod threads;
pub mod tls;
mod token;
mod transport;
mod under_way;
pub mod value;
mod watched;

pub use config::Config;
pub use error::{RequestError, StartError};
pub use node::Node;
pub use raft_core as core;
pub use raft_core::kv;
pub use store_json::changes_to_json;
// For `raft-server`, which makes commands from the table. It may change with any release.
#[doc(hidden)]
pub use store_json::operations;
