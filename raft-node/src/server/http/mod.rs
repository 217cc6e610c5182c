//! The parts of HTTP that nodes and the standalone dashboard share.
//!
//! | Files | Responsibility |
//! | --- | --- |
//! | `server`, `connections`, `fair_scheduler` | Accept, limit and schedule connections |
//! | `fast_path`, `handler` | Parse simple requests without hyper, and call the handlers |
//! | `request_limits`, `timeouts`, `memory_budget` | Limit request sizes, slow clients and total memory |
//! | `cors` | Decides which web origins may use an endpoint |
//! | `body`, `query`, `input`, `json` | Parse requests |
//! | `response`, `rows` | Write responses |
//! | `problem`, `protocol_errors` | Write errors |
//! | `route_metrics` | Counts and times responses |

pub(crate) mod body;
pub(crate) mod connections;
pub(crate) mod cors;
mod fair_scheduler;
mod fast_path;
pub(crate) mod handler;
pub(crate) mod input;
pub(crate) mod json;
pub(crate) mod memory_budget;
pub(crate) mod problem;
mod protocol_errors;
pub(crate) mod query;
pub(crate) mod request_limits;
pub(crate) mod response;
pub(crate) mod route_metrics;
pub(crate) mod server;
pub(crate) mod timeouts;
