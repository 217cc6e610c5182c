//! The API of an embedded node: async calls with exactly-once writes, typed calls for a Rust type, and test
//! clusters.

mod backend;
mod compat;
mod local_client;
pub(crate) mod replicated;
mod session;
pub mod testing;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use local_client::{LocalClient, document, parse_key};
pub(crate) use raft_client::store::backend::{MAX_TIMEOUT, Options};
pub use session::Session;
