//! The released traits that [`BlockingStore`](super::BlockingStore) supersedes. They get no new methods.

mod cluster;
mod json;
mod locks;
mod store;

pub use cluster::Cluster;
pub use json::JsonStore;
pub use locks::Locks;
pub use store::Store;
