//! Forwards requests unchanged, for a server between a web page and the cluster.

use raft_common::api::http::ApiResponse;
use raft_common::api::http::ProxyRequest;
use raft_common::api::protocol::lacks_session_and_consistency;

use super::api_request::{ApiRequest, Idempotency};
use super::{Client, ClientError, Token};

impl Client {
    /// The tokens that forwarded requests may carry.
    #[doc(hidden)]
    pub fn own_tokens(&self) -> Vec<Token> {
        self.shared.endpoints.given.iter().flat_map(|endpoint| endpoint.tokens.clone()).collect()
    }

    /// Whether the client identifies itself with a certificate.
    pub fn has_certificate(&self) -> bool {
        self.shared.endpoints.connector.has_client_certificate
    }

    /// Sends a request to one node after another until one responds.
    ///
    /// # Errors
    /// See [`ClientError`].
    #[doc(hidden)]
    pub async fn relay(&self, relay: ProxyRequest) -> Result<ApiResponse, ClientError> {
        let client = self.with_timeout(relay.timeout.unwrap_or(self.timeout));
        if lacks_session_and_consistency(&relay.target) {
            return client.send_admin_bytes(relay.method, relay.target, relay.body).await;
        }
        let request = ApiRequest::new(relay.method, relay.target, relay.content_type, relay.body);
        client
            .send(&ApiRequest { idempotency: relay.write.as_ref().map(Idempotency::Headers), ..request })
            .await
    }
}
