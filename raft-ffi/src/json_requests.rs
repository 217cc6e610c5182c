//! Requests of the HTTP API in JSON: how they are sent, and what C needs of the responses.

use raft_node::blocking::Request;
use serde_json::Value;

use crate::arguments;
use crate::error::CallError;
use crate::handle::Handle;
use crate::status::raft_status::RAFT_PROTOCOL;

/// The fields of a response.
#[derive(Debug)]
pub(crate) struct JsonResponse(Value);

impl JsonResponse {
    /// Sends a request and waits for the response.
    pub(crate) fn fetch(
        handle: &dyn Handle,
        request: Request<'_>,
        timeout_ms: u32,
    ) -> Result<JsonResponse, CallError> {
        let text = handle.cluster()?.request(request, arguments::call(timeout_ms))?;
        let no_json = |error| CallError::new(RAFT_PROTOCOL, format!("the response is not JSON: {error}"));
        serde_json::from_str(&text).map(JsonResponse).map_err(no_json)
    }

    /// Reads a field.
    pub(crate) fn field<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<T, CallError> {
        let missing = || CallError::new(RAFT_PROTOCOL, format!("the response {} has no {name}", self.0));
        self.0.get(name).and_then(read).ok_or_else(missing)
    }
}
