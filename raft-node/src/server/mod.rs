//! What a node serves on its port: the HTTP API, etcd's API and the dashboard.
//!
//! All protocols admit requests with `Node::admit`, reserve memory in `memory_budget`, and render the error
//! that `RequestError::classify` returns.

pub mod dashboard;
pub(crate) mod endpoints;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(not(feature = "etcd"))]
#[path = "without_etcd.rs"]
mod etcd;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub(crate) mod http;
mod memory_budget;
mod quota;
mod start;
pub(crate) mod store_json;
