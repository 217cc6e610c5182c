//! What a node serves on its port: the HTTP API, etcd's API and the dashboard.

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
mod start;
pub(crate) mod store_json;
