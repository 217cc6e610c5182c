//! Transactions and listings, in the JSON of the HTTP API.

use std::ffi::c_char;

use raft_node::blocking::{Request, Requests};

use crate::arguments::{self, CStrArg, QUERY, TRANSACTION};
use crate::consistency;
use crate::error::CallResult;
use crate::export_for_node_and_client::export_for_node_and_client;
use crate::handle::Handle;
use crate::out_params::OutParam;

export_for_node_and_client!(
    /// Executes a transaction: several operations at one revision, which depend on conditions. The library's
    /// own retries execute it only once, but a second call executes it again: see "Retries" at the top.
    /// raft_client_commit() does the same without JSON.
    ///
    /// `json`: the body of POST /api/txn, such as
    /// {"if":[{"key":"a","value":1}],"then":[{"set":{"key":"a","value":2}}],"else":[{"get":{"key":"a"}}]}.
    /// `timeout_ms`: the timeout of the call; 0 for the node's default. `*response` receives the response of
    /// POST /api/txn, to be freed with raft_string_free(), or NULL on failure. Its field `succeeded` tells
    /// whether the conditions held. The call returns RAFT_OK in both cases.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `json` is NULL or a NUL-terminated
    /// string; `response` is NULL or may be written to.
    fn txn(
        handle: &dyn Handle,
        json: CStrArg,
        timeout_ms: u32,
        response: OutParam<*mut c_char>,
    ) -> CallResult {
        response.require("the response")?;
        let request = Request::Post { path: "/api/txn", json: json.read(TRANSACTION)? };
        let call = arguments::call(timeout_ms);
        response.set_string(Requests::request(&handle.store()?, request, call)?, "the response")
    }

    /// Superseded by raft_client_list().
    ///
    /// Reads keys with their values and revisions: those that start with a prefix, or those of a range, in
    /// order, in pages, or as they were at an earlier revision. Returns RAFT_COMPACTED if that revision was
    /// compacted. raft_client_list() does the same without JSON.
    ///
    /// `query`: the query of GET /api/keys, such as "prefix=jobs/&limit=10&order=descending"; "" for all
    /// keys. Write %25, %26 and %2B for the characters %, & and + in a key. `consistency`: a
    /// raft_consistency. `timeout_ms`: the timeout of the call; 0 for the node's default. `*json` receives
    /// the response of GET /api/keys, to be freed with raft_string_free(), or NULL on failure.
    ///
    /// Threads: any, at any time.
    ///
    /// # Safety
    /// `node` is NULL, or came from this library and was not freed; `query` is NULL or a NUL-terminated
    /// string; `json` is NULL or may be written to.
    fn range(
        handle: &dyn Handle,
        query: CStrArg,
        consistency: u32,
        timeout_ms: u32,
        json: OutParam<*mut c_char>,
    ) -> CallResult {
        json.require("the JSON text")?;
        let request = Request::Get { path: &format!("/api/keys?{}", query.read(QUERY)?) };
        let call = consistency::call(consistency, timeout_ms)?;
        json.set_string(Requests::request(&handle.store()?, request, call)?, "the response")
    }
);
