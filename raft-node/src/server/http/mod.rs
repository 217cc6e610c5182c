//! The parts of HTTP that nodes and the standalone dashboard share.
//!
//! | files | do |
//! | --- | --- |
//! | `server`, `connections`, `slices` | accept connections, limit their number, give each its turn |
//! | `short`, `handler` | serve plain requests, leave the others to hyper, and call the handlers |
//! | `bounds`, `deadlines`, `budget` | limit each request, how slow a client may be, and the memory of all |
//! | `origins` | decides which web pages may use an endpoint |
//! | `body`, `query`, `input`, `json` | read the request |
//! | `reply`, `rows` | write answers, and long lists in parts |
//! | `problem`, `refusal` | write errors, and those of requests that hyper would answer itself |
//! | `tally` | counts and times the answers |

pub(crate) mod body;
pub(crate) mod bounds;
pub(crate) mod budget;
pub(crate) mod connections;
pub(crate) mod deadlines;
pub(crate) mod handler;
pub(crate) mod input;
pub(crate) mod json;
pub(crate) mod origins;
pub(crate) mod problem;
pub(crate) mod query;
mod refusal;
pub(crate) mod reply;
pub(crate) mod rows;
pub(crate) mod server;
mod short;
mod slices;
pub(crate) mod tally;
