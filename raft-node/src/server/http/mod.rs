//! The parts of HTTP that nodes and the standalone dashboard share.
//!
//! | Files | Responsibility |
//! | --- | --- |
//! | `server`, `connections`, `fair_scheduler` | Accept, limit and schedule connections |
//! | `handler` | Calls the handlers |
//! | `http2`, `multiplexed` | Serve HTTP/2 and our clients' protocol with the same handlers |
//! | `request_limits`, `timeouts` | Limit request sizes and slow clients |
//! | `cors` | Decides which web origins may use an endpoint |
//! | `body`, `query`, `input`, `json` | Parse requests |
//! | `response`, `segments`, `date` | Write responses |
//! | `problem`, `protocol_errors` | Write errors |
//! | `route_metrics` | Counts and times responses |

pub(crate) mod body;
pub(crate) mod connections;
pub(crate) mod cors;
mod date;
mod fair_scheduler;
pub(crate) mod handler;
pub(crate) mod http2;
pub(crate) mod input;
pub(crate) mod json;
mod multiplexed;
pub(crate) mod problem;
mod protocol_errors;
pub(crate) mod query;
pub(crate) mod request_limits;
pub(crate) mod response;
pub(crate) mod route_metrics;
pub(crate) mod segments;
pub(crate) mod server;
pub(crate) mod timeouts;
