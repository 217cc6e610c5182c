//! Discovers the members and the leader. A client that was given only one endpoint skips discovery, because
//! that endpoint may be a load balancer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raft_common::system::single_flight::SingleFlight;
use raft_fork::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::api_request::ApiRequest;
use super::endpoints::Endpoints;
use super::failover::{CallOutcome, send_once};
use super::local_endpoint::LocalEndpoint;
use super::retry_state::RetryState;
use super::{Status, wire};

/// How often the client discovers the leader, so that nodes need not forward its requests.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a call waits for the members at most.
const FIRST_DISCOVERY_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Discovery {
    /// When to run the next discovery.
    next: Mutex<Option<Instant>>,
    first: SingleFlight<()>,
    is_first_done: AtomicBool,
}

impl Discovery {
    /// Whether calls no longer wait for the members.
    pub(super) fn is_first_done(&self) -> bool {
        self.is_first_done.load(Ordering::Relaxed)
    }
}

impl Endpoints {
    /// Discovers the members before the first write or watch returns. The program may rely on a lease or a
    /// watch from then on, and the given endpoints may be gone before its next call.
    pub(super) async fn await_first_discovery(self: &Arc<Self>, deadline: Instant) {
        if self.discovery.is_first_done() || !self.uses_discovery() {
            return;
        }
        *self.discovery.next.lock() = Some(Instant::now() + DISCOVERY_INTERVAL);
        let first = self.discovery.first.get(
            |()| true,
            |done| {
                let endpoints = Arc::clone(self);
                self.background.spawn(async move {
                    if timeout(FIRST_DISCOVERY_TIMEOUT, endpoints.discover()).await.is_err() {
                        // The next call tries again, without waiting.
                        *endpoints.discovery.next.lock() = None;
                    }
                    endpoints.discovery.is_first_done.store(true, Ordering::Relaxed);
                    done.publish(());
                });
            },
        );
        let _ = Box::pin(timeout_at(deadline, first)).await;
    }

    /// Discovers the leader periodically, in the background.
    pub(super) fn discover_in_background(self: &Arc<Self>) {
        if !self.uses_discovery() {
            return;
        }
        let now = Instant::now();
        {
            let mut next = self.discovery.next.lock();
            if next.is_some_and(|next| now < next) {
                return;
            }
            *next = Some(now + DISCOVERY_INTERVAL);
        }
        let endpoints = Arc::clone(self);
        self.background.spawn(async move { endpoints.discover().await });
    }

    pub(super) fn uses_discovery(&self) -> bool {
        self.given.len() > 1
    }

    /// Adds the members that a watch has reported. The watch's node may be behind, so this removes no
    /// endpoint: only discovery does.
    pub(super) fn add_members(&self, members: &[String]) {
        let known = self.all();
        let others = known.iter().map(|endpoint| &endpoint.address).filter(|known| !members.contains(known));
        self.learn(members.iter().chain(others).map(String::as_str));
    }

    /// Asks a node for the members. If the leader is a known endpoint, the client asks it first from now on.
    async fn discover(self: &Arc<Self>) {
        if self.local.get().is_some() {
            let endpoints = Arc::clone(self);
            self.background.spawn(async move { endpoints.check_local_node().await });
        }
        let began = Instant::now();
        let retry = RetryState::new(self, DISCOVERY_INTERVAL);
        let outcome = self.call(&ApiRequest::report("/api/status"), &retry).await;
        let Ok(CallOutcome::Response(response)) = outcome else { return };
        if let Some(local) = self.local.get() {
            local.record_round_trip(began.elapsed());
        }
        let Ok(status) = wire::report::<Status>(&response) else { return };
        if status.leader_id.is_some() && !status.members.is_empty() {
            self.learn(status.members.iter().map(|member| member.address.as_str()));
        }
        if let Some(position) = status.leader_address.and_then(|address| self.position(&address)) {
            self.prefer(position);
        }
    }

    /// Asks the node on this host for its status, so that no read has to discover that it is unavailable.
    async fn check_local_node(&self) {
        let Some(local) = self.local.get() else { return };
        let endpoint = &self.given[LocalEndpoint::POSITION];
        let request = ApiRequest::report("/api/status");
        let status = send_once(endpoint, &request, DISCOVERY_INTERVAL).await.and_then(|it| wire::report(&it));
        local.record_status(status.ok().as_ref());
    }
}
