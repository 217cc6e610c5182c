//! Clients of etcd's API. Their calls run through `raft_etcd` on a server, as they do in a node.
//!
//! They write only keys that begin with `w` or `x`, which native clients leave alone. They read and watch all
//! keys.

pub(crate) mod call;
pub(crate) mod call_executor;
pub(crate) mod generator;
pub(crate) mod history_check;
mod model;
pub(crate) mod watcher;
