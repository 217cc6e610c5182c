//! Detects unresponsive nodes, and distinguishes them from slow ones: hedging a slow node's requests would
//! only make a slow cluster slower.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raft_fork::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::api_request::ApiRequest;
use super::connection::Endpoint;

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

/// Whether a node responded when the client last checked.
#[derive(Clone, Copy, Debug)]
struct HealthCheck {
    peer: SocketAddr,
    at: Instant,
    is_alive: bool,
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
    /// Returns once the node at `peer` is unresponsive: its process or its disk hangs, or the network loses
    /// everything. Never returns while it is only slow. The first check takes this long at most.
    pub(super) async fn wait_until_unresponsive(&self, peer: SocketAddr, mut limit: Duration) {
        while self.is_alive(peer, limit).await {
            limit = (limit * 2).min(MAX_CHECK_INTERVAL.max(limit));
            sleep(limit).await;
        }
    }

    /// Checks whether the node responds within this time. All waiting calls share one check.
    async fn is_alive(&self, peer: SocketAddr, limit: Duration) -> bool {
        let now = Instant::now();
        let mut last_check = self.connections.liveness.last_check.lock().await;
        if let Some(HealthCheck { peer: known, at, is_alive }) = *last_check
            && known == peer
            && at >= now
        {
            return is_alive;
        }
        let is_alive = self.check_health(peer, now + limit).await;
        *last_check = Some(HealthCheck { peer, at: Instant::now(), is_alive });
        is_alive
    }

    async fn check_health(&self, peer: SocketAddr, end: Instant) -> bool {
        let sender = match self.take_idle(Some(peer)).await {
            Some(sender) => Ok(sender),
            None => self.dial_to(peer, end).await,
        };
        match sender {
            Ok(sender) => self.exchange_exclusive(sender, &ApiRequest::report("/health"), end).await.is_ok(),
            Err(_) => false,
        }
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

    /// How many addresses the host had when the client last connected.
    pub(super) fn addresses(&self) -> usize {
        self.connections.liveness.addresses.load(Ordering::Relaxed).max(1)
    }
}
