//! Discovers the members and the leader. A client with one endpoint does not, because that may be a load
//! balancer.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::api_request::ApiRequest;
use super::failover::CallOutcome;
use super::retry_state::RetryState;
use super::{Client, Status, wire};

/// How often the client discovers the leader, so that nodes need not forward its requests.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a call waits for the members at most.
const FIRST_DISCOVERY_TIMEOUT: Duration = Duration::from_millis(500);

impl Client {
    /// Discovers the members before the first write or watch returns. The program may rely on a lease or a
    /// watch from then on, and the given endpoints may be gone before its next call.
    pub(super) async fn await_first_discovery(&self, deadline: Instant) {
        if self.shared.first_discovery.initialized() {
            return;
        }
        let discover = || async {
            if self.uses_discovery() {
                // If this fails, the client retries in the background.
                let end = deadline.min(Instant::now() + FIRST_DISCOVERY_TIMEOUT);
                if timeout_at(end, self.discover()).await.is_ok() {
                    *self.shared.next_discovery.lock() = Instant::now() + DISCOVERY_INTERVAL;
                }
            }
        };
        // Another call may be running the discovery, and may have more time.
        let _ = Box::pin(timeout_at(deadline, self.shared.first_discovery.get_or_init(discover))).await;
    }

    /// Discovers the leader periodically, in the background.
    pub(super) fn discover_in_background(&self) {
        if !self.uses_discovery() {
            return;
        }
        let now = Instant::now();
        {
            let mut next_discovery = self.shared.next_discovery.lock();
            if now < *next_discovery {
                return;
            }
            *next_discovery = now + DISCOVERY_INTERVAL;
        }
        let client = self.clone();
        tokio::spawn(async move { client.discover().await });
    }

    fn uses_discovery(&self) -> bool {
        self.shared.endpoints.given.len() > 1
    }

    /// Asks a node for the members. If the leader is a known endpoint, the client asks it first from now on.
    async fn discover(&self) {
        let endpoints = &self.shared.endpoints;
        let retry = RetryState::new(endpoints, DISCOVERY_INTERVAL);
        let outcome = endpoints.call(&ApiRequest::report("/api/status"), &retry).await;
        let Ok(CallOutcome::Response(response)) = outcome else { return };
        let Ok(status) = wire::report::<Status>(&response) else { return };
        if status.leader_id.is_some() && !status.members.is_empty() {
            endpoints.learn(status.members.iter().map(|member| member.address.as_str()));
        }
        if let Some(position) = status.leader_address.and_then(|address| endpoints.position(&address)) {
            endpoints.prefer(position);
        }
    }
}
