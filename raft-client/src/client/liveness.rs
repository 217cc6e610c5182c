//! Detects nodes that are unresponsive or have no leader, and distinguishes them from slow ones: hedging a
//! slow node's requests would only make a slow cluster slower.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::api_request::ApiRequest;
use super::connection::{ApiResponse, Endpoint};
use super::failover::is_no_leader;

/// The longest pause between two checks of a node that a call waits for.
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What the client knows about the addresses of an endpoint.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// The last check. Held during a check.
    last_check: tokio::sync::Mutex<Option<HealthCheck>>,
    /// The addresses that did not respond, the latest last.
    unresponsive: Mutex<Vec<SocketAddr>>,
    /// How many addresses the host has.
    addresses: AtomicUsize,
}

/// The result of a health check.
#[derive(Clone, Debug)]
pub(super) enum NodeHealth {
    Responsive,
    /// The node holds requests until it has a leader. This is its response to the check.
    NoLeader(ApiResponse),
    Unresponsive,
}

/// The last health check of a node.
#[derive(Debug)]
struct HealthCheck {
    peer: SocketAddr,
    at: Instant,
    health: NodeHealth,
}

/// Awaits `work`, and calls `on_stall` if `stall` completes first.
pub(super) async fn with_stall_callback<T>(
    mut work: impl Future<Output = T> + Unpin,
    mut stall: impl Future<Output = ()> + Unpin,
    on_stall: impl FnOnce(),
) -> T {
    tokio::select! {
        biased;
        done = &mut work => return done,
        () = &mut stall => on_stall(),
    }
    work.await
}

impl Endpoint {
    /// Returns once the node at `peer` cannot serve requests: its process or its disk hangs, the network
    /// loses everything, or it has no leader. Never returns while it is only slow. The first check takes this
    /// long at most.
    pub(super) async fn wait_until_unhealthy(&self, peer: SocketAddr, mut limit: Duration) {
        let mut had_leader = true;
        loop {
            had_leader = match self.health(peer, limit).await {
                NodeHealth::Responsive => true,
                // An election usually ends before the next check.
                NodeHealth::NoLeader(_) if had_leader => false,
                NodeHealth::NoLeader(_) | NodeHealth::Unresponsive => return,
            };
            limit = (limit * 2).min(MAX_CHECK_INTERVAL.max(limit));
            sleep(limit).await;
        }
    }

    /// Checks the node within this time. All waiting calls share one check.
    pub(super) async fn health(&self, peer: SocketAddr, limit: Duration) -> NodeHealth {
        let now = Instant::now();
        let mut last_check = self.connections.liveness.last_check.lock().await;
        if let Some(last) = last_check.as_ref().filter(|last| last.peer == peer && last.at >= now) {
            return last.health.clone();
        }
        let health = match self.request_health(peer, now + limit).await {
            Some(response) if is_no_leader(self, &response) => NodeHealth::NoLeader(response),
            Some(_) => NodeHealth::Responsive,
            None => NodeHealth::Unresponsive,
        };
        *last_check = Some(HealthCheck { peer, at: Instant::now(), health: health.clone() });
        health
    }

    async fn request_health(&self, peer: SocketAddr, end: Instant) -> Option<ApiResponse> {
        let sender = match self.take_idle(Some(peer)).await {
            Some(sender) => sender,
            None => self.dial_to(peer, end).await.ok()?,
        };
        self.exchange_exclusive(sender, &ApiRequest::report("/health"), end).await.ok()
    }

    /// Uses no connection to this address any more, and connects to others first. Calls in flight continue.
    pub(super) fn avoid(&self, peer: Option<SocketAddr>) {
        let Some(peer) = peer else { return };
        self.stop_multiplexing_to(peer);
        self.connections.idle.lock().retain(|sender| sender.peer != Some(peer));
        let mut unresponsive = self.connections.liveness.unresponsive.lock();
        unresponsive.retain(|known| *known != peer);
        unresponsive.push(peer);
    }

    /// Returns the addresses of the host in the order in which to try them: unresponsive ones last.
    pub(super) fn in_order(&self, mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
        self.connections.liveness.addresses.store(addresses.len(), Ordering::Relaxed);
        let mut unresponsive = self.connections.liveness.unresponsive.lock();
        unresponsive.retain(|known| addresses.contains(known));
        addresses
            .sort_by_key(|address| unresponsive.iter().position(|known| known == address).map(|at| at + 1));
        addresses
    }

    /// Whether the client has ever had an address to connect to.
    pub(super) fn is_resolved(&self) -> bool {
        self.connections.liveness.addresses.load(Ordering::Relaxed) > 0
    }

    /// How many addresses the host had when the client last connected.
    pub(super) fn addresses(&self) -> usize {
        self.connections.liveness.addresses.load(Ordering::Relaxed).max(1)
    }
}
