//! The size of the store and its limits, which both imports check before they write.

use raft_node::client::{Client, ClientError};
use serde::Deserialize;

/// The response of `GET /api/quota`.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Quota {
    pub(crate) keys: usize,
    pub(crate) max_keys: Option<usize>,
    pub(crate) bytes: usize,
    pub(crate) max_bytes: Option<usize>,
}

impl Quota {
    /// Returns the store's quota, or `None` if the node refuses the request.
    ///
    /// # Errors
    /// When no node responds.
    pub(crate) async fn read(client: &Client) -> Result<Option<Quota>, ClientError> {
        let document = match client.document("/api/quota").await {
            Err(ClientError::Problem { .. }) => return Ok(None),
            document => document?,
        };
        serde_json::from_str(&document).map(Some).map_err(|error| ClientError::Protocol {
            endpoint: "the server".to_owned(),
            detail: format!("its response cannot be parsed: {error}"),
        })
    }
}
