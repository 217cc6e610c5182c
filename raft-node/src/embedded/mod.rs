//! The API of an embedded node: async calls with exactly-once writes, typed calls for a Rust type, and test
//! clusters.

mod local_client;
mod lock;
pub(crate) mod replicated;
mod session;
pub mod testing;
#[cfg(test)]
mod tests;

pub(crate) use local_client::{LocalClient, document, parse_key};
pub(crate) use raft_client::blocking::options::{MAX_TIMEOUT, Options};
pub use session::Session;
