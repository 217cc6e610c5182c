//! Requests a page of a Python object's data.

use bytes::Bytes;
use hyper::Method;

use super::api_request::ApiRequest;
use super::{ApiResponse, Client, ClientError, JSON, encoded, wire};

impl Client {
    /// Sends `POST /api/inspect` with this body, to the member `node` or to any.
    ///
    /// # Errors
    /// See [`ClientError`]; `InvalidInput` if no such member responds, or the node's release is too old.
    #[doc(hidden)]
    pub async fn inspect(
        &self,
        on: Option<&str>,
        node: Option<&str>,
        body: Bytes,
    ) -> Result<ApiResponse, ClientError> {
        let mut target = format!("/api/inspect?consistency={}", wire::consistency(self.consistency));
        target.extend(on.map(|name| format!("&on={}", encoded(name))));
        target.extend(node.map(|id| format!("&node_id={}", encoded(id))));
        let client = if let Some(id) = node { self.only_member(id).await? } else { self.clone() };
        match client.send(&ApiRequest::new(Method::POST, target, Some(JSON), body)).await {
            Err(ClientError::Problem { status: 404, .. }) => Err(ClientError::InvalidInput(format!(
                "{} runs a release before 0.8.0, which cannot show an object's data: choose another node",
                node.unwrap_or("the node that has responded")
            ))),
            result => result,
        }
    }
}
