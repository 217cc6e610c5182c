//! Transactions and listings, in the JSON of the HTTP API.

use std::ffi::c_char;

use raft_node::blocking::Request;

use crate::both::both;
use crate::consistency;
use crate::handle::Handle;
use crate::input::{self, QUERY, TRANSACTION, Text};
use crate::output::Out;
use crate::problem::Outcome;

both!(
    /// Executes a transaction: several operations at one revision, which depend on conditions. It is executed
    /// only once, even if it has to be sent several times.
    ///
    /// `json`: the body of POST /api/txn, such as
    /// {"if":[{"key":"a","value":1}],"then":[{"set":{"key":"a","value":2}}],"else":[{"get":{"key":"a"}}]}.
    /// `timeout_ms`: the longest time that the call may take; 0 for the node's default. `*answer` receives
    /// the answer of POST /api/txn, to be freed with raft_string_free(), or NULL on failure. Its field
    /// `succeeded` tells whether the conditions held. The call returns RAFT_OK in both cases.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `json` is NULL or a NUL-terminated text;
    /// `answer` is NULL or may be written to.
    fn txn(handle: &dyn Handle, json: Text, timeout_ms: u32, answer: Out<*mut c_char>) -> Outcome {
        answer.require("the answer")?;
        let request = Request::Post { path: "/api/txn", json: json.read(TRANSACTION)? };
        answer.give_text(handle.cluster()?.request(request, input::call(timeout_ms))?, "the answer")
    }

    /// Reads keys with their values and revisions: those that start with a prefix, or those of a range, in
    /// order, in pages, or as they were at an earlier revision. Returns RAFT_COMPACTED if that revision is no
    /// longer known.
    ///
    /// `query`: the query of GET /api/keys, such as "prefix=jobs/&limit=10&order=descending"; "" for all
    /// keys. Write %25, %26 and %2B for the characters %, & and + in a key. `consistency`: a
    /// raft_consistency. `timeout_ms`: the longest time that the call may take; 0 for the node's default.
    /// `*json` receives the answer of GET /api/keys, to be freed with raft_string_free(), or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `query` is NULL or a NUL-terminated text;
    /// `json` is NULL or may be written to.
    fn range(
        handle: &dyn Handle,
        query: Text,
        consistency: u32,
        timeout_ms: u32,
        json: Out<*mut c_char>,
    ) -> Outcome {
        json.require("the JSON text")?;
        let request = Request::Get { path: &format!("/api/keys?{}", query.read(QUERY)?) };
        let call = consistency::call(consistency, timeout_ms)?;
        json.give_text(handle.cluster()?.request(request, call)?, "the answer")
    }
);
