//! What a node serves on its port: the HTTP API and the dashboard.

pub mod dashboard;
pub(crate) mod endpoints;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub(crate) mod http;
mod start;
pub(crate) mod store_json;
