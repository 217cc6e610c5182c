//! The server's side of HTTP/2 (RFC 9113), as far as gRPC needs it. It has no sockets: frames go in, and
//! bytes to send come out.
//!
//! hyper gives each call a task, maps of headers and a share in a lock. A server of hyper that only sends a
//! fixed answer therefore serves fewer calls a second than the whole node does with this module
//! (`testing/bench/README.md`, "etcd's API", has the figures). Here a call is an entry in a map, and
//! all answers share one buffer.
//!
//! | file | does |
//! | --- | --- |
//! | `unsent` | collects the bytes to send |
//! | `frame` | reads and writes frames |
//! | `fields`, `huffman` | read and write headers (RFC 7541) |
//! | `connection` | keeps the streams, and sends as much as the client's windows allow |

mod connection;
mod fields;
mod frame;
mod huffman;
#[cfg(test)]
mod tests;
mod unsent;

pub(crate) use connection::{Connection, Event, PREFACE};
pub(crate) use fields::{Fields, push_field};
pub(crate) use frame::{Frame, Reason, Violation};
pub(crate) use unsent::Unsent;
