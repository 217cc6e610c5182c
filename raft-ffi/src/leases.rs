//! Leases: keys that end unless their owner keeps them alive.

use raft_node::blocking::Request;
use serde_json::Value;

use crate::both::both;
use crate::handle::Handle;
use crate::output::Out;
use crate::problem::Outcome;
use crate::requests::Answer;

both!(
    /// Creates a lease. Once it has not been kept for `ttl_ms` milliseconds, it ends, and the cluster deletes
    /// all keys that were set with it. So a key can show that its owner is alive.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `*lease` receives the
    /// lease, or 0 on failure. It belongs to the cluster: any client or node can use it.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `lease` is NULL or may be written to.
    fn lease_grant(handle: &dyn Handle, ttl_ms: u64, timeout_ms: u32, lease: Out<u64>) -> Outcome {
        lease.require("the lease")?;
        let json = format!("{{\"ttl_ms\":{ttl_ms}}}");
        let answer = Answer::to(handle, Request::Post { path: "/api/leases", json: &json }, timeout_ms)?;
        lease.set(answer.field("lease", Value::as_u64)?);
        Ok(())
    }

    /// Gives a lease its full time again. Returns RAFT_LEASE_NOT_FOUND if it has ended. Call this about three
    /// times in the time of the lease.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed.
    fn lease_keep(handle: &dyn Handle, lease: u64, timeout_ms: u32) -> Outcome {
        let path = format!("/api/leases/{lease}/keep");
        Answer::to(handle, Request::Post { path: &path, json: "" }, timeout_ms).map(drop)
    }

    /// Ends a lease at once, and deletes all keys that were set with it. Returns RAFT_LEASE_NOT_FOUND if it
    /// has ended already.
    ///
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `count` receives the
    /// number of deleted keys, or 0 on failure; may be NULL.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `count` is NULL or may be written to.
    fn lease_revoke(handle: &dyn Handle, lease: u64, timeout_ms: u32, count: Out<u64>) -> Outcome {
        let path = format!("/api/leases/{lease}");
        let answer = Answer::to(handle, Request::Delete { path: &path }, timeout_ms)?;
        count.set(answer.field("count", Value::as_u64)?);
        Ok(())
    }
);
