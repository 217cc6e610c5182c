//! A node as the program around it uses it: async calls whose writes are applied once, typed calls for a Rust
//! type, and clusters for tests.

mod local_client;
mod lock;
pub(crate) mod replicated;
mod session;
pub mod testing;
#[cfg(test)]
mod tests;

pub(crate) use local_client::{LONGEST, LocalClient, Options, document, parse_key};
pub use session::Session;
