//! The request and result types of handlers that are independent of HTTP.

use std::borrow::Cow;

use bytes::Bytes;
use raft_common::api::protocol::percent::{self, Plus};
use serde::{Deserialize, Serialize};

use crate::api::error::RequestError;
use crate::node::{AuthorizedNode, SessionStep, WriteOptions};
use crate::server::http::json;
use crate::server::http::query::{Param, Query};

/// A JSON document, or why there is none.
pub(crate) type JsonResult = Result<Vec<u8>, RequestError>;

/// A request whose query is parsed and whose body has arrived.
pub(crate) struct JsonRequest<'a> {
    /// The node, with the rights of the caller.
    pub(super) node: &'a AuthorizedNode,
    /// The parameter in the path, still percent-encoded. Empty if the path has none.
    pub(super) named: &'a str,
    pub(super) query: Query,
    /// Empty if the endpoint takes none.
    pub(super) body: Bytes,
    pub(super) session: Option<SessionStep>,
}

impl JsonRequest<'_> {
    pub(super) fn write_options(&self) -> WriteOptions {
        WriteOptions { session: self.session.clone(), timeout: self.query.timeout }
    }

    /// Parses the body. An error names the field and what was expected.
    pub(super) fn parse<'b, T: Deserialize<'b>>(&'b self) -> Result<T, RequestError> {
        json::read(&self.body).map_err(RequestError::Invalid)
    }
}

/// Writes a response.
pub(super) fn document(response: &impl Serialize) -> JsonResult {
    let failed = |error| RequestError::Failed { reason: format!("the answer cannot be written: {error}") };
    serde_json::to_vec(response).map_err(failed)
}

/// Decodes the parameter in a path. Errors call it `what`.
pub(super) fn in_path<'a>(what: &str, named: &'a str) -> Result<Cow<'a, str>, RequestError> {
    percent::decode(named, Plus::Literal)
        .map_err(|error| RequestError::Invalid(format!("the {what} in the path {error}")))
}

/// Returns a key or id that is either in the path or in the query parameter `param`.
pub(super) fn in_path_or_query<'a>(
    what: &str,
    named: &'a str,
    param: Param,
    in_query: Option<&'a str>,
) -> Result<Cow<'a, str>, RequestError> {
    let param = param.name();
    match (in_query, named) {
        (Some(text), "") => Ok(Cow::Borrowed(text)),
        (Some(_), _) => Err(RequestError::Invalid(format!(
            "the {what} is both in the path and in the query parameter {param}: give it once"
        ))),
        (None, "") => Err(RequestError::Invalid(format!(
            "the {what} is empty: put it in the path, or in the query parameter {param}"
        ))),
        (None, named) => in_path(what, named),
    }
}
