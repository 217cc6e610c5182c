//! Detects nodes that are unresponsive or have no leader, and distinguishes them from slow ones: hedging a
//! slow node's requests would only make a slow cluster slower.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raft_common::api::http::ApiResponse;
use raft_common::system::background::Spawner;
use raft_common::system::single_flight::SingleFlight;
use raft_fork::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::api_request::ApiRequest;
use super::classification::is_no_leader;
use super::connection::Endpoint;

/// The longest pause between two checks of a node that a call waits for.
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What the client knows about the addresses of an endpoint.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// The last check, with its address.
    last_check: SingleFlight<(SocketAddr, NodeHealth)>,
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
    /// loses everything, or it has no leader. Never returns while it is only slow. `limit` is the timeout of
    /// the first health check. Later checks get more time.
    pub(super) async fn wait_until_unhealthy(
        self: &Arc<Self>,
        background: &Spawner,
        peer: SocketAddr,
        mut limit: Duration,
    ) {
        let mut had_leader = true;
        loop {
            had_leader = match self.health(background, peer, limit).await {
                NodeHealth::Responsive => true,
                // Tolerate one check without a leader, because an election usually ends before the next
                // check.
                NodeHealth::NoLeader(_) if had_leader => false,
                NodeHealth::NoLeader(_) | NodeHealth::Unresponsive => return,
            };
            limit = (limit * 2).min(MAX_CHECK_INTERVAL.max(limit));
            sleep(limit).await;
        }
    }

    /// Checks the node within this time. All waiting calls share one check.
    pub(super) async fn health(
        self: &Arc<Self>,
        background: &Spawner,
        peer: SocketAddr,
        limit: Duration,
    ) -> NodeHealth {
        loop {
            let check = self.liveness.last_check.get(
                |_| false,
                |result| {
                    let endpoint = Arc::clone(self);
                    background
                        .spawn(async move { result.publish((peer, endpoint.check(peer, limit).await)) });
                },
            );
            match check.await {
                Some((checked, health)) if checked == peer => return health,
                Some(_) => {}
                None => return NodeHealth::Unresponsive,
            }
        }
    }

    async fn check(&self, peer: SocketAddr, limit: Duration) -> NodeHealth {
        match self.request_health(peer, Instant::now() + limit).await {
            Some(response) if is_no_leader(self, &response) => NodeHealth::NoLeader(response),
            Some(_) => NodeHealth::Responsive,
            None => NodeHealth::Unresponsive,
        }
    }

    async fn request_health(&self, peer: SocketAddr, end: Instant) -> Option<ApiResponse> {
        let sender = match self.pools.current().take_idle(Some(peer)).await {
            Some(sender) => sender,
            None => self.dial_to(peer, end).await.ok()?,
        };
        self.exchange_exclusive(sender, &ApiRequest::report("/health"), end).await.ok()
    }

    /// Uses no connection to this address any more, and connects to others first. Calls in flight continue.
    pub(super) fn avoid(&self, peer: Option<SocketAddr>) {
        let Some(peer) = peer else { return };
        self.pools.disconnect(peer);
        let mut unresponsive = self.liveness.unresponsive.lock();
        unresponsive.retain(|known| *known != peer);
        unresponsive.push(peer);
    }

    /// Returns the addresses of the host in the order in which to try them: unresponsive ones last.
    pub(super) fn in_order(&self, mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
        self.liveness.addresses.store(addresses.len(), Ordering::Relaxed);
        let mut unresponsive = self.liveness.unresponsive.lock();
        unresponsive.retain(|known| addresses.contains(known));
        addresses
            .sort_by_key(|address| unresponsive.iter().position(|known| known == address).map(|at| at + 1));
        addresses
    }

    /// Whether the client has ever had an address to connect to.
    pub(super) fn is_resolved(&self) -> bool {
        self.liveness.addresses.load(Ordering::Relaxed) > 0
    }

    /// How many addresses the host had when the client last connected.
    pub(super) fn addresses(&self) -> usize {
        self.liveness.addresses.load(Ordering::Relaxed).max(1)
    }
}
