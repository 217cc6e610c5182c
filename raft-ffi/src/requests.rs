//! Requests of the HTTP API in JSON: how they are sent, and what C needs of the answers.

use raft_node::blocking::Request;
use serde_json::Value;

use crate::handle::Handle;
use crate::input;
use crate::problem::Problem;
use crate::status::raft_status::RAFT_PROTOCOL;

/// The fields of an answer.
#[derive(Debug)]
pub(crate) struct Answer(Value);

impl Answer {
    /// Sends a request and waits for the answer.
    pub(crate) fn to(handle: &dyn Handle, request: Request<'_>, timeout_ms: u32) -> Result<Answer, Problem> {
        let text = handle.cluster()?.request(request, input::call(timeout_ms))?;
        let no_json = |error| Problem::new(RAFT_PROTOCOL, format!("the answer is not JSON: {error}"));
        serde_json::from_str(&text).map(Answer).map_err(no_json)
    }

    /// Reads a field.
    pub(crate) fn field<T>(&self, name: &str, read: impl FnOnce(&Value) -> Option<T>) -> Result<T, Problem> {
        let missing = || Problem::new(RAFT_PROTOCOL, format!("the answer {} has no {name}", self.0));
        self.0.get(name).and_then(read).ok_or_else(missing)
    }
}
