//! A blocking node and a blocking client, for programs without an async runtime and for other languages. Any
//! number of threads can use them at the same time.
//!
//! [`Node`] runs in this process. [`Client`] connects to other nodes. Both implement [`Store`],
//! [`JsonStore`], [`Locks`] and [`Cluster`].

mod mailbox;
mod node;
mod node_traits;
pub mod queue;
mod replicated;

pub use mailbox::Mailbox;
pub use node::{Node, STOP};
pub use node_traits::watch_request;
pub use raft_client::blocking::*;
pub use replicated::{AppClient, Replicated};

#[cfg(test)]
mod tests;
